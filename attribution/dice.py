"""``dice``: r-hop data influence cascade (Zhu et al., ICLR 2025), of samples and between workers.

Ground truth (DICE-GT): the sum, over the sample's own node right after its step and over every (node,
arrival time) within r hops, self-loops included, of q_k times the drop in that node's validation loss,
compared with the run in which the sample has weight 0 at step t. Its first-order estimate is the
recursion of ``cascade`` started at t + r, with q_k grad L(x_k^{t+s}) added at every s = r .. 1, plus
the own-node term at s = 0, so momentum and weight decay are part of it. Without them it is the paper's
Theorem 2, which sums over paths; this costs r Hessian-vector products a worker instead. One
difference: the Hessian here is that of the node which the perturbation has reached, at the step it
passes before it is passed on (checked against path enumeration with autograd's Hessians); the paper
prints the index of one node further along the path.

Legend: N workers, P trainable floats, D floats a row, n samples, T local steps, r hops.
"""

from __future__ import annotations

import contextlib

import torch
from torch import Tensor

from decentralized.attribution.adjoint import Adjoint, backpropagate_step, compute_gradient_adjoint
from decentralized.attribution.method import Method, Options, compute_objective
from decentralized.attribution.trajectory import SamplingTrajectory, Trajectory
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import Progress, ignored


def select_steps(num_steps: int, hops: int, rounds: int) -> list[tuple[int, float]]:
    """Return evenly spaced steps with the number of steps that each stands for. Each is the middle of these, the last
    with ``hops`` steps after it."""
    last = num_steps - hops
    if last < 0 or hops < 1:
        raise UsageError(f"--dice_hops {hops} must be from 1 to {num_steps}, the number of training steps of this run.")
    rounds = min(rounds, last + 1)
    each = num_steps / rounds
    return [(min(int((c + 0.5) * each), last), each) for c in range(rounds)]


def weigh_samples(trajectory: Trajectory, num_steps: float) -> Tensor:
    """Return w_i num_steps / n_j for the samples [n] of worker j: a step has i in its batch with probability
    B / n_j, and counts it w_i / B."""
    sizes_N, worker_n = trajectory.shard_sizes_N.double().cpu(), trajectory.worker_of_n.cpu()
    return torch.where(worker_n >= 0, num_steps / sizes_N[worker_n], 0.0) * trajectory.sample_weights_n


def replay_states(trajectory: Trajectory, t: int, hops: int, target: str) -> tuple[list[Tensor], list[Tensor]]:
    """Return the rows [N, D] before steps t .. t + hops, and the gradients of the objective there."""
    states = [rows_ND.clone() for _, rows_ND in trajectory.forwards(range(t, t + hops + 1))]
    with allow_sampling(trajectory, t):
        return states, [compute_objective(trajectory, rows_ND, target)[1] for rows_ND in states]


def allow_sampling(trajectory: Trajectory, t: int) -> contextlib.AbstractContextManager[None]:
    """Allow estimated gradients at step t. Their errors average out over the workers and the scored steps."""
    return trajectory.draw_samples(t) if isinstance(trajectory, SamplingTrajectory) else contextlib.nullcontext()


def compute_direction(trajectory: Trajectory, t: int, states: list[Tensor], gradients: list[Tensor]) -> Tensor:
    """Return rho [N, P], which is -lr times the paper's v_j, with momentum's part.

    ``states[s]``, ``gradients[s]``: rows before step t + s, and the gradient [N, D] of what counts of the
    objective there. With all but the last gradient zero this is ``cascade`` stopped at t + r.
    """
    adjoint = Adjoint.from_gradient(gradients[-1], trajectory.state_size)
    for s in range(len(states) - 2, 0, -1):
        adjoint, _ = backpropagate_step(trajectory, t + s, states[s], adjoint)
        adjoint.rows_ND += gradients[s]
    _, rho_NP = compute_gradient_adjoint(trajectory, t, adjoint)
    own_NP, step, adam = gradients[0][..., : trajectory.P], trajectory.step(t), trajectory.adam_step(t)
    if adam is not None:
        return rho_NP.add_(adam.slope_NP * own_NP)
    lr = step.lr * (1 + trajectory.momentum * trajectory.nesterov)
    active = slice(None) if step.active is None else list(step.active)
    rho_NP[..., active, :] = torch.sub(rho_NP[..., active, :], own_NP[..., active, :], alpha=lr)
    return rho_NP


def score_by_dice(trajectory: Trajectory, options: Options, progress: Progress) -> Tensor:
    """Return the sum over the scored steps of lr <v_j, grad loss_i(x_j^t)> times the factor of :func:`weigh_samples`.

    At a scored step every training sample is scored at its own worker's parameters, as if it were in that batch."""
    scores_n = torch.zeros((), dtype=torch.float64)
    for t, num_steps in select_steps(trajectory.num_steps, options.dice_hops, options.dice_rounds):
        states, gradients = replay_states(trajectory, t, options.dice_hops, options.target)
        rho_NP = compute_direction(trajectory, t, states, gradients)
        products_n = trajectory.sample_products(states[0], rho_NP).double().cpu()
        scores_n = scores_n - products_n * weigh_samples(trajectory, num_steps)
        progress(1)
    return scores_n


METHOD = Method(
    score_by_dice,
    reads=("target", "dice_hops", "dice_rounds"),
    reads_newer=("objective",),
    ticks=lambda trajectory, options: len(select_steps(trajectory.num_steps, options.dice_hops, options.dice_rounds)),
    is_batched=True,
    needs_steps=True,
)


def score_worker_pairs(trajectory: Trajectory, hops: int = 1, rounds: int = 5, progress: Progress = ignored) -> Tensor:
    """Return how much the data of worker j (row) helped worker k (column) within r hops: [N, N], float64.

    That is the sum of the scores of worker j's samples (target 'nodes'), split by the node whose validation loss
    dropped. The samples of a worker enter through the sum of their gradients alone, so the table costs one pass over
    the data a scored step, and for r > 1 a recursion a receiver. ``progress`` gets a tick a scored step."""
    N = trajectory.num_workers
    table_NN = torch.zeros(N, N, dtype=torch.float64)
    share_N = 1.0 / trajectory.shard_sizes_N.double()
    for t, num_steps in select_steps(trajectory.num_steps, hops, rounds):
        states, gradients = replay_states(trajectory, t, hops, "nodes")
        with allow_sampling(trajectory, t):
            data_NP = trajectory.shard_gradient(states[0])
        for k in range(N):
            only_k = [torch.zeros_like(gradient_ND) for gradient_ND in gradients]
            for only_ND, gradient_ND in zip(only_k, gradients, strict=True):
                only_ND[k] = gradient_ND[k]
            rho_NP = compute_direction(trajectory, t, states, only_k)
            table_NN[:, k] -= (rho_NP * data_NP).sum(1).double().cpu() * share_N * num_steps
        progress(1)
    return table_NN
