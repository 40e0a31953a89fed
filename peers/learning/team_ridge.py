"""``--protocol ridge`` between owners: one masked sum, which each of them solves and differentiates.

Legend: G features and a 1, C outputs, S sums, n samples here, D floats of the last layer.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import torch
from torch import Tensor

from decentralized.peers.exchange.masks import TENSORS
from decentralized.peers.exchange.pools import Pool
from decentralized.peers.exchange.post import TRAIN
from decentralized.peers.learning.team_job import TeamJob
from decentralized.training.core.prepared_job import Job
from decentralized.training.protocols import Protocol, Round, load_protocol
from decentralized.training.protocols.ridge import Ridge, Sums, differentiate_layer, differentiate_sums
from decentralized.workers.worker_vision import Fleet


def sum_shard(job: TeamJob, ids: Tensor) -> Tensor:
    """Return the sums [S] of some training samples."""
    weights_n = job.sample_weights_n * Ridge().weigh_classes(job)
    return Sums.of_samples(*Ridge().read_shard(job, ids), weights_n[ids]).flatten()


def select_sent_sums(job: Job) -> Tensor:
    """Return which sums [S] travel: half of Z'Z, since it is symmetric, and all others."""
    return select_triangle(job.samples.shape[0] + 1, job.dataset.task.num_outputs)


def select_triangle(G: int, C: int) -> Tensor:
    """Return the same for so many features and outputs."""
    return torch.cat([torch.ones(G, G).triu().flatten(), torch.ones(G * C + C)]).bool()


def add_sums(job: TeamJob, pool: Pool) -> Tensor:
    """Return the sums [S] of all owners' training samples."""
    G, C = job.samples.shape[0] + 1, job.dataset.task.num_outputs
    pool.enter(TRAIN)
    parts = [Sums.from_vector(sum_shard(job, share.train_ids), G, C) for share in job.shares]
    return add_ridge_sums(parts, pool).flatten()


def add_ridge_sums(parts: Sequence[Sums], pool: Pool) -> Sums:
    """Return the total of all owners, by one masked sum."""
    G, C = parts[0].products_GC.shape
    is_sent_S = select_triangle(G, C)
    total_S = torch.zeros(len(is_sent_S), dtype=torch.float64)
    total_S[is_sent_S] = torch.from_numpy(pool.add([part.flatten()[is_sent_S].numpy() for part in parts], TENSORS))
    total = Sums.from_vector(total_S, G, C)
    total.gram_GG += total.gram_GG.triu(1).T
    return total


class TeamRidge(Ridge):
    """Solve the last layer in one round, from the masked sum of all owners."""

    def __init__(self, pool: Pool):
        self.pool = pool

    def rounds(self, job: Job) -> int:
        """Return one, whatever the graph is."""
        return 1

    def run(self, fleet: Fleet, job: Job, first: int = 0) -> Iterator[Round]:
        """Give all rows the solution, and yield what one owner has sent for it."""
        assert isinstance(job, TeamJob)
        if first > 0:
            return
        row_1D = job.initial_ND[:1].clone()
        self.solve(job, row_1D, add_sums(job, self.pool)[None] / len(self.pool.names))
        fleet.rows_RD.copy_(row_1D)
        receivers = len(self.pool.present) - 1
        no_loss_R = torch.zeros(fleet.num_rows, device=fleet.device)
        yield Round(
            done=1,
            lr=0.0,
            train_loss_R=no_loss_R,
            trained_R=no_loss_R.bool(),
            messages=receivers,
            seconds=0.0,
            samples=len(job.train_ids),
            sent_bytes=receivers * TENSORS.width * int(select_sent_sums(job).sum()),
        )


def load_team_protocol(job: Job, pool: Pool) -> Protocol:
    """Return the algorithm of a team. Only ridge is carried out otherwise than in a simulation."""
    protocol = load_protocol(job.config)
    return protocol if protocol.has_steps else TeamRidge(pool)


def differentiate_together(job: TeamJob, total_S: Tensor, gradient_D: Tensor) -> Tensor:
    """Return dF/dw [n] of the samples here, from the sums of all and the gradient of F at their solution."""
    total_S = total_S.clone().requires_grad_()
    layer, _ = Ridge().solve_layer(job, total_S / job.config.num_workers, None)
    back_S = differentiate_layer(job, layer, total_S, gradient_D.double().cpu())
    slopes_n = torch.zeros(len(job.sample_weights_n), dtype=torch.float64)
    for share in job.shares:  # as each owner does: the last bit of a matrix product depends on its number of rows
        slopes_n[share.train_ids] = differentiate_sums(back_S, *Ridge().read_shard(job, share.train_ids))
    return slopes_n * Ridge().weigh_classes(job)
