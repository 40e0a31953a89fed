"""Say who the owners of a simulated run are, and which samples are their own."""

from __future__ import annotations

from dataclasses import dataclass

import torch
from torch import Tensor

from decentralized.training.core.prepared_job import Job


@dataclass(frozen=True)
class Owner:
    """Hold the name of an owner, its worker, and the ids of its training and validation samples."""

    name: str
    worker: int
    ids: Tensor


def list_owners(job: Job) -> list[Owner]:
    """Return an owner for each worker. A worker without a name is called by its number, and owns only its shard."""
    owners = job.dataset.owners
    if job.owners is None or owners is None:
        return [Owner(str(worker), worker, shard) for worker, shard in enumerate(job.shards)]
    val_owner_v = owners.owner_n[job.val_ids]
    return [
        Owner(str(owners.names[number]), worker, torch.cat([job.shards[worker], job.val_ids[val_owner_v == number]]))
        for worker, number in enumerate(job.owners)
    ]
