"""Name what makes a test result too good: one person's rows on both sides, and a column that gives the label away.

Legend: R rows, D distinct values, G groups, K other columns.
"""

from __future__ import annotations

from collections.abc import Mapping

import numpy as np
import pandas as pd

from decentralized.data.columns.encoding import Values
from decentralized.data.columns.guesses import FEWEST_PERSONS, is_identifier_name, names_person, split_words
from decentralized.data.core.file_search import listed
from decentralized.utils.process.shell_words import quote_word

MOST_ROWS, MOST_COLUMNS = 20_000, 50  # that are looked at
FEWEST_ROWS, FEWEST_GROUPS = 30, 10
GIVEN_AWAY = 0.02  # of the error without the column
LEAST_CHANCE_ERROR = 10  # with a smaller error without the column, the labels vary too little to judge
ALIKE = 0.25  # of its variance in all rows has a column that stays the same within a group
AMOUNT_WORDS = frozenset(
    "amount balance budget calls charge charges cost costs count counts fee fees gross income minutes payment "
    "population price profit quantity qty revenue salary sales sum total votes wage".split()
)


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


def suggest_group(candidates: Mapping[str, np.ndarray], values: Values, is_test_R: np.ndarray) -> list[str]:
    """Return a note on the column that most likely identifies persons with rows in both the training and test set."""
    suggestions = []
    for name, cells_R in candidates.items():
        group_R = number_groups(cells_R)
        size_G = np.bincount(group_R)
        shared_count = count_shared(group_R, is_test_R)
        if not _has_many_small_groups(name, size_G) or shared_count < 0.05 * is_test_R.sum():
            continue
        if _identifies_persons(name, cells_R, group_R, values):
            priority = (not is_identifier_name(name), -len(size_G))  # a name like an id first, then the most groups
            suggestions.append((priority, name, shared_count))
    if not suggestions:
        return []
    _, name, shared_count = min(suggestions)
    return [
        f"{shared_count:,} of {int(is_test_R.sum()):,} test rows have the same {name} as a training row: if these are "
        f"rows of one person or thing, test results are too good; --group_column {quote_word(name)} keeps them "
        "together"
    ]


def _has_many_small_groups(name: str, size_G: np.ndarray) -> bool:
    """Return whether enough values of a column repeat, and none of them fills more than a third of the rows."""
    fewest_groups = FEWEST_PERSONS + 1 if names_person(name) else FEWEST_GROUPS
    return bool((size_G > 1).sum() >= fewest_groups and size_G.max() <= size_G.sum() / 3)


def _identifies_persons(name: str, cells_R: np.ndarray, group_R: np.ndarray, values: Values) -> bool:
    """Return whether a column is named like an id, or other columns stay the same for each of its values."""
    other_columns = [values_R for other_name, values_R in values.items() if other_name != name][:MOST_COLUMNS]
    if cells_R.dtype != object and is_amount(name, cells_R, other_columns):
        return False
    is_feature_about_person = name in values and names_person(name)  # it was read as a feature, so it is no id
    if is_identifier_name(name) and not is_feature_about_person:
        return True
    group_count = int(group_R.max()) + 1
    return group_count >= 2 * FEWEST_GROUPS and are_alike_within(group_R, other_columns)


def is_amount(name: str, values_R: np.ndarray, others: list[np.ndarray]) -> bool:
    """Return whether whole numbers count or measure something, so that rows with equal ones are no one person.

    They do if they are called so, or are mostly round or partly negative. They also do if rows with the next larger
    number are alike too: films of similar budgets are similar, and patients 17 and 18 are not."""
    words = split_words(name)
    if is_identifier_name(name):
        return words[-1] in AMOUNT_WORDS  # phone_calls, but not payment_id
    if AMOUNT_WORDS & set(words):
        return True
    rows = np.flatnonzero(np.isfinite(values_R))
    distinct_D, place_D = np.unique(values_R[rows], return_index=True)
    if np.mean(distinct_D % 100 == 0) > 0.5 or np.mean(distinct_D < 0) > 0.1:
        return True
    row_D = rows[place_D]
    is_alike_within_K = find_alike_columns(*pair_within(number_groups(values_R)), others)
    is_alike_nearby_K = find_alike_columns(row_D[:-1][:MOST_ROWS], row_D[1:][:MOST_ROWS], others)
    smooth_count = int((is_alike_within_K & is_alike_nearby_K).sum())
    # Ids are spread evenly, and a column such as the day of admission may follow them. Amounts crowd at the low end.
    low, middle, high = np.quantile(distinct_D, [0.05, 0.5, 0.95])
    is_skewed = middle - low < (high - low) / 3 and np.median(np.diff(distinct_D)) > 1
    return smooth_count > (0 if is_skewed else int(is_alike_within_K.sum()) / 2)


def number_groups(cells_R: np.ndarray) -> np.ndarray:
    """Return the group [R] of each row, from 0; a row without a value is one of its own."""
    group_R = pd.factorize(pd.Series(cells_R).mask(lambda cells: cells == ""))[0]
    return np.where(group_R >= 0, group_R, group_R.max(initial=-1) + np.cumsum(group_R < 0))


def count_shared(group_R: np.ndarray, is_held_R: np.ndarray) -> int:
    """Return how many of the rows that are held out have a group with other rows."""
    return int(np.isin(group_R[is_held_R], group_R[~is_held_R]).sum())


def are_alike_within(group_R: np.ndarray, others: list[np.ndarray]) -> bool:
    """Return whether rows of one group are nearly equal in two columns at least, and in a third of all."""
    is_alike_K = find_alike_columns(*pair_within(group_R), others)
    return bool(is_alike_K.sum() >= max(2, len(others) / 3))


def pair_within(group_R: np.ndarray) -> tuple[np.ndarray, np.ndarray]:
    """Return the first and the second rows of pairs that are in one group."""
    order_R = np.argsort(group_R, kind="stable")
    is_pair = np.diff(group_R[order_R]) == 0
    return order_R[:-1][is_pair][:MOST_ROWS], order_R[1:][is_pair][:MOST_ROWS]


def find_alike_columns(first: np.ndarray, second: np.ndarray, others: list[np.ndarray]) -> np.ndarray:
    """Return in which columns [K] these pairs of rows differ far less than random pairs do."""
    stranger = np.random.default_rng(0).permutation(second)
    is_alike = []
    for values_R in others:
        if values_R.dtype == object:
            within, between = (np.mean(values_R[first] != values_R[other]) for other in (second, stranger))
        else:
            steps = (np.nan_to_num(values_R[first] - values_R[other]) for other in (second, stranger))
            within, between = (np.square(step).mean() for step in steps)
        is_alike.append(within < ALIKE * between)
    return np.array(is_alike, dtype=bool)
