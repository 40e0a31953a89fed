"""Find the columns that name persons, and the one that says whom each row is about.

A column names persons if its header or its cells say so (person_words.py). That its rows are alike proves nothing,
because those of a product or a machine are alike too. Rare full names under a header such as name look like products.
No list has all names, and a shared name cannot be taken back, so they count as persons until the user says otherwise.

Legend: R rows, k some of them.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import compress

import numpy as np
import pandas as pd

from decentralized.extras.tables.columns import person_words
from decentralized.extras.tables.columns.description import Column
from decentralized.extras.tables.columns.encoding import Values
from decentralized.extras.tables.columns.guesses import FEWEST_PERSONS, IDENTIFIER, is_identifier_name
from decentralized.extras.tables.columns.row_sources import join_arrays
from decentralized.extras.tables.files.cell_values import are_plain
from decentralized.extras.tables.files.notation import find_missing, write_array
from decentralized.extras.tables.files.table_files import Table
from decentralized.storage import recorded_columns
from decentralized.utils.wording import plain_name

PERSON = "names persons"  # why a column is left out
MOST_CELLS = 300  # distinct ones that are looked at
PREFIXED = re.compile(r"\n(?:\+|0\d)")  # begins a line that may be a phone number
ONE_AGE = 0.8  # share of the repeated names that keep their age


@dataclass(frozen=True)
class Persons:
    """Name the ``columns`` that name persons, and the one of them by which rows are about the same person, if any.
    ``unsure``: the columns that only look like full names."""

    columns: tuple[str, ...] = ()
    subject: str | None = None
    unsure: tuple[str, ...] = ()


@dataclass(frozen=True)
class Evidence:
    """Say what suggests that a column names persons."""

    name: str
    is_headed: bool
    is_spelled: bool
    is_id: bool
    filled_count: int
    value_count: int

    @property
    def rank(self) -> tuple[bool, bool, int, int, bool, str]:
        """Return what is largest for the column that tells persons apart best."""
        is_no_row_number = self.is_spelled or self.value_count < self.filled_count
        return self.is_headed, is_no_row_number, self.filled_count, self.value_count, self.is_spelled, self.name


def find_persons(
    tables: Sequence[Table], columns: Mapping[str, Column], values: Values, rows_k: np.ndarray,
    recorded: Sequence[str] = (), stated_features: Collection[str] = (),
) -> Persons:  # fmt: skip
    """Return which of these columns name persons, judging by some rows that are no copies.

    ``recorded``: the setting ``recorded_reading``. ``stated_features``: the columns that the user has made inputs."""
    recorded_persons = recorded_columns.recall_persons(recorded)
    suspects = []
    unsure = []
    for name in sorted(values, key=plain_name):
        if not recorded_persons.get(name, _may_name_persons(tables, columns[name], values[name])):
            continue
        cells = list_cells(tables, columns[name])
        evidence = _collect_evidence(columns[name], cells, values, rows_k, is_recorded=name in recorded_persons)
        if not evidence.is_spelled and person_words.is_name_header(name) and person_words.are_shaped_like_names(cells):
            unsure.append(name)
            if recorded_columns.recall_full_names(recorded, len(cells), default=name not in stated_features):
                evidence = replace(evidence, is_headed=True, is_spelled=True)
        if evidence.is_headed or evidence.is_spelled or evidence.is_id:
            suspects.append(evidence)

    subjects = [one for one in suspects if one.value_count > 1 and not person_words.is_staff_header(one.name)]
    subject = max(subjects, key=lambda one: one.rank).name if subjects else None
    return Persons(tuple(one.name for one in suspects), subject, tuple(unsure))


def _may_name_persons(tables: Sequence[Table], column: Column, values_R: np.ndarray) -> bool:
    """Return whether a column has texts, or whole numbers whose header or whose leading 0 or + suggests persons."""
    if column.kind != "number":
        return column.kind == "category" or column.remark == IDENTIFIER
    if column.unit or (values_R > np.floor(values_R)).any():
        return False
    if person_words.may_be_personal_header(column.name):
        return True
    cells_R = join_arrays(tables, column)
    texts = cells_R[:MOST_CELLS].tolist() if cells_R.dtype.kind == "O" else []
    return not are_plain(texts) or PREFIXED.search("\n".join(["", *texts])) is not None


def list_cells(tables: Sequence[Table], column: Column) -> list[str]:
    """List the first distinct cells of a column as they are written, without the missing ones."""
    cells_R = join_arrays(tables, column)
    if cells_R.dtype.kind != "O":
        cells_R = write_array(pd.unique(cells_R)[:MOST_CELLS])
    cells = list(dict.fromkeys(cells_R.tolist()))[:MOST_CELLS]
    return list(compress(cells, (~find_missing(cells)).tolist()))


def _collect_evidence(
    column: Column, cells: Sequence[str], values: Values, rows_k: np.ndarray, is_recorded: bool
) -> Evidence:
    """Return what the header and the distinct ``cells`` say of a column."""
    name = column.name
    values_k = values[name][rows_k]
    is_text = values_k.dtype == object
    filled_k = values_k[values_k != "" if is_text else np.isfinite(values_k)]
    value_count = len(pd.unique(filled_k))

    is_spelled = person_words.is_spelled_as_person(name, cells if is_text else _keep_prefixed(cells))
    is_headed = person_words.is_headed_as_person(name, cells, is_text)
    if is_text and person_words.is_name_header(name):  # which products have too
        is_spelled = is_spelled or (person_words.are_shaped_like_names(cells) and _has_one_age(name, values, rows_k))
        is_headed = is_spelled or column.remark == IDENTIFIER
    # An identifier is no input anyway, so it costs nothing to keep the rows of an order or a sample together.
    is_id = person_words.is_id_header(name) or (column.remark == IDENTIFIER and is_identifier_name(name))
    is_id = is_id and value_count > FEWEST_PERSONS
    is_headed = is_headed or (is_recorded and not is_spelled and not is_id)
    return Evidence(name, is_headed, is_spelled, is_id, len(filled_k), value_count)


def _keep_prefixed(cells: Sequence[str]) -> Sequence[str]:
    """Return numbers if they may be phone numbers, because most begin with + or 0. Otherwise return none."""
    return cells if person_words.are_mostly(lambda cell: cell[0] in "+0" and "." not in cell, cells) else ()


def _has_one_age(name: str, values: Values, rows_k: np.ndarray) -> bool:
    """Return whether a column of ages or of dates of birth stays the same in the rows that share a value."""
    for age_name in filter(person_words.is_age_header, values):
        ages = pd.Series(values[age_name][rows_k]).groupby(values[name][rows_k])
        if (ages.nunique()[ages.count() > 1] == 1).mean() >= ONE_AGE:
            return True
    return False


def number_groups(cells_R: np.ndarray) -> np.ndarray:
    """Return the group [R] of each row, from 0; a row without a value is one of its own."""
    group_R = pd.factorize(pd.Series(cells_R).mask(lambda cells: cells == ""))[0]
    return np.where(group_R >= 0, group_R, group_R.max(initial=-1) + np.cumsum(group_R < 0))


def count_shared(group_R: np.ndarray, is_held_R: np.ndarray) -> int:
    """Return how many of the rows that are held out have a group with other rows."""
    return int(np.isin(group_R[is_held_R], group_R[~is_held_R]).sum())
