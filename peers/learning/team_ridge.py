"""``--protocol ridge`` between owners: one masked sum, which each of them solves and differentiates.

Legend: G features and a 1, C outputs, S sums, n samples here, D floats of the last layer.
"""

from __future__ import annotations

import torch
from torch import Tensor

from decentralized.peers.exchange.masks import TENSORS
from decentralized.peers.exchange.pools import Pool
from decentralized.peers.exchange.post import TRAIN
from decentralized.peers.learning.team_job import TeamJob
from decentralized.training.protocols.ridge import Ridge, Sums, differentiate_layer, differentiate_sums


def sum_shard(job: TeamJob, ids: Tensor) -> Tensor:
    """Return the sums [S] of some training samples."""
    weights_n = job.sample_weights_n * Ridge().weigh_classes(job)
    return Sums.of_samples(*Ridge().read_shard(job, ids), weights_n[ids]).flatten()


def add_sums(job: TeamJob, pool: Pool) -> Tensor:
    """Return the sums [S] of all owners' training samples. Half of Z'Z travels, since it is symmetric."""
    G, C = job.samples.shape[0] + 1, job.dataset.task.num_outputs
    is_sent_S = torch.cat([torch.ones(G, G).triu().flatten(), torch.ones(G * C + C)]).bool()
    pool.enter(TRAIN)
    parts = [sum_shard(job, share.train_ids)[is_sent_S].numpy() for share in job.shares]
    total_S = torch.zeros(len(is_sent_S), dtype=torch.float64)
    total_S[is_sent_S] = torch.from_numpy(pool.add(parts, TENSORS))
    gram_GG = Sums.from_vector(total_S, G, C).gram_GG
    gram_GG += gram_GG.triu(1).T
    return total_S


def solve_together(job: TeamJob, pool: Pool) -> Tensor:
    """Return the last layer [1, D] for the samples of all owners."""
    row_1D = job.initial_ND[:1].clone()
    Ridge().solve(job, row_1D, add_sums(job, pool)[None] / len(pool.names))
    return row_1D


def differentiate_together(job: TeamJob, total_S: Tensor, gradient_D: Tensor) -> Tensor:
    """Return dF/dw [n] of the samples here, from the sums of all and the gradient of F at their solution."""
    total_S = total_S.clone().requires_grad_()
    layer, _ = Ridge().solve_layer(job, total_S / job.config.num_workers, None)
    back_S = differentiate_layer(job, layer, total_S, gradient_D.double().cpu())
    slopes_n = torch.zeros(len(job.sample_weights_n), dtype=torch.float64)
    for share in job.shares:  # as each owner does: the last bit of a matrix product depends on its number of rows
        slopes_n[share.train_ids] = differentiate_sums(back_S, *Ridge().read_shard(job, share.train_ids))
    return slopes_n * Ridge().weigh_classes(job)
