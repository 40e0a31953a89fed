"""Read the cells of the columns of labels, owners and parts, and compare labels by value."""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Collection, Sequence
from itertools import pairwise

import numpy as np
import pandas as pd

from decentralized.data.core.file_search import listed
from decentralized.data.labelling.cheap_labels import are_probabilities
from decentralized.data.labelling.part_names import say_unknown_part
from decentralized.data.labelling.sample_list import PART_COLUMNS, PARTS
from decentralized.extras.annotations.annotation_columns import OF_EACH_ANNOTATOR, find_columns
from decentralized.extras.annotations.missing_labels import list_missing_labels
from decentralized.extras.tables.files.cell_values import MISSING, numbers
from decentralized.extras.tables.files.nested_cells import NestedCell, read_cell
from decentralized.extras.tables.files.notation import (
    NO_NUMBER,
    UNKNOWN,
    name_alike,
    read_categories,
    spell_category,
    write_cells,
)
from decentralized.extras.tables.roles.label_flags import read_flags
from decentralized.utils.wording import plain_name

AGREEING = 0.2  # Cohen's kappa of the columns of two annotators, at least
WHOLE = re.compile(r"([+-]?\d+)(?:[.,]0*)?")  # pandas writes 1 as 1.0 where another value of the column is missing


def read_classes(labels: Sequence[str], missing: Collection[str] = ()) -> tuple[list[str], list[str]]:
    """Return the labels as they compare, '' where there is none, and a note on words that say so: ?, NA and NaN; among
    whole numbers also None and -. The user's own ``missing`` words replace all these."""
    written_R = pd.Series(labels, dtype=object)
    if missing:
        return read_categories(written_R, set(map(spell_category, missing)), is_cased=True).tolist(), []
    classes_R = read_categories(written_R, list_missing_labels(set(labels)), is_cased=True)
    others = {label for label in classes_R.unique() if label.lower() not in NO_NUMBER}
    if others and all(map(WHOLE.fullmatch, others)):
        classes_R = classes_R.where(classes_R.isin(others), "")
    words = listed(sorted(set(written_R[classes_R == ""]) - {""}), most=5)
    note = f"the label {words} means that a sample has no label: write another word where it is a class"
    return classes_R.tolist(), [note] if words else []


def read_owners(names: Sequence[str], missing: Collection[str] = UNKNOWN) -> tuple[list[str], list[str]]:
    """Return each owner in its commonest spelling, '' where there is none, and a note on other spellings."""
    owners_R, rarer = name_alike(pd.Series(names, dtype=object), missing)
    return owners_R.tolist(), [f"owners that differ only in spelling are one: {listed(rarer, most=3)}"] * bool(rarer)


def normalize_labels(labels: Sequence[str]) -> list[str]:
    """Return the labels, '' where there is none. Where all are whole numbers, 1.0 is 1, and words such as NaN say
    that a sample has no label."""
    plain = [unicodedata.normalize("NFC", label).strip() for label in labels]
    numbers = {label: WHOLE.fullmatch(label) for label in set(plain) if label.lower() not in MISSING}
    if not numbers or not all(numbers.values()):
        return plain
    values = {label: str(int(found[1])) for label, found in numbers.items() if found}
    return [values.get(label, "") for label in plain]


def read_part_column(
    cells: pd.DataFrame, column: str | None, part: str, places: Sequence[str], notes: list[str]
) -> list[str]:
    """Return the part of each row: that of the table, or what its ``column`` says, in which an empty cell means train.
    Add to the ``notes`` the cell for which there is no such column. ``places``: where each row lies."""
    if part:
        return [part] * len(cells)
    if column is not None:
        return [PARTS[cell.lower() or "train"] for cell in cells[column]]
    for name in cells:
        if plain_name(name) in PART_COLUMNS:
            notes += say_unknown_part(name, cells[name], places)
    return [""] * len(cells)


def join_label_columns(cells: pd.DataFrame, names: Sequence[str]) -> list[str] | None:
    """Return one cell a row for several columns that hold annotators' labels or the probabilities of classes. Return
    None for other columns, such as those of multi-label targets."""
    columns = cells[list(names)].apply(write_cells)
    are_annotators = len(find_columns(columns, OF_EACH_ANNOTATOR)) == len(names)
    if not are_annotators and len(read_flags(columns, may_be_constant=True).columns) == len(names):
        return None
    values_RK = np.stack([np.minimum(*(numbers(columns[name], mark) for mark in ".,")) for name in names], 1)
    is_known_R = ~np.isnan(values_RK).all(1)
    if not are_annotators and is_known_R.any() and are_probabilities(values_RK[is_known_R]):
        scores = (dict(zip(names, values_K, strict=True)) for values_K in values_RK.tolist())
        return [NestedCell.hold(row) if is_known else "" for row, is_known in zip(scores, is_known_R, strict=True)]
    if not are_annotators and not _do_columns_agree(columns.apply(read_categories)):
        return None
    return [NestedCell.hold([[read_cell(cell)] for cell in row if cell]) for row in columns.to_numpy()]


def _do_columns_agree(columns: pd.DataFrame) -> bool:
    """Return whether each column equals the next one more often than chance, in the rows that both have."""
    for first, second in pairwise(columns):
        both = columns[(columns[first] != "") & (columns[second] != "")]
        shares = [both[name].value_counts(normalize=True) for name in (first, second)]
        chance = shares[0].mul(shares[1], fill_value=0).sum()
        if not (both[first] == both[second]).mean() > chance + AGREEING * (1 - chance):
            return False
    return True


def has_words(column: pd.Series) -> bool:
    """Return whether no cell of a column is a number."""
    return not any(np.isfinite(numbers(column, mark)).any() for mark in ".,")


def has_fractions(column: pd.Series) -> bool:
    """Return whether a column is of numbers, and some are not whole: they measure something."""
    values_R = min((numbers(column, mark) for mark in ".,"), key=lambda values: (~np.isfinite(values)).sum())
    known_R = values_R[np.isfinite(values_R)]
    return len(known_R) > len(column) / 2 and bool((known_R != known_R.round()).any())
