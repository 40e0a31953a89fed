"""Measure a finished run on the test samples of each owner.

Legend: N workers, m test samples, k test samples of an owner.
"""

from __future__ import annotations

import warnings
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np
import torch
from torch import Tensor

from decentralized.training.core.prepared_job import Job
from decentralized.utils.statistics import auroc
from decentralized.workers.evaluation import compute_outputs, predictions
from decentralized.workers.fleet import Fleet

UNKNOWN = "unknown"  # the owner of the rows of a table that name none


@dataclass(frozen=True)
class Answers:
    """What a model makes of the test samples: what the task keeps of it and, of two classes, the log-odds of the
    second one, which unlike its probability are not rounded to 0 and 1."""

    predicted_m: np.ndarray
    odds_m: np.ndarray | None

    def measure_auroc(self, targets_m: np.ndarray, ids_k: np.ndarray | slice = slice(None)) -> float:
        """Return the area under the ROC curve of some samples; NaN unless they are of both of two classes."""
        return np.nan if self.odds_m is None else auroc(self.odds_m[ids_k], targets_m[ids_k] == 0)


def compute_answers(job: Job, fleet: Fleet, model_1D: Tensor | None = None) -> list[Answers]:
    """Return the answers of a model, or else those of each worker's own, wherever it lives."""
    task, ids_m = job.dataset.task, torch.arange(len(job.dataset.test_targets_m))
    is_binary = task.kind == "classification" and task.num_outputs == 2
    rows_RD = fleet.rows_RD if model_1D is None else model_1D
    found_Rm = (compute_outputs if is_binary else predictions)(fleet.engine, rows_RD, job.test_samples, ids_m)
    found_Nm = (fleet.collect(found_Rm) if model_1D is None else found_Rm).cpu()
    if not is_binary:
        return [Answers(predicted_m.numpy(), None) for predicted_m in found_Nm]
    return [Answers(task.predicted(one_m2).numpy(), one_m2.double().diff()[:, 0].numpy()) for one_m2 in found_Nm]


def measure_owners(job: Job, of_workers: Sequence[Answers], of_others: Answers | None) -> dict[str, Any]:
    """Return what summary.json says of owners: nothing unless they are the workers. The test samples of an owner get
    the answers ``of_workers`` [N], and those of an owner that is no worker the answers ``of_others``."""
    data, task = job.dataset, job.dataset.task
    if job.owners is None or data.owners is None or len({*data.owners.names, *data.test_owners} - {""}) < 2:
        return {}
    targets_m, key = data.test_targets_m.numpy(), f"test_{task.metric.name}"
    workers = {str(data.owners.names[g]): k for k, g in enumerate(job.owners)}
    ids: dict[str, list[int]] = {name: [] for name in workers}
    for i, name in enumerate(data.test_owners):
        if name or UNKNOWN in workers:
            ids.setdefault(name or UNKNOWN, []).append(i)

    def score(predicted_k: np.ndarray, ids_k: np.ndarray) -> float:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore", RuntimeWarning)  # of means over no known values
            return task.score(predicted_k, targets_m[ids_k]) if len(ids_k) else np.nan

    owners, own_predicted, own_ids = [], [], []
    for name in [*workers, *sorted(ids.keys() - workers.keys())]:
        worker, ids_k = workers.get(name), np.array(ids[name], dtype=np.int64)
        owner: dict[str, Any] = {"name": name, "worker": worker, "test_samples": len(ids_k), key: np.nan}
        if (answers := of_others if worker is None else of_workers[worker]) is not None:
            owner[key] = score(answers.predicted_m[ids_k], ids_k)
            if answers.odds_m is not None:
                owner["test_auroc"] = answers.measure_auroc(targets_m, ids_k)
            if worker is not None:
                own_predicted.append(answers.predicted_m[ids_k])
                own_ids.append(ids_k)
        owners.append({what: None if value != value else value for what, value in owner.items()})
    own = score(np.concatenate(own_predicted), np.concatenate(own_ids))
    return {"owners": owners, f"own_{key}": own if np.isfinite(own) else None}
