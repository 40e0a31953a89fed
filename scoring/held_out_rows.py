"""Tell which held-out samples must not vouch for a worker.

Validation and test samples that are drawn from an owner's rows share its mistakes. Against them, its wrong labels look
right. So an owner is judged on the others' rows, unless the user has given or checked the validation samples.

Legend: v validation samples, m test samples.
"""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
import torch
from torch import Tensor

from decentralized.training.core.prepared_job import Job


def has_owned_validation(job: Job) -> bool:
    """Return whether the workers are owners from whose rows the validation samples were drawn. They lack the faults
    that ``--bad_data`` plants."""
    is_trusted = job.dataset.val_n is not None or job.dataset.checks is not None or job.config.bad_data is not None
    return job.owners is not None and not is_trusted


def find_judges(job: Job, train_ids: Tensor) -> Tensor:
    """Return which validation samples [v] may judge the owners of these training samples."""
    if job.dataset.owners is None or not has_owned_validation(job):
        return torch.ones(len(job.val_ids), dtype=torch.bool)
    owner_n = job.dataset.owners.owner_n
    return ~torch.isin(owner_n[job.val_ids], owner_n[train_ids])


def find_own_tests(job: Job, workers: Sequence[int]) -> np.ndarray:
    """Return which test samples [m] share the mistakes of these workers."""
    data = job.dataset
    if data.owners is None or job.owners is None or not data.test_owners or not has_owned_validation(job):
        return np.zeros(len(data.test_targets_m), dtype=bool)
    names = {data.owners.names[job.owners[k]] for k in workers}
    return np.array([name in names for name in data.test_owners])
