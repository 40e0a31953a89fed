"""``delete``: first-order deletion, summed over training.

score_i = (w_i q_j / n_j) sum_c S_c lr_c <grad L(x_j^c or the consensus; V), grad loss_i(x_j^c)> over the
checkpoints c; j the worker that holds i, n_j its shard, S_c the steps that checkpoint c stands for (a
step visits i with probability B / n_j and then counts it w_i / B). The family of TracIn (Pruthi et al.,
NeurIPS 2020); local in time and in space: it knows neither curvature nor neighbours. Where a step is one of Adam, its
own derivative takes the place of lr (:mod:`attribution.adjoint`).

Legend: N workers, P trainable floats, n samples.
"""

from __future__ import annotations

import torch
from torch import Tensor

from decentralized.attribution.dice import weigh_samples
from decentralized.attribution.method import Method, Options, weigh_workers
from decentralized.attribution.trajectory import Trajectory
from decentralized.utils.process.progress import Progress


def score_by_tracin(trajectory: Trajectory, options: Options, progress: Progress) -> Tensor:
    """Return the sum over checkpoints of the products of gradients, weighted by learning rate and steps.

    The validation gradient is taken once a checkpoint, at the consensus model, which stands for the nodes (``target``
    'worker:K': at worker K's)."""
    steps = trajectory.checkpoints(options.delete_checkpoints)
    q_N = weigh_workers(trajectory.num_workers, options.target)
    weight_n = weigh_samples(trajectory, trajectory.num_steps / len(steps)) / trajectory.num_workers
    scores_n = torch.zeros((), dtype=torch.float64)
    for t, rows_ND in trajectory.forwards(steps):
        model_1D = (q_N.to(rows_ND)[:, None] * rows_ND).sum(0, keepdim=True)
        _, gradient_1D = trajectory.validation_gradient(model_1D)
        direction_NP = gradient_1D[..., : trajectory.P].expand(*gradient_1D.shape[:-2], len(rows_ND), -1)
        lr, adam = trajectory.step(t).lr, trajectory.adam_step(t)
        if adam is not None:
            direction_NP, lr = -(adam.slope_NP * direction_NP), 1.0
        products_n = trajectory.sample_products(rows_ND, direction_NP).double().cpu()
        scores_n = scores_n + lr * products_n * weight_n
        progress(1)
    return scores_n


METHOD = Method(
    score_by_tracin,
    reads=("target", "delete_checkpoints"),
    reads_newer=("objective",),
    ticks=lambda trajectory, options: len(trajectory.checkpoints(options.delete_checkpoints)),
    is_batched=True,
    needs_steps=True,
)
