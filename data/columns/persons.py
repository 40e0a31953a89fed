"""Find the columns that name persons, and the one that says whom each row is about.

A column names persons if its header or its cells say so (person_words.py). Without such words, it still does if it is
called an id, or if the rows that share one of its values are alike in the other columns.

Legend: R rows, k some of them, D distinct values, G groups, K other columns, P pairs of rows.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import compress

import numpy as np
import pandas as pd

from decentralized.data.columns import person_words
from decentralized.data.columns.column_blocks import is_varying, stack_columns
from decentralized.data.columns.description import LEFT_OUT, Column
from decentralized.data.columns.encoding import Values
from decentralized.data.columns.guesses import FEWEST_PERSONS, IDENTIFIER, is_identifier_name, split_words
from decentralized.data.columns.row_sources import join_arrays
from decentralized.data.tables.cell_values import are_plain
from decentralized.data.tables.notation import find_missing, write_array
from decentralized.data.tables.table_files import Table, plain_name

PERSON = "names persons"  # why a column is left out
MOST_CELLS, MOST_PAIRS, MOST_COLUMNS = 300, 5_000, 50  # that are looked at
MANY = 20  # values of a column that only its rows give away, and pairs of rows that show this
ALIKE = 0.25  # of its variance in all rows has a column that stays the same within a group
SAME = 0.02  # the same limit, for a column that does not change at all
PREFIXED = re.compile(r"\n(?:\+|0[^.\n])")  # begins a line that may be a phone number
AMOUNT_WORDS = frozenset(
    "age amount balance budget calls charge charges cost costs count counts fee fees gross height income minutes "
    "payment population price profit quantity qty revenue salary sales sum total votes wage weight".split()
)


@dataclass(frozen=True)
class Persons:
    """Name the ``columns`` that name persons, and the one of them by which rows are about the same person, if any."""

    columns: tuple[str, ...] = ()
    subject: str | None = None


@dataclass(frozen=True)
class Evidence:
    """Say what suggests that a column names persons."""

    name: str
    is_headed: bool
    is_spelled: bool
    is_id: bool
    has_alike_rows: bool
    filled_count: int
    value_count: int

    @property
    def is_certain(self) -> bool:
        """Return whether it names persons, whatever the other columns are."""
        return self.is_headed or self.is_spelled

    @property
    def rank(self) -> tuple[bool, bool, bool, int, int, str]:
        """Return what is largest for the column that tells persons apart best."""
        return self.is_headed, self.has_alike_rows, self.is_spelled, self.filled_count, self.value_count, self.name


@dataclass(frozen=True)
class ComparedColumns:
    """Hold the columns by which rows are alike or not, as one block."""

    values: Values

    @cached_property
    def is_text_K(self) -> np.ndarray:
        """Return which columns have categories."""
        return np.array([values_k.dtype == object for values_k in self.values.values()], dtype=bool)

    @cached_property
    def numbers_kK(self) -> np.ndarray:
        """Return the values, with a number for each category."""
        numbers = [pd.factorize(one)[0] if one.dtype == object else one for one in self.values.values()]
        return np.stack(numbers, axis=1, dtype=np.float64)

    @cached_property
    def age_names(self) -> list[str]:
        """Return the columns of ages and dates of birth."""
        return [name for name in self.values if person_words.is_age_header(name)]

    def measure_changes(self, first_P: np.ndarray, second_P: np.ndarray, but: str) -> dict[str, float]:
        """Return how much these pairs of rows differ in each column ``but`` one, relative to random pairs."""
        stranger_P = np.random.default_rng(0).permutation(second_P)
        first_PK = self.numbers_kK.take(first_P, axis=0)
        within_K, between_K = (self._sum_squares(first_PK, other_P) for other_P in (second_P, stranger_P))
        change_K = np.divide(within_K, between_K, out=np.ones(len(within_K)), where=between_K > 0)
        return {name: change for name, change in zip(self.values, change_K.tolist(), strict=True) if name != but}

    def _sum_squares(self, first_PK: np.ndarray, other_P: np.ndarray) -> np.ndarray:
        """Sum the squared differences [K] to other rows. Two categories differ by 1, and a missing number by 0."""
        squares_PK = self.numbers_kK.take(other_P, axis=0)
        squares_PK -= first_PK
        np.square(squares_PK, out=squares_PK)
        squares_PK[np.isnan(squares_PK)] = 0
        squares_PK[:, self.is_text_K] = squares_PK[:, self.is_text_K] > 0
        return squares_PK.sum(axis=0)


def find_persons(tables: Sequence[Table], columns: Mapping[str, Column], values: Values, rows_k: np.ndarray) -> Persons:
    """Return which of these columns name persons, judging by some rows that are in random order and no copies."""
    values = {name: values[name][rows_k] for name in sorted(values, key=plain_name)}
    varying = [name for name, values_k in values.items() if is_varying(values_k)]
    compared = ComparedColumns({name: values[name] for name in varying[:MOST_COLUMNS]})
    values = {name: values_k for name, values_k in values.items() if _may_name_persons(columns[name], values_k)}
    measured = _find_measurements(tables, columns, values)
    suspects = []
    for name, values_k in values.items():
        if name in measured:
            continue
        evidence = _collect_evidence(columns[name], _list_cells(tables, columns[name]), values_k, compared)
        if evidence.is_certain or evidence.is_id or evidence.has_alike_rows:
            suspects.append(evidence)

    certain = [one.name for one in suspects if one.is_certain]
    subjects = [one for one in suspects if one.value_count > 1 and not person_words.is_staff_header(one.name)]
    if not subjects:
        return Persons(tuple(certain))
    subject = max(subjects, key=lambda one: one.rank)
    # What only describes a person, such as a diagnosis, has alike rows too. But several persons share its values.
    aliases = [one.name for one in subjects if one.value_count >= 0.9 * subject.value_count and _is_alias(one, values)]
    return Persons(tuple(dict.fromkeys([subject.name, *certain, *aliases])), subject.name)


def _find_measurements(tables: Sequence[Table], columns: Mapping[str, Column], values: Values) -> set[str]:
    """Return the columns of numbers in which a look at whole blocks finds no sign of persons: too few rows share a
    value, and neither the header nor a leading 0 or + suggests one. These are most columns of a wide table."""
    measured = set()
    for names, values_Kk in stack_columns(values):
        sorted_Kk = np.sort(values_Kk)
        pair_count_K = (sorted_Kk[:, 1:] == sorted_Kk[:, :-1]).sum(1)
        for name in compress(names, (pair_count_K < MANY).tolist()):
            if person_words.may_be_personal_header(name) or is_identifier_name(name):
                continue
            cells_R = join_arrays(tables, columns[name])
            texts = cells_R.tolist() if cells_R.dtype.kind == "O" else []
            if are_plain(texts) and not PREFIXED.search("\n".join(["", *texts])):
                measured.add(name)
    return measured


def _is_alias(evidence: Evidence, values: Values) -> bool:
    """Return whether a column with a value for each person is another name, and not a measurement such as a height."""
    return evidence.is_id or values[evidence.name].dtype == object


def _may_name_persons(column: Column, values_k: np.ndarray) -> bool:
    """Return whether a column has texts, or whole numbers without a unit."""
    if column.kind == "number":
        return not column.unit and not (values_k > np.floor(values_k)).any()
    return column.kind == "category" or column.remark == IDENTIFIER


def _list_cells(tables: Sequence[Table], column: Column) -> list[str]:
    """List the first distinct cells of a column as they are written, without the missing ones."""
    cells_R = join_arrays(tables, column)
    if cells_R.dtype.kind != "O":
        cells_R = write_array(pd.unique(cells_R)[:MOST_CELLS])
    cells = list(dict.fromkeys(cells_R.tolist()))[:MOST_CELLS]
    return list(compress(cells, (~find_missing(cells)).tolist()))


def _collect_evidence(column: Column, cells: Sequence[str], values_k: np.ndarray, others: ComparedColumns) -> Evidence:
    """Return what the header, the distinct ``cells`` and the rows say of a column."""
    name = column.name
    is_text = values_k.dtype == object
    is_filled_k = values_k != "" if is_text else np.isfinite(values_k)
    group_k = pd.factorize(values_k[is_filled_k])[0]
    size_G = np.bincount(group_k)

    is_ordinary = column.kind != LEFT_OUT and person_words.is_ordinary_header(name)
    has_small_groups = len(size_G) > FEWEST_PERSONS and size_G.max() <= len(group_k) / 3
    is_id = False
    has_alike_rows = False
    if has_small_groups and not is_ordinary:
        is_id = len(size_G) >= MANY and is_identifier_name(name) and split_words(name)[-1] not in AMOUNT_WORDS
        if len(group_k) - len(size_G) >= MANY:  # pairs of rows with one value
            row_k = np.flatnonzero(is_filled_k)
            has_alike_rows = _has_rows_of_persons(name, cells, values_k[row_k], group_k, row_k, others)
    return Evidence(
        name,
        is_headed=person_words.is_headed_as_person(name, cells, is_text),
        is_spelled=person_words.is_spelled_as_person(name, cells if is_text else _keep_prefixed(cells)),
        is_id=is_id,
        has_alike_rows=has_alike_rows,
        filled_count=len(group_k),
        value_count=len(size_G),
    )


def _keep_prefixed(cells: Sequence[str]) -> Sequence[str]:
    """Return numbers if they may be phone numbers, because most begin with + or 0. Otherwise return none."""
    return cells if person_words.are_mostly(lambda cell: cell[0] in "+0" and "." not in cell, cells) else ()


def _has_rows_of_persons(
    name: str, cells: Sequence[str], values_k: np.ndarray, group_k: np.ndarray, row_k: np.ndarray,
    others: ComparedColumns,
) -> bool:  # fmt: skip
    """Return whether the rows that share a value are as alike as the visits of one person.

    ``group_k`` numbers the values, and ``row_k`` gives their places among the rows of the other columns."""
    group_count = int(group_k.max()) + 1
    is_text = values_k.dtype == object
    if group_count < MANY and not (is_text or is_identifier_name(name)):
        return False
    first_P, second_P = pair_within(group_k)
    changes = others.measure_changes(row_k[first_P], row_k[second_P], but=name)
    has_one_age = any(changes[other] < SAME for other in others.age_names if other != name)
    are_alike = sum(change < ALIKE for change in changes.values()) >= max(2, len(changes) / 3)
    if is_text or is_identifier_name(name):
        has_form = group_count >= MANY or is_identifier_name(name) or person_words.may_be_persons(cells)
        is_suspect = has_form and (are_alike or has_one_age)
    else:  # a few persons have the same height by chance, so the other columns change a little
        is_suspect = are_alike and (are_numbered(values_k) or list(changes.values()).count(0) >= 2)
    return is_suspect and (is_text or not is_amount(name, values_k, row_k, others))


def are_numbered(values_k: np.ndarray) -> bool:
    """Return whether whole numbers are large, or follow each other in equal steps, as those of a register do."""
    distinct_D = np.unique(values_k)
    steps = np.diff(distinct_D)
    return bool(np.median(distinct_D) >= 1000 or np.mean(steps == np.median(steps)) >= 0.8)


def is_amount(name: str, values_k: np.ndarray, row_k: np.ndarray, others: ComparedColumns) -> bool:
    """Return whether whole numbers count or measure something, so that rows with equal ones are no one person.

    They do if they are called so, or are mostly round or partly negative. They also do if rows with the next larger
    number are alike too: films of similar budgets are similar, and patients 17 and 18 are not. ``row_k``: the
    places of the values among the rows of the other columns."""
    words = split_words(name)
    if is_identifier_name(name):
        return words[-1] in AMOUNT_WORDS  # phone_calls, but not payment_id
    if AMOUNT_WORDS & set(words) or person_words.is_age_header(name):
        return True
    distinct_D, row_D = np.unique(values_k, return_index=True)
    if np.mean(distinct_D % 100 == 0) > 0.5 or np.mean(distinct_D < 0) > 0.1:
        return True
    first_P, second_P = pair_within(number_groups(values_k))
    within = others.measure_changes(row_k[first_P], row_k[second_P], but=name)
    nearby = others.measure_changes(row_k[row_D[:-1][:MOST_PAIRS]], row_k[row_D[1:][:MOST_PAIRS]], but=name)
    alike_names = [other for other, change in within.items() if change < ALIKE]
    smooth_count = sum(nearby[other] < ALIKE for other in alike_names)
    # Ids are spread evenly, and a column such as the day of admission may follow them. Amounts crowd at the low end.
    low, middle, high = np.quantile(distinct_D, [0.05, 0.5, 0.95])
    is_skewed = middle - low < (high - low) / 3 and np.median(np.diff(distinct_D)) > 1
    return smooth_count > (0 if is_skewed else len(alike_names) / 2)


def number_groups(cells_R: np.ndarray) -> np.ndarray:
    """Return the group [R] of each row, from 0; a row without a value is one of its own."""
    group_R = pd.factorize(pd.Series(cells_R).mask(lambda cells: cells == ""))[0]
    return np.where(group_R >= 0, group_R, group_R.max(initial=-1) + np.cumsum(group_R < 0))


def count_shared(group_R: np.ndarray, is_held_R: np.ndarray) -> int:
    """Return how many of the rows that are held out have a group with other rows."""
    return int(np.isin(group_R[is_held_R], group_R[~is_held_R]).sum())


def pair_within(group_k: np.ndarray) -> tuple[np.ndarray, np.ndarray]:
    """Return the first and the second rows of pairs that are in one group."""
    order_k = np.argsort(group_k.astype(np.min_scalar_type(len(group_k))), kind="stable")  # small types are fastest
    is_pair = np.diff(group_k[order_k]) == 0
    first, second = order_k[:-1][is_pair], order_k[1:][is_pair]
    step = len(first) // MOST_PAIRS + 1
    return first[::step], second[::step]
