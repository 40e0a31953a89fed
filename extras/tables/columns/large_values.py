"""Choose the numbers that a regression reads without the smooth clip.

The clip makes large values look alike. That suits a target which levels off, and makes a mistyped cell harmless. But a
revenue follows last year's revenue however large that is. So a column stays linear if it then fits the targets better.
A cell far beyond all others then counts as missing. Cut to a bound, it would still predict the largest target.
Only sums are needed, so a team chooses as one owner with all rows would.

Legend: n training rows of an owner, R new rows, F features, K columns with large values, O octaves,
T trials of a bound.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable, Mapping, Sequence
from typing import Any

import numpy as np
import torch
from torch import Tensor

from decentralized.data.core.transforms import CLIPPING_BOUND, clip_smoothly
from decentralized.data.tasks.task import Task
from decentralized.extras.tables.columns.description import read_column
from decentralized.extras.tables.columns.encoding import find_scaling

OCTAVES = 64  # powers of two that cells are counted by; a larger cell counts with the last
ISOLATED_SHARE, ISOLATED_ROWS = 0.01, 3  # so many cells beyond an empty octave may be mistyped
HEADROOM = 10.0  # values count up to this multiple of the largest one that is not isolated
LEAST_GAIN = 0.02  # share of the squared error that the linear column must save
BEYOND_CHANCE = 10.0  # the same limit, as a number of rows' squared errors


def add_linear_features(
    reading: Mapping[str, Any], inputs: Sequence[Tensor], targets: Sequence[Tensor], task: Task,
    add: Callable[[Sequence[np.ndarray]], np.ndarray] = np.add.reduce,
) -> dict[str, Any]:  # fmt: skip
    """Return the reading of a table with the entry ``linear`` that :func:`transforms.standardize` takes, if needed.

    ``inputs`` [n, 1, F] and ``targets``: of each owner here. ``add`` sums a vector over all owners."""
    reaches = _list_reaches(reading)
    if not reaches:
        return dict(reading)
    places = list(reaches)
    median_K, spread_K = (one_F[places].double() for one_F in find_scaling(reading))
    parts = [((inputs_n1F[:, 0, places] - median_K) / spread_K).nan_to_num(0.0).T for inputs_n1F in inputs]

    # 1. List the bounds to try: one beyond all cells, and one in each gap below a few isolated cells.
    count_KO = add([_count_octaves(scaled_Kn).ravel() for scaled_Kn in parts]).round().reshape(len(places), OCTAVES)
    bounds = [[HEADROOM * reaches[place], *_find_gaps(count_KO[k])] for k, place in enumerate(places)]

    # 2. Fit a line from each form of a column to the targets.
    standardized = [task.encoded(targets_n)[:, 0, 0] for targets_n in targets]
    own_sums = [_sum_products(part, target_n, bounds) for part, target_n in zip(parts, standardized, strict=True)]
    mean_T3 = add(own_sums).reshape(-1, 3) / count_KO[0].sum()
    variance_T = mean_T3[:, 1] - mean_T3[:, 0] ** 2
    error_T = 1 - mean_T3[:, 2] ** 2 / variance_T.clip(min=1e-30)

    # 3. Keep the best bound of each column, if it clearly beats the clip.
    least_gain = max(LEAST_GAIN, BEYOND_CHANCE / count_KO[0].sum())
    linear = []
    start = 0  # the trial with the clip
    for place, own_bounds in zip(places, bounds, strict=True):
        best = int(error_T[start + 1 : start + 1 + len(own_bounds)].argmin())
        if error_T[start + 1 + best] < (1 - least_gain) * error_T[start]:
            deviation = own_bounds[best] * float(variance_T[start + 1 + best]) ** 0.5
            divisor = float(f"{max(1.0, deviation):.4g}")  # so that the order of the sums does not matter
            linear.append([place, divisor, own_bounds[best]])
        start += 1 + len(own_bounds)
    return {**reading, "linear": linear} if linear else dict(reading)


def say_unread_values(features_RF: Tensor, reading: Mapping[str, Any]) -> list[str]:
    """Say in which columns new rows lie beyond the bound, so that the model does not read their values."""
    if not reading.get("linear"):
        return []
    names = [name for column in map(read_column, reading["columns"]) for name in column.features]
    median_F, spread_F = find_scaling(reading)
    notes = []
    for place, _, bound in reading["linear"]:
        scaled_R = (features_RF[:, place] - median_F[place]) / spread_F[place]
        count = int((scaled_R.abs() >= bound).sum())
        if count:
            reach = bound * float(spread_F[place])
            notes.append(
                f"values of {names[place]} count as missing if they are over {reach:.3g} from the training's median: "
                f"{count:,} of {len(scaled_R):,}; do not trust these predictions"
            )
    return notes


def _list_reaches(reading: Mapping[str, Any]) -> dict[int, float]:
    """Return the largest scaled size of each number that passes the clip's bound, by its place among the features."""
    reaches = {}
    place = 0
    for column in map(read_column, reading["columns"]):
        if column.kind == "number":
            median, spread, low, high = column.scales[0]
            reaches[place] = max(high - median, median - low) / spread
        place += len(column.features)
    return {place: reach for place, reach in reaches.items() if reach > CLIPPING_BOUND}


def _count_octaves(scaled_Kn: Tensor) -> np.ndarray:
    """Return how many sizes [K, O] lie below 1, from 1 to 2, from 2 to 4, and so on."""
    octave_Kn = np.frexp(scaled_Kn.numpy())[1].clip(0, OCTAVES - 1)
    return np.stack([np.bincount(octave_n, minlength=OCTAVES) for octave_n in octave_Kn])


def _find_gaps(count_O: np.ndarray) -> list[float]:
    """Return a bound in each gap that has only a few cells above it."""
    most_isolated = max(ISOLATED_ROWS, ISOLATED_SHARE * count_O.sum())
    bounds = []
    for lower, upper in itertools.pairwise(np.flatnonzero(count_O).tolist()):
        if upper > lower + 1 and count_O[upper:].sum() <= most_isolated:
            bounds.append(min(HEADROOM * 2.0**lower, 2.0 ** (upper - 1)))
    return bounds


def _sum_products(scaled_Kn: Tensor, target_n: Tensor, bounds: Sequence[Sequence[float]]) -> np.ndarray:
    """Return the sums of x, x * x and x * target [T * 3], for each column under the clip and then under its bounds.
    Each x lies between -1 and 1, so that masked sums can hold it."""
    sums = []
    for scaled_n, own_bounds in zip(scaled_Kn, bounds, strict=True):
        forms = [clip_smoothly(scaled_n) / CLIPPING_BOUND]
        forms += [scaled_n.where(scaled_n.abs() < bound, 0.0) / bound for bound in own_bounds]
        sums += [torch.stack([x_n.sum(), x_n @ x_n, x_n @ target_n.double()]) for x_n in forms]
    return torch.cat(sums).numpy()
