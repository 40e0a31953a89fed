"""Treat the samples of ``--checked_labels`` in any label check. The refit to them is an extra (extras/checked/refit).

Legend: m samples (training, validation, test).
"""

from __future__ import annotations

import dataclasses
from dataclasses import replace

import numpy as np
from torch import Tensor

from decentralized.labels.checked_run import CheckedRun
from decentralized.labels.label_noise import TINY, Judgement
from decentralized.training.core.prepared_job import Job

FEWEST_TO_REFIT = 10  # validation samples


def can_refit(job: Job) -> bool:
    """Return whether a run has enough checked validation samples to learn from, which were not picked."""
    checks = job.dataset.checks
    return checks is not None and not checks.are_picked and len(job.val_ids) >= FEWEST_TO_REFIT


def find_checked(job: Job, ids_n: Tensor) -> np.ndarray:
    """Return which of these training samples have a checked label."""
    checked = job.dataset.checks.cheap_labels if job.dataset.checks else {}
    return np.array([job.dataset.sources[i] in checked for i in ids_n.tolist()], dtype=bool)


def clear_doubts(judgement: Judgement, is_checked_m: np.ndarray, labels_m: np.ndarray) -> Judgement:
    """Return a verdict of the usual check without its doubts about checked labels."""
    assert judgement.is_contradicted_m is not None  # the labels are classes
    return dataclasses.replace(
        judgement,
        suspicion_m=np.where(is_checked_m, np.log(TINY), judgement.suspicion_m),
        is_wrong_m=judgement.is_wrong_m & ~is_checked_m,
        suggested_m=np.where(is_checked_m, labels_m, judgement.suggested_m),
        expected_m=np.where(is_checked_m, 0.0, judgement.expected_m),
        is_contradicted_m=judgement.is_contradicted_m & ~is_checked_m,
        batches=(),
    )


def set_picked_aside(run: CheckedRun) -> CheckedRun:
    """Return the run whose check learns nothing from checked samples that were picked."""
    return mark_as_picked(run) if has_picked_checks(run) else run


def mark_as_picked(run: CheckedRun) -> CheckedRun:
    """Return the run with checked samples that count as picked."""
    data = run.job.dataset
    assert data.checks is not None
    return replace(run, job=replace(run.job, dataset=replace(data, checks=replace(data.checks, are_picked=True))))


def has_picked_checks(run: CheckedRun) -> bool:
    """Return whether the checked validation samples, or the test samples, are clearly no random draw."""
    job = run.job
    if job.dataset.checks is not None and job.dataset.checks.are_picked:
        return True
    if not can_refit(job):
        return False
    from decentralized.extras.checked.refit.picked_checks import are_checks_picked

    return are_checks_picked(run)
