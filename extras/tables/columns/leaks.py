"""Find the columns that give the label away. A copy of the label is no input; other such columns are only named,
because they may be good measurements.

Legend: R rows, k some of them, K columns of a block, P pairs of a value and a class.
"""

from __future__ import annotations

from itertools import compress
from typing import NamedTuple

import numpy as np
import pandas as pd

from decentralized.data.core.file_search import listed
from decentralized.extras.tables.columns.column_blocks import rank_values, stack_columns
from decentralized.extras.tables.columns.encoding import Values

LABEL_COPY = "a copy of the label"  # why a column is left out
MOST_ROWS = 20_000  # that are looked at
FEWEST_ROWS = 30
GIVEN_AWAY = 0.02  # of the error without the column
LEAST_CHANCE_ERROR = 10  # with a smaller error without the column, the labels vary too little to judge
FEWEST_UNUSUAL = 5  # rows without the commonest label, which a column does not match by chance
COARSEST = 0.01  # standard deviations; a column that is rounded more coarsely is a grade, and no copy
DIGITS = 7  # that float32 holds
FORMS = ((None, None), (None, 0), (0, None), (None, 1), (1, None))  # of a column and the targets: x, or log(x + this)
SLACK = 2  # on the rounding, since the line between two columns is only estimated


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


def match_classes(values: Values, class_R: np.ndarray) -> dict[str, LabelMatch]:
    """Count for each column how well its values stand for one class each, and each class has one value."""
    matches: dict[str, LabelMatch] = {}
    for names, values_KR in stack_columns(values, _number_filled):
        matches |= dict(zip(names, _match_block(values_KR, class_R), strict=True))
    return matches


def _number_filled(texts_R: np.ndarray) -> np.ndarray:
    """Return a number for each category, and NaN where it is missing."""
    code_R, texts_D = pd.factorize(texts_R)
    return np.where((texts_D == "")[code_R], np.nan, code_R)


def _match_block(values_KR: np.ndarray, class_R: np.ndarray) -> list[LabelMatch]:
    """Return the result of :func:`match_classes` for each column of a block. The classes are numbered from 0."""
    K, R = values_KR.shape
    class_count = int(class_R.max()) + 1
    rank_KR = rank_values(values_KR)
    is_missing_KR = np.isnan(values_KR)
    distinct_K = rank_KR.max(1).astype(np.int64) + 1 - is_missing_KR.any(1)
    is_used_KR = ~is_missing_KR | (distinct_K < class_count)[:, None]  # an empty cell may stand for a class

    value_KR = np.arange(K)[:, None] * R + rank_KR  # numbers the values through all columns
    pair_P, count_P = np.unique((value_KR * class_count + class_R)[is_used_KR], return_counts=True)
    value_P, class_P = np.divmod(pair_P, class_count)
    column_class_P = value_P // R * class_count + class_P
    size_KC = np.bincount(column_class_P, count_P, K * class_count).reshape(K, class_count).astype(np.int64)
    rows_K = size_KC.sum(1)
    by_value_K = _sum_largest(count_P, value_P, (K, R))
    by_class_K = _sum_largest(count_P, column_class_P, (K, class_count))
    errors_K = rows_K - np.minimum(by_value_K, by_class_K)
    return list(map(LabelMatch, rows_K.tolist(), (rows_K - size_KC.max(1)).tolist(), errors_K.tolist()))


def _sum_largest(count_P: np.ndarray, key_P: np.ndarray, shape: tuple[int, int]) -> np.ndarray:
    """Return for each column [K] the sum of the largest count of each key. Keys are places in an array of a shape."""
    largest = np.zeros(shape, np.int64)
    np.maximum.at(largest.reshape(-1), key_P, count_P)
    return largest.sum(1)


def match_targets(values_R: np.ndarray, target_R: np.ndarray) -> LabelMatch:
    """Count how well a column repeats regression targets up to the rounding of their digits: in any unit, or as the
    logarithm of one or the other."""
    if values_R.dtype == object:
        return LabelMatch(len(target_R), errors=len(target_R))
    is_filled_R = np.isfinite(values_R)
    values_k, target_k = values_R[is_filled_R], target_R[is_filled_R]
    if len(np.unique(target_k)) < 3:  # a line goes through any two points
        return LabelMatch()
    with np.errstate(all="ignore"):
        errors = min(_count_off_line(values_k, target_k, *shifts) for shifts in FORMS)
    unusual = len(target_k) - int(np.unique(target_k, return_counts=True)[1].max())
    return LabelMatch(len(target_k), unusual, errors)


