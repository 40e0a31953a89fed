"""Give a second sample to each worker that a selection leaves with one, where BatchNorm cannot train on one.

Legend: n samples of the data set.
"""

from __future__ import annotations

import torch
from torch import Tensor

from decentralized.training.core.prepared_job import Job
from decentralized.training.setup.first_network import can_train_on_one


def list_lone_shards(job: Job, kept_ids: Tensor) -> list[Tensor]:
    """Return the shards that keep only one of several samples."""
    is_kept_n = torch.zeros(len(job.dataset.targets_n), dtype=torch.bool)
    is_kept_n[kept_ids] = True
    return [shard for shard in job.shards if len(shard) > 1 and is_kept_n[shard].sum() == 1]


def add_second_samples(job: Job, kept_ids: Tensor, ranks_n: Tensor) -> Tensor:
    """Return ids on which the job's network can train. A worker adds its removed sample of the highest rank."""
    lone_shards = list_lone_shards(job, kept_ids)
    if not lone_shards or can_train_on_one(job.model, job.samples.shape):
        return kept_ids
    removed = [shard[~torch.isin(shard, kept_ids)] for shard in lone_shards]
    second_ids = torch.stack([ids[ranks_n[ids].argmax()] for ids in removed])
    return torch.cat([kept_ids, second_ids]).sort().values
