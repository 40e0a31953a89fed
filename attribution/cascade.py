"""``cascade``: the exact effect of every sample, and of every edge of the graph, through the whole decentralized run.

It is reverse-mode differentiation of the entire training, mixing matrices included. With w_i the weight of sample i in
its batch, x_k the rows, m_k the momentum:

    lambda = dF/dX^T,  nu = 0
    for t = T-1 .. 0:
        mu    = W_t' lambda
        rho   = nu - lr_t mu
        dF/dw_i += <rho_k, grad loss_i(x_k^t)> / B_kt        for i in the batch of worker k at t
        lambda <- mu + H_k^t rho + wd rho
        nu    <- beta rho

The closest published method is MAGIC (Ilyas and Engstrom 2025), for one centralized model. The derivative is exact
where training is differentiable, with momentum, weight decay, schedules, time-varying graphs, local steps, augmentation
and BatchNorm (its running statistics have an adjoint of their own). ReLU, max-pooling and large steps make the map from
weights to models rough, so that a derivative predicts removal less well: the audit measures how well. With early
stopping, the recorded number of steps is differentiated, not the decision to stop.

For edges, let x_l be the rows that W mixes, and lambda the adjoint of the result:

    dF / dW[k, l] = <lambda_k, x_l>

A worker's weights sum to 1, so an edge takes its weight from the worker's own row. If all of it returned there, F would
change, to first order, by

    W[k, l] <lambda_k, x_k - x_l>

which is the score of the edge: positive = it helped. Where a protocol mixes something else than rows (corrected or
tracked ones, or copies that others have), the score is the sum over all that W multiplies. The statistics of BatchNorm,
which are mixed separately, count too.

Legend: N workers, P trainable floats, D floats a row, n samples, T local steps (of edges: rounds), E directed edges,
Q objectives.
"""

from __future__ import annotations

import warnings
from dataclasses import dataclass
from functools import partial

import numpy as np
import torch
from scipy import sparse
from torch import Tensor

from decentralized.attribution.adjoint import Adjoint, Products, backpropagate_round_end, backpropagate_step
from decentralized.attribution.method import Limits, Memory, Method, Options, compute_objective
from decentralized.attribution.trajectory import Trajectory
from decentralized.storage.tensor_files import Unfinished
from decentralized.utils.errors import WrongScores
from decentralized.utils.process.devices import send
from decentralized.utils.process.progress import Progress, ignored

REMOVED = 0.05  # the share of the samples whose predicted removal is compared with the loss itself
STEP_BACK = 3  # the cost of a step back in steps of the training; each is replayed once as well (ticks of the bar)


def count_ticks(trajectory: Trajectory) -> int:
    """Return the total that ``progress`` gets for a run."""
    return (1 + STEP_BACK) * trajectory.num_steps


def differentiate_run(
    trajectory: Trajectory, gradient_ND: Tensor, progress: Progress = ignored, unfinished: Unfinished | None = None
) -> Tensor:
    """Return dF/dw [n], float64, for the objective with this gradient at the end of the run; [Q, n] for Q of them.
    ``unfinished`` keeps how far this is, and continues from there."""
    if (found_n := trajectory.differentiate_solution(gradient_ND)) is not None:
        return found_n
    trajectory.check_adjoint()
    adjoint, stop = Adjoint.from_gradient(gradient_ND, trajectory.state_size), trajectory.num_steps
    shape = *gradient_ND.shape[:-2], len(trajectory.worker_of_n)
    slopes_n = torch.zeros(shape, dtype=torch.float64, device=gradient_ND.device)
    if unfinished is not None and (state := unfinished.read()) is not None:
        adjoint, slopes_n, stop = unpack_state(state, gradient_ND.device)
        progress((1 + STEP_BACK) * (trajectory.num_steps - stop))
    for t, rows_ND in trajectory.backwards(progress=progress, stop=stop):
        adjoint, back = backpropagate_step(trajectory, t, rows_ND, adjoint)
        products_NB = back.products_NB.double().masked_fill(back.ids_NB < 0, 0.0)  # padding adds nothing to sample 0
        slopes_n.index_add_(-1, back.ids_NB.clamp(min=0).flatten(), products_NB.flatten(-2))
        progress(STEP_BACK)
        if unfinished is not None and t > 0:
            unfinished.save_when_due(partial(pack_state, adjoint, slopes_n, t))
    return slopes_n


def pack_state(adjoint: Adjoint, slopes_n: Tensor, stop: int) -> dict[str, Tensor]:
    """Return what :func:`differentiate_run` has found before it goes back from step ``stop``, as named tensors."""
    others = {f"others.{name}": tensor for name, tensor in adjoint.others.items()}
    found = {"rows": adjoint.rows_ND, "momentum": adjoint.momentum_NS, "slopes": slopes_n, "stop": torch.tensor(stop)}
    return found | others


def unpack_state(state: dict[str, Tensor], device: torch.device) -> tuple[Adjoint, Tensor, int]:
    """Return what :func:`pack_state` took."""
    tensors = {name: send(tensor, device) for name, tensor in state.items()}
    others = {name.removeprefix("others."): tensors[name] for name in tensors if name.startswith("others.")}
    return Adjoint(tensors["rows"], tensors["momentum"], others), tensors["slopes"], int(state["stop"])