def _count_off_line(first_k: np.ndarray, second_k: np.ndarray, *shifts: int | None) -> int:
    """Count the rows that lie further from a line through two columns than rounding explains. ``shifts``: of FORMS."""
    x_k, x_slope_k = _standardize_form(first_k, shifts[0])
    y_k, y_slope_k = _standardize_form(second_k, shifts[1])
    is_near_k = np.abs(x_k - np.sign(x_k @ y_k) * y_k) <= COARSEST  # never with NaN
    if is_near_k.mean() < 1 - GIVEN_AWAY:
        return int(np.count_nonzero(~is_near_k))

    rounding_k = x_slope_k * _measure_rounding(first_k) + y_slope_k * _measure_rounding(second_k)
    is_fitted_k = is_near_k
    for _ in range(2):  # the second line is without the worst rows, such as corrected labels
        weight_k = is_fitted_k / rounding_k
        line = np.linalg.lstsq(np.stack([x_k * weight_k, weight_k], axis=1), y_k * weight_k)[0]
        distance_k = np.abs(line[0] * x_k + line[1] - y_k) / rounding_k
        is_fitted_k = distance_k <= np.quantile(distance_k, 1 - GIVEN_AWAY)
    return int(np.count_nonzero(~is_near_k | (distance_k > SLACK)))


def _standardize_form(values_k: np.ndarray, shift: int | None) -> tuple[np.ndarray, np.ndarray | float]:
    """Return standardized values or logarithms [k], and how much these change with the values."""
    form_k = values_k if shift is None else np.log(values_k + shift)
    slope_k = 1.0 if shift is None else 1 / (values_k + shift)
    deviation = form_k.std()
    return (form_k - form_k.mean()) / deviation, slope_k / deviation


def _measure_rounding(values_k: np.ndarray) -> np.ndarray:
    """Return half a unit of the last digit of each value [k] that is not 0. A 0 is rounded like the usual value."""
    size_k = np.abs(values_k[values_k != 0])
    unit_k = 10 ** (np.floor(np.log10(size_k)) + 1 - DIGITS)
    digits_k = np.rint(size_k / unit_k)
    zero_count_k = sum(digits_k % 10**power == 0 for power in range(1, DIGITS))
    step_k = unit_k * 10.0**zero_count_k
    rounding_k = np.full(len(values_k), np.median(step_k) / 2)
    rounding_k[values_k != 0] = step_k / 2
    return rounding_k


def say_given_away(values: Values, label: str, labels_R: np.ndarray, is_value: bool) -> list[str]:
    """Return a note on the columns that alone predict the label almost without error. ``is_value``: of a regression."""
    rows = np.random.default_rng(0).permutation(len(labels_R))[:MOST_ROWS]  # the order of the file breaks no ties
    if len(rows) < FEWEST_ROWS:
        return []
    target_R = pd.Series(labels_R[rows]).rank().to_numpy() if is_value else pd.factorize(labels_R[rows])[0]
    chance_error = float(_measure_neighbour_error(target_R, is_value))  # the rows are still in random order
    if chance_error < LEAST_CHANCE_ERROR:
        return []

    leaking_names: list[str] = []
    chosen_values = {name: values_R[rows] for name, values_R in values.items()}
    for names, values_KR in stack_columns(chosen_values, lambda texts_R: pd.factorize(texts_R, sort=True)[0]):
        leaking_names += compress(names, _predict_target(rank_values(values_KR), target_R, chance_error, is_value))
    if not leaking_names:
        return []
    verb = "tells" if len(leaking_names) == 1 else "each tell"
    return [
        f"{listed(leaking_names, most=3)} alone {verb} {label} almost without error: if "
        "that is not known when you predict, leave it out with --ignore_columns"
    ]


def _predict_target(rank_KR: np.ndarray, target_R: np.ndarray, chance_error: float, is_value: bool) -> np.ndarray:
    """Return which columns [K] predict the target: sorted by one, almost every row has the target of its neighbour.
    For classes it also suffices that values which occur several times have one class each."""
    target_KR = target_R[np.argsort(rank_KR, kind="stable")]
    sorted_error_K = _measure_neighbour_error(target_KR, is_value)
    if is_value:
        return sorted_error_K <= GIVEN_AWAY * chance_error / 4  # squared errors get a stricter limit
    is_same_KR = np.diff(np.sort(rank_KR, kind="stable")) == 0
    repeated_K = is_same_KR.mean(1)
    errors_K = (is_same_KR & (np.diff(target_KR) != 0)).sum(1)
    decides_class_K = (repeated_K >= 2 / 3) & (errors_K <= GIVEN_AWAY * chance_error * repeated_K)
    return (sorted_error_K <= GIVEN_AWAY * chance_error) | decides_class_K


def _measure_neighbour_error(targets: np.ndarray, is_value: bool) -> np.ndarray:
    """Return the error of predicting each row's target [..., R] by that of the row before it. For a regression, sum the
    squared differences of ranks. For classes, count the changes of class beyond those that any order has."""
    steps = np.diff(targets)
    if is_value:
        return np.square(steps).sum(-1)
    return (steps != 0).sum(-1) - targets.max()
