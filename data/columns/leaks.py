"""Name what makes a test result too good: one person's rows on both sides, and a column that gives the label away.

Legend: R rows, D distinct values, K other columns.
"""

from __future__ import annotations

import shlex
from collections.abc import Mapping

import numpy as np
import pandas as pd

from decentralized.data.columns.encoding import Values
from decentralized.data.columns.guesses import FEWEST_PERSONS, is_identifier_name, names_person, split_words
from decentralized.data.core.file_search import listed

MOST_ROWS, MOST_COLUMNS = 20_000, 50  # that are looked at
FEWEST_ROWS, FEWEST_GROUPS = 30, 10
GIVEN_AWAY = 0.02  # of the error without the column
ALIKE = 0.25  # of its variance in all rows has a column that stays the same within a group
AMOUNT_WORDS = frozenset(
    "amount balance budget calls charge charges cost costs count counts fee fees gross income minutes payment "
    "population price profit quantity qty revenue salary sales sum total votes wage".split()
)


def say_given_away(values: Values, label: str, labels_R: np.ndarray, is_value: bool) -> list[str]:
    """Say which columns alone predict the label almost without error: a row has the label of its neighbour, once rows
    are sorted by that column."""
    rows = np.random.default_rng(0).permutation(len(labels_R))[:MOST_ROWS]  # the order of the file breaks no ties
    if len(rows) < FEWEST_ROWS:
        return []
    target_R = pd.Series(labels_R[rows]).rank().to_numpy() if is_value else pd.factorize(labels_R[rows])[0]

    def measure_error(order_R: np.ndarray) -> float:
        steps = np.diff(target_R[order_R])
        return float(np.square(steps).sum()) * 4 if is_value else float(np.count_nonzero(steps) - target_R.max())

    chance = measure_error(np.arange(len(rows))) / (4 if is_value else 1)
    keys = {name: pd.factorize(one[rows], sort=True, use_na_sentinel=False)[0] for name, one in values.items()}
    found = [name for name, key_R in keys.items()
             if chance >= 10 and measure_error(np.argsort(key_R, kind="stable")) <= GIVEN_AWAY * chance
             or chance >= 10 and not is_value and decides_class(key_R, target_R, chance)]  # fmt: skip
    if not found:
        return []
    return [
        f"{listed(found, most=3)} alone {'tells' if len(found) == 1 else 'each tell'} {label} almost without error: if "
        "that is not known when you predict, leave it out with --ignore_columns"
    ]


def decides_class(key_R: np.ndarray, target_R: np.ndarray, chance: float) -> bool:
    """Return whether values that occur several times have one class each."""
    order_R = np.argsort(key_R, kind="stable")
    is_same_key = np.diff(key_R[order_R]) == 0
    errors = np.count_nonzero(np.diff(target_R[order_R])[is_same_key])
    return bool(is_same_key.mean() >= 2 / 3 and errors <= GIVEN_AWAY * chance * is_same_key.mean())


def suggest_group(candidates: Mapping[str, np.ndarray], values: Values, is_test_R: np.ndarray) -> list[str]:
    """Say which column seems to name persons whose rows are in the training and the test set: it is called so, or
    other columns stay the same for each of its values."""
    R, found = len(is_test_R), []
    for name, cells_R in candidates.items():
        group_R = number_groups(cells_R)
        size_G = np.bincount(group_R)
        shared = count_shared(group_R, is_test_R)
        fewest = FEWEST_PERSONS + 1 if names_person(name) else FEWEST_GROUPS
        if (size_G > 1).sum() < fewest or size_G.max() > R / 3 or shared < 0.05 * is_test_R.sum():
            continue
        others = [one for other, one in values.items() if other != name][:MOST_COLUMNS]
        is_named = is_identifier_name(name) and (name not in values or not names_person(name))  # else it is no id
        if cells_R.dtype != object and is_amount(name, cells_R, others):
            continue
        if is_named or (len(size_G) >= 2 * FEWEST_GROUPS and are_alike_within(group_R, others)):
            found.append((not is_identifier_name(name), -len(size_G), name, shared))
    if not found:
        return []
    *_, name, shared = min(found)
    return [
        f"{shared:,} of {int(is_test_R.sum()):,} test rows have the same {name} as a training row: if these are rows "
        f"of one person or thing, test results are too good; --group_column {shlex.quote(name)} keeps them together"
    ]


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