def score_by_cascade(trajectory: Trajectory, options: Options, progress: Progress) -> Tensor:
    """Return -w dF/dw [n] over the whole run. Raise :class:`WrongScores` where it cannot predict removals.

    A loss above 0 falls by no more than itself. Where the removal of a random 5 % would typically lower it by more,
    derivatives have grown exponentially through a chaotic training (ResNet18 with BatchNorm: 4 million times the
    loss)."""
    value, gradient_ND = compute_objective(trajectory, trajectory.final(), options.target)
    slopes_n = differentiate_run(trajectory, gradient_ND, progress, trajectory.unfinished)
    found = torch.cat([slopes_n, value.detach().double().reshape(1)]).cpu()  # waits for the device once
    scores_n, loss = -found[:-1] * trajectory.sample_weights_n, found[-1].item()
    check_possible(scores_n.norm().item(), loss, has_steps=trajectory.num_steps > 0)
    return scores_n


def score_each_objective(trajectory: Trajectory, options: Options, progress: Progress) -> Tensor:
    """Return -w dF/dw [Q, n] for Q objectives of the averaged model, or of one worker's. They share one replay."""
    rows_ND = trajectory.final()
    worker = options.target.removeprefix("worker:")
    workers = slice(int(worker), int(worker) + 1) if worker.isdecimal() else slice(None)
    _, gradient_Q1D = trajectory.validation_gradient(rows_ND[workers].mean(0, keepdim=True))
    gradient_QND = gradient_Q1D.new_zeros(len(gradient_Q1D), *rows_ND.shape)
    gradient_QND[:, workers] = gradient_Q1D / len(rows_ND[workers])
    return -differentiate_run(trajectory, gradient_QND, progress).cpu() * trajectory.sample_weights_n


def check_possible(norm: float, loss: float, has_steps: bool) -> None:
    """Refuse scores of this norm if they predict changes that the loss cannot have.

    A model that was solved for, without steps, gets only a warning. Its scores are its exact influence function."""
    change = (REMOVED * (1 - REMOVED)) ** 0.5 * norm  # the standard deviation
    if not loss > 0 or change <= loss:
        return
    fact = (
        f"they predict a loss change of {change:.2g} for removing {100 * REMOVED:.0f} % of the samples, at a loss of "
        f"{loss:.2g}"
    )
    if has_steps:
        raise WrongScores(
            f"the cascade scores of this run are impossible ({fact}): use another method, or train smoothly "
            "(docs/manual/influence.md)."
        )
    warnings.warn(
        f"cascade scores are unreliable for this run: {fact}. The regression depends strongly on single samples: use "
        "more training and validation samples (docs/manual/influence.md)",
        stacklevel=2,
    )


METHOD = Method(
    score_by_cascade,
    reads=("target",),
    reads_newer=("objective",),
    ticks=lambda trajectory, options: count_ticks(trajectory),
    title="exact derivative (cascade)",
    limits=Limits(needs_linear_lines=True, suits_fine_tuning=True),
    memory=lambda options: Memory(5, 8, has_hessians=True, has_states=True, remedy="a lower --memory_gb"),
    score_each=score_each_objective,
)


@dataclass
class Edges:
    """The scores of edges: ``helped_TE`` [T, E], float64, 0 in rounds that do not use the edge, and both ends [E]."""

    helped_TE: np.ndarray
    receiver_E: np.ndarray
    sender_E: np.ndarray


def score_edges(trajectory: Trajectory, target: str = "nodes", progress: Progress = ignored) -> Edges:
    """Return the scores of all edges in every round. ``progress`` gets :func:`count_ticks` in all."""
    trajectory.check_adjoint()
    _, gradient_ND = compute_objective(trajectory, trajectory.final(), target)
    adjoint, rounds = Adjoint.from_gradient(gradient_ND, trajectory.state_size), []
    N, P = trajectory.num_workers, trajectory.P
    for t, rows_ND, sent in trajectory.backwards_with_sent(progress=progress):
        step = trajectory.step(t)
        if sent is not None and step.mixing is not None:
            W = step.mixing.tocoo()
            is_edge = W.row != W.col
            receiver, sender = W.row[is_edge], W.col[is_edge]
            k, l = (torch.from_numpy(ends.astype(np.int64)) for ends in (receiver, sender))
            arrived: Products = {}
            backpropagate_round_end(step, adjoint, P, arrived)
            terms = [  # a line may have other weights than the graph
                (step.round.lines[i].sources[name], lambda_NP, sent.sources[i, name])
                for (i, name), lambda_NP in arrived.items()
            ]
            if adjoint.rows_ND.shape[1] > P:
                mixed = slice(-step.own_floats or None)
                terms.append((step.mixing, adjoint.rows_ND[:, P:][:, mixed], sent.statistics_NS[:, mixed]))
            helped_e = np.zeros(len(k))
            for weights_NN, lambda_NP, x_NP in terms:
                products_NN = (lambda_NP.double() @ x_NP.double().T).cpu()
                change_e = products_NN[k, k] - products_NN[k, l]  # <lambda_k, x_k - x_l>
                helped_e += sparse.csr_array(weights_NN).toarray()[receiver, sender] * change_e.numpy()
            rounds.append((receiver * N + sender, helped_e))
        adjoint, _ = backpropagate_step(trajectory, t, rows_ND, adjoint)
        progress(STEP_BACK)
    edges = np.unique(np.concatenate([edges_e for edges_e, _ in rounds]))
    helped_TE = np.zeros((len(rounds), len(edges)))
    for helped_E, (edges_e, scores_e) in zip(helped_TE, reversed(rounds), strict=True):
        helped_E[np.searchsorted(edges, edges_e)] = scores_e
    return Edges(helped_TE, edges // N, edges % N)
