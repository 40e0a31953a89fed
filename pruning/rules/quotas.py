"""Share out the kept places among classes and workers, for the selections ``cover``, ``influence`` and ``grow``.

Legend: n samples of the data set, N workers, C classes.
"""

from __future__ import annotations

import numpy as np
import torch
from torch import Tensor

from decentralized.labels.value_outliers import NORMAL
from decentralized.pruning.rules.request import count_kept_by_worker, select_best
from decentralized.scoring.stage1 import Stage1
from decentralized.training.core.new_labels import view_labels

RARE = 0.5  # of the mean size of a class
QUOTA = 0.5  # of its proportional part, which a class keeps at least; a rare one keeps it all
TAIL = 3.0  # robust deviations from the median, from which a value is extreme


def place_useless_samples(stage1: Stage1, suspicion_n: np.ndarray) -> np.ndarray:
    """Return 1 for sound samples [n], more for wrong labels, 3 for samples without weight, and inf outside training."""
    shares_n = np.where(stage1.job.sample_weights_n.numpy() > 0, 1 + suspicion_n, 3.0)
    shares_n[stage1.run.worker_of_n.numpy() < 0] = np.inf
    return shares_n


def group_samples(stage1: Stage1, is_sound_n: np.ndarray) -> tuple[np.ndarray, np.ndarray, np.ndarray]:
    """Return the class [n] within which each sample is covered, and what :func:`reserve_places` gives these classes by
    their sound samples. Extreme regression targets form two more classes, which keep their shares."""
    job, task = stage1.job, stage1.job.dataset.task
    classes_n = task.strata(job.dataset.targets_n).numpy()
    tails = [classes_n.max() + 1, classes_n.max() + 2]
    if task.kind == "regression":
        values_nC = view_labels(task.encoded(job.dataset.targets_n), task.kind).numpy()
        side_n = find_tails(values_nC, stage1.run.worker_of_n.numpy() >= 0)
        classes_n = np.select([side_n < 0, side_n > 0], tails, classes_n)
    shards = [shard.numpy() for shard in job.shards]
    counts = [np.bincount(classes_n[ids[is_sound_n[ids]]], minlength=tails[-1] + 1) for ids in shards]
    quota_C, offsets_NC = reserve_places(np.stack(counts))
    quota_C[tails] = 1
    return classes_n, quota_C, offsets_NC


def reserve_places(counts_NC: np.ndarray) -> tuple[np.ndarray, np.ndarray]:
    """Return how much [C] of its proportional part a class keeps at least, and how each worker rounds it [N, C], given
    how many samples they have of each. The one with most rounds up, so that no class is rounded away by all."""
    totals_C = counts_NC.sum(0)
    is_rare_C = totals_C * (totals_C > 0).sum() < RARE * totals_C.sum()
    ranks_NC = np.argsort(-counts_NC, axis=0, kind="stable").argsort(0)
    return np.where(is_rare_C, 1.0, QUOTA), ranks_NC / (counts_NC > 0).sum(0).clip(min=1)


def find_tails(values_nC: np.ndarray, is_trained_n: np.ndarray) -> np.ndarray:
    """Return -1 or 1 for each sample [n] whose mean value lies far below or above those of training, or else 0."""
    mean_n = np.nanmean(values_nC, 1)
    distance_n = mean_n - np.median(mean_n[is_trained_n])
    limit = TAIL * NORMAL * np.median(np.abs(distance_n[is_trained_n]))
    return (distance_n > limit).astype(int) - (distance_n < -limit)


def divide_places(stage1: Stage1, ranks_n: Tensor, ratio: float) -> Tensor:
    """Return the ids with the highest ranks. A sound sample's rank is minus the share of its worker's sound samples
    that come before it, so under ``--prune_scope global`` all workers keep the same share of these."""
    config, worker_n = stage1.config, stage1.run.worker_of_n.cpu()
    ids = select_best(ranks_n, worker_n, ratio, config.prune_scope, counts_N=count_kept_by_worker(stage1, ratio))
    if config.prune_scope == "worker" or not config.may_have_idle_workers or config.prune_steps > 1:
        return ids
    # A worker that is left with the one sample that every worker gets keeps nothing.
    workers, counts = worker_n[ids].unique(return_counts=True)
    is_active_n = torch.isin(worker_n, workers[counts > 1])
    if is_active_n.sum() < len(ids):
        return ids
    return select_best(ranks_n, worker_n.where(is_active_n, -1), len(ids) / int(is_active_n.sum()), "global")
