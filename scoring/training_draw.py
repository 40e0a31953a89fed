"""Draw samples whose plain mean loss estimates the loss that a run's workers minimize together.

Legend: n samples of the data set, m training samples, k drawn ones.
"""

from __future__ import annotations

import torch
from torch import Tensor

from decentralized.training.core.prepared_job import Job
from decentralized.utils.config.conditions import WITHOUT_SERVER
from decentralized.utils.random import uniform


def draw_training_samples(job: Job, size: int, key: int) -> Tensor:
    """Return at most ``size`` ids [k]. A sample is drawn in proportion to its weight, so a heavy one may repeat."""
    config, data = job.config, job.dataset
    weights_n = job.sample_weights_n.double().clone()
    if WITHOUT_SERVER.counts(config) or config.server_weights == "equal":  # the workers' mean losses count alike
        for shard in job.shards:
            weights_n[shard] /= len(shard)

    # Even strides through the classes give each its share. Chance shares would dominate the gradient's error.
    ids_m = job.train_ids[uniform(config.seed, "training draw", key, job.train_ids).argsort(stable=True)]
    ids_m = ids_m[data.task.strata(data.targets_n)[ids_m].argsort(stable=True)]
    ends_m = weights_n[ids_m].cumsum(0)
    k = min(size, len(ids_m))
    return ids_m[torch.searchsorted(ends_m, (torch.arange(k).double() + 0.5) * ends_m[-1] / k)]
