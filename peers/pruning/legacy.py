"""The random control of a team up to format 16."""

from __future__ import annotations

from torch import Tensor

from decentralized.training.core.prepared_job import Job
from decentralized.utils.random import uniform


def draw_control_ids(job: Job, owner: int, count: int) -> Tensor:
    """Return so many training samples, drawn by the team's seed."""
    order_m = uniform(job.config.seed, "random control", owner, job.train_ids).argsort(stable=True)
    return job.train_ids[order_m[:count]].sort().values
