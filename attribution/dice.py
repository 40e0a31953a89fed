"""DICE between workers: whose data helped whom. utils/influence.py has DICE for samples.

Legend: N workers, P trainable floats, D floats a row, r hops.
"""

from __future__ import annotations

import torch
from torch import Tensor

from decentralized.attribution.trajectory import Trajectory
from decentralized.former_names import forward_names
from decentralized.utils.influence import DICE, allow_sampling, compute_direction, replay_states, select_steps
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


METHOD = DICE  # its released name
forward_names(__name__)
