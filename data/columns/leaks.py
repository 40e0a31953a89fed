"""Find the columns that give the label away. A copy of the label is no input; other such columns are only named,
because they may be good measurements.

Legend: R rows, k some of them.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np
import pandas as pd

from decentralized.data.columns.encoding import Values
from decentralized.data.core.file_search import listed

LABEL_COPY = "a copy of the label"  # why a column is left out
MOST_ROWS = 20_000  # that are looked at
FEWEST_ROWS = 30
GIVEN_AWAY = 0.02  # of the error without the column
LEAST_CHANCE_ERROR = 10  # with a smaller error without the column, the labels vary too little to judge
FEWEST_UNUSUAL = 5  # rows without the commonest label, which a column does not match by chance
ROUNDING = 0.01  # standard deviations by which a copy of regression targets may differ from them


class LabelMatch(NamedTuple):
    """Count how well a column matches the labels one to one. The counts of several owners add up.

    ``unusual``: rows that do not have the commonest label. ``errors``: rows that do not match."""

    rows: int = 0
    unusual: int = 0
    errors: int = 0

    @property
    def is_close(self) -> bool:
        """Return whether the labels vary, and hardly any row contradicts a copy."""
        return self.unusual > 0 and self.errors <= GIVEN_AWAY * self.unusual

    @property
    def is_copy(self) -> bool:
        """Return whether the match is close in enough rows to rule out chance."""
        return self.is_close and self.rows >= FEWEST_ROWS and self.unusual >= FEWEST_UNUSUAL


def match_classes(values_R: np.ndarray, class_R: np.ndarray) -> LabelMatch:
    """Count how well the values of a column stand for one class each, and each class has one value."""
    key_R, distinct = pd.factorize(pd.Series(values_R).mask(values_R == "") if values_R.dtype == object else values_R)
    if len(distinct) >= len(pd.unique(class_R)):  # otherwise an empty cell may stand for a class
        key_R, class_R = key_R[key_R >= 0], class_R[key_R >= 0]
    rows = len(key_R)
    if not rows:
        return LabelMatch()
    unusual = rows - int(np.bincount(class_R).max())
    class_count = int(class_R.max()) + 1
    pairs, counts = np.unique((key_R + 1) * class_count + class_R, return_counts=True)
    matched = min(_sum_largest(counts, side) for side in np.divmod(pairs, class_count))
    return LabelMatch(rows, unusual, errors=rows - matched)


def _sum_largest(counts: np.ndarray, keys: np.ndarray) -> int:
    """Return the sum of the largest count of each key."""
    largest = np.zeros(keys.max() + 1, np.int64)
    np.maximum.at(largest, keys, counts)
    return int(largest.sum())


def match_targets(values_R: np.ndarray, target_R: np.ndarray) -> LabelMatch:
    """Count how well a column repeats regression targets: in any unit, or as the logarithm of one or the other."""
    if values_R.dtype == object:
        return LabelMatch(len(target_R), errors=len(target_R))
    is_filled_R = np.isfinite(values_R)
    values_k, target_k = values_R[is_filled_R], target_R[is_filled_R]
    if len(np.unique(target_k)) < 3:  # a line goes through any two points
        return LabelMatch()
    with np.errstate(all="ignore"):
        forms = [(values_k, target_k)]
        for logarithm in (np.log, np.log1p):
            forms += [(values_k, logarithm(target_k)), (logarithm(values_k), target_k)]
        errors = min(_count_off_line(*form) for form in forms)
    unusual = len(target_k) - int(np.unique(target_k, return_counts=True)[1].max())
    return LabelMatch(len(target_k), unusual, errors)


def _count_off_line(first_k: np.ndarray, second_k: np.ndarray) -> int:
    """Count the rows in which two columns differ once both are standardized. Those with NaN differ."""
    first_k, second_k = ((one - one.mean()) / one.std() for one in (first_k, second_k))
    distance_k = np.abs(first_k - np.sign(first_k @ second_k) * second_k)
    return int(np.count_nonzero(~(distance_k <= ROUNDING)))


def say_given_away(values: Values, label: str, labels_R: np.ndarray, is_value: bool) -> list[str]:
    """Return a note on the columns that alone predict the label almost without error. ``is_value``: of a regression."""
    rows = np.random.default_rng(0).permutation(len(labels_R))[:MOST_ROWS]  # the order of the file breaks no ties
    if len(rows) < FEWEST_ROWS:
        return []
    target_R = pd.Series(labels_R[rows]).rank().to_numpy() if is_value else pd.factorize(labels_R[rows])[0]
    chance_error = _measure_neighbour_error(target_R, is_value)  # the rows are still in random order
    if chance_error < LEAST_CHANCE_ERROR:
        return []

    leaking_names = []
    for name, values_R in values.items():
        key_R = pd.factorize(values_R[rows], sort=True, use_na_sentinel=False)[0]
        if _predicts_target(key_R, target_R, chance_error, is_value):
            leaking_names.append(name)
    if not leaking_names:
        return []
    verb = "tells" if len(leaking_names) == 1 else "each tell"
    return [
        f"{listed(leaking_names, most=3)} alone {verb} {label} almost without error: if "
        "that is not known when you predict, leave it out with --ignore_columns"
    ]


def _predicts_target(key_R: np.ndarray, target_R: np.ndarray, chance_error: float, is_value: bool) -> bool:
    """Return whether a column predicts the target: sorted by it, almost every row has the target of its neighbour."""
    order_R = np.argsort(key_R, kind="stable")
    sorted_error = _measure_neighbour_error(target_R[order_R], is_value)
    if is_value:
        return sorted_error <= GIVEN_AWAY * chance_error / 4  # squared errors get a stricter limit
    return sorted_error <= GIVEN_AWAY * chance_error or decides_class(key_R, target_R, chance_error)


def _measure_neighbour_error(target_R: np.ndarray, is_value: bool) -> float:
    """Return the error of predicting each row's target by that of the row before it. For a regression, sum the squared
    differences of ranks. For classes, count the changes of class beyond those that any order has."""
    steps = np.diff(target_R)
    if is_value:
        return float(np.square(steps).sum())
    return float(np.count_nonzero(steps) - target_R.max())


def decides_class(key_R: np.ndarray, target_R: np.ndarray, chance: float) -> bool:
    """Return whether values that occur several times have one class each."""
    order_R = np.argsort(key_R, kind="stable")
    is_same_key = np.diff(key_R[order_R]) == 0
    errors = np.count_nonzero(np.diff(target_R[order_R])[is_same_key])
    return bool(is_same_key.mean() >= 2 / 3 and errors <= GIVEN_AWAY * chance * is_same_key.mean())
