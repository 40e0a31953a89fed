"""DICE between workers: whose data helped whom. utils/influence.py has DICE for samples.

Legend: N workers, P trainable floats, D floats a row, r hops.
"""

from __future__ import annotations

from functools import partial

import torch
from torch import Tensor

from decentralized.attribution.adjoint import multiply_by_applied_weights
from decentralized.attribution.method import Options, compute_objective
from decentralized.attribution.trajectory import StoredTrajectory, Trajectory
from decentralized.utils.influence import (
    allow_sampling,
    centre_final_gradients,
    propagate_gradients,
    replay_rows,
    select_steps,
    sum_rates,
)
from decentralized.utils.process.devices import send
from decentralized.utils.process.progress import Progress, ignored


def score_worker_pairs(trajectory: Trajectory, hops: int = 1, rounds: int = 5, progress: Progress = ignored) -> Tensor:
    """Return how much the data of worker j (row) helped worker k (column) within r hops: [N, N], float64.

    That is the sum of the scores of worker j's samples (target 'nodes'), split by the node whose validation loss
    dropped. The samples of a worker enter through the sum of their gradients alone, so the table costs one pass over
    the data a scored step, and for r > 1 a recursion a receiver. ``progress`` gets a tick a scored step."""
    N = trajectory.num_workers
    table_NN = torch.zeros(N, N, dtype=torch.float64)
    share_N = 1.0 / trajectory.shard_sizes_N.double()
    for t, num_steps in select_steps(trajectory.num_steps, hops, rounds):
        table_NN -= differentiate_pairs(trajectory, t, hops) * share_N[:, None] * num_steps
        progress(1)
    return table_NN


def score_centred_pairs(trajectory: StoredTrajectory, objective: str) -> Tensor:
    """Return the same table for the centred scores."""
    centred_NP = centre_final_gradients(trajectory, Options(objective=objective))
    with allow_sampling(trajectory, 0):
        data_NP = trajectory.shard_gradient(trajectory.final())
    own_NN = torch.eye(trajectory.num_workers, dtype=torch.float64)
    reach_NN = own_NN + multiply_by_applied_weights(trajectory.step(trajectory.num_steps - 1).round, own_NN)
    products_NN = (data_NP @ centred_NP.T).double().cpu()
    return sum_rates(trajectory) * reach_NN * products_NN / trajectory.shard_sizes_N[:, None]


def differentiate_pairs(trajectory: Trajectory, t: int, hops: int) -> Tensor:
    """Return the derivative [N, N] of each receiver's objective (column) along each worker's data, at step t."""
    states = replay_rows(trajectory, t, hops)
    with allow_sampling(trajectory, t):
        gradients = [compute_objective(trajectory, rows_ND, "nodes")[1].cpu() for rows_ND in states]
        data_NP = trajectory.shard_gradient(states[0])

    def select_receiver(k: int, s: int) -> Tensor:
        gradient_ND = torch.zeros_like(states[s])
        gradient_ND[k] = send(gradients[s][k], gradient_ND.device)
        return gradient_ND

    columns = [
        propagate_gradients(trajectory, t, states, partial(select_receiver, k)).mul_(data_NP).sum(1)
        for k in range(trajectory.num_workers)
    ]
    return torch.stack(columns, 1).double().cpu()
