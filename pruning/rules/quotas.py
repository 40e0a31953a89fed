"""Share out the kept places among classes and workers, for the selections ``cover`` and ``grow``.

Legend: m training samples, N workers, C classes.
"""

from __future__ import annotations

import numpy as np
import pandas as pd
import scipy

from decentralized.pruning.rules.request import Request, keep_together

RARE = 0.5  # of the mean size of a class
QUOTA = 0.5  # of its proportional part, which a class keeps at least; a rare one keeps it all
TAIL = 3.0  # robust deviations from the median, from which a value is extreme


def group_samples(request: Request, is_sound_m: np.ndarray) -> tuple[np.ndarray, np.ndarray, np.ndarray]:
    """Return the class [m] within which each sample is covered, and what :func:`reserve_places` gives these classes by
    their sound samples. Extreme regression targets form two more classes, which keep their shares."""
    classes_m = request.samples.label.to_numpy()
    tails = [classes_m.max() + 1, classes_m.max() + 2]
    if request.kind == "regression":
        assert request.targets_mC is not None
        side_m = find_tails(request.targets_mC)
        classes_m = np.select([side_m < 0, side_m > 0], tails, classes_m)
    counts_NC = np.zeros((len(request.sizes_N), tails[-1] + 1), int)
    np.add.at(counts_NC, (request.samples.worker.to_numpy()[is_sound_m], classes_m[is_sound_m]), 1)
    quota_C, offsets_NC = reserve_places(counts_NC)
    quota_C[tails] = 1
    return classes_m, quota_C, offsets_NC


def reserve_places(counts_NC: np.ndarray) -> tuple[np.ndarray, np.ndarray]:
    """Return how much [C] of its proportional part a class keeps at least, and how each worker rounds it [N, C], given
    how many samples they have of each. The one with most rounds up, so that no class is rounded away by all."""
    totals_C = counts_NC.sum(0)
    is_rare_C = totals_C * (totals_C > 0).sum() < RARE * totals_C.sum()
    ranks_NC = np.argsort(-counts_NC, axis=0, kind="stable").argsort(0)
    return np.where(is_rare_C, 1.0, QUOTA), ranks_NC / (counts_NC > 0).sum(0).clip(min=1)


def find_tails(values_mC: np.ndarray) -> np.ndarray:
    """Return -1 or 1 for each sample [m] whose mean value lies far below or above the others, or else 0."""
    mean_m = np.nanmean(values_mC, 1)
    distance_m = mean_m - np.median(mean_m)
    limit = TAIL * scipy.stats.median_abs_deviation(mean_m, scale="normal")
    return (distance_m > limit).astype(int) - (distance_m < -limit)


def divide_places(request: Request, priorities_m: np.ndarray) -> pd.DataFrame:
    """Keep the highest priorities. That of a sound sample is minus the share of its worker's sound samples that come
    before it, so in a global scope all workers keep the same share of these."""
    table = request.keep_highest(priorities_m)
    if not (request.is_global and request.may_empty_workers):
        return table
    # A worker that is left with the one sample that every worker gets keeps nothing.
    active = table[table.groupby("worker").is_kept.transform("sum") > 1]
    count = table.is_kept.sum()
    if len(active) < count:
        return table
    return table.assign(is_kept=keep_together(active, count).is_kept.reindex(table.index, fill_value=False))
