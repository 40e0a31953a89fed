"""A digest of each row of a table, by which its test and validation sets are drawn.

The digest must stay when other rows change, and when the same table is saved in another format or read with other
flags. So it is made of values instead of their spelling, and the order of the columns does not count. Columns that the
user leaves out are included. Labels, owners and identifiers are not: they get corrected and renumbered. Neither are
constant columns, which tell no rows apart.

Legend: R rows, D distinct cells, K columns of a block.
"""

from __future__ import annotations

import zlib
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import compress

import numpy as np
import pandas as pd
import torch

from decentralized.data.core.digests import digest_contents, mix_digests, separate_equal
from decentralized.extras.tables.columns import guesses
from decentralized.extras.tables.columns.cell_counts import summarize_column
from decentralized.extras.tables.columns.column_blocks import is_varying, stack_columns
from decentralized.extras.tables.columns.description import FEATURES, LABELS, LEFT_OUT, Choice, Column
from decentralized.extras.tables.columns.encoding import Values, read_values, spell_absent
from decentralized.extras.tables.columns.row_sources import join_cells
from decentralized.extras.tables.files.notation import read_categories
from decentralized.extras.tables.files.table_files import Table
from decentralized.utils.errors import UsageError
from decentralized.utils.random import hash64
from decentralized.utils.wording import plain_name

NAMING = (guesses.IDENTIFIER, guesses.ROW_NUMBER)


@dataclass(frozen=True)
class RowContent:
    """Hold the columns that have no role, as they would be read if the user had left none out, and their values [R]."""

    columns: dict[str, Column]
    values: Values

    @cached_property
    def varying(self) -> Values:
        """Return the values of the columns that are not constant."""
        return {name: values_R for name, values_R in self.values.items() if is_varying(values_R)}

    @cached_property
    def describing(self) -> Values:
        """Return the values of the varying columns that do more than name or count the rows."""
        naming = {name for name, column in self.columns.items() if column.remark in NAMING}
        for names, values_KR in stack_columns(self.varying):
            naming.update(compress(names, find_counters(values_KR)))
        return {name: values_R for name, values_R in self.varying.items() if name not in naming}


def read_content(tables: Sequence[Table], columns: Sequence[Column], values: Values) -> RowContent:
    """Return what the rows of the tables hold. ``values``: of columns that are read already."""
    guessed = {}
    all_values = {}
    for column in columns:
        if column.kind not in (*FEATURES, LEFT_OUT):
            continue
        name = column.name
        guessed[name] = guess_again(tables, column) if column.kind == LEFT_OUT else column
        all_values[name] = values[name] if name in values else read_column_values(tables, guessed[name])
    return RowContent(guessed, all_values)


def digest_rows(
    tables: Sequence[Table], columns: Sequence[Column], content: RowContent
) -> tuple[np.ndarray, np.ndarray]:
    """Return a different digest for each row of the tables, and one that equal rows share: int64 [R] each."""
    count = sum(len(table.cells) for table in tables)
    naming = {name: values_R for name, values_R in content.varying.items() if name not in content.describing}
    content_R = sum_digests(content.describing, count)
    identity_R = sum_digests(naming, count)
    label_R = np.zeros(count, np.int64)
    for column in columns:
        if column.kind in LABELS:
            label_R += sum_digests({"": read_as_categories(tables, column)}, count)

    # Rows may be equal by chance. If these shared a digest, the test set would hold only unseen combinations.
    digest_R = content_R
    for further_R in (identity_R, label_R):
        is_equal_R = pd.Series(digest_R).duplicated(keep=False).to_numpy()
        digest_R = np.where(is_equal_R, mix_digests(digest_R, further_R), digest_R)
    return separate_equal(digest_R), content_R


def digest_groups(name_R: np.ndarray, digest_R: np.ndarray) -> np.ndarray:
    """Return the digest of each row's group, by its name. A row without a group keeps its own digest."""
    return np.where(name_R == "", digest_R, digest_texts(name_R))


def guess_again(tables: Sequence[Table], column: Column) -> Column:
    """Return a column that is left out as it would be read if the user had said nothing about it."""
    if column.remark in NAMING:
        return column
    first, *others = (summarize_column(table, column.name) for table in tables)
    try:
        return guesses.describe_columns({column.name: sum(others, first)}, {column.name: Choice()})[0][0]
    except UsageError:  # its dates can be read in two ways
        return column


def read_column_values(tables: Sequence[Table], column: Column) -> np.ndarray:
    """Return the values of a column in all tables; the cells of a column that is no feature count as categories."""
    if column.kind not in FEATURES:
        return read_as_categories(tables, column)
    return np.concatenate([read_values(table, [column])[0][column.name] for table in tables])


def read_as_categories(tables: Sequence[Table], column: Column) -> np.ndarray:
    """Return the cells of a column in all tables as they are compared; '' where they are missing."""
    return np.asarray(read_categories(join_cells(tables, column), spell_absent(column)).to_numpy(), object)


def find_counters(values_KR: np.ndarray) -> np.ndarray:
    """Return which columns [K] count the rows, even after some rows were deleted, repeated or moved.

    Most of their numbers differ, and most follow another one by 1. A few empty cells or outliers must not change the
    answer, because that would change the digest of every row.
    """
    steps_KR = np.diff(np.sort(values_KR))  # NaN beside a missing value
    distinct_K = (steps_KR > 0).sum(1) + 1
    return (distinct_K > 0.7 * values_KR.shape[1]) & ((steps_KR == 1).sum(1) > 0.6 * distinct_K)


def sum_digests(values: Values, row_count: int) -> np.ndarray:
    """Return for each row the sum of a digest of each value and the name of its column: int64 [R]. A missing value has
    the digest 0."""
    sum_R = np.zeros(row_count, np.int64)
    for names, values_KR in stack_columns(values):
        sum_R += np.where(np.isnan(values_KR), 0, _add_names(names, digest_numbers(values_KR))).sum(0)
    for name, values_R in values.items():
        if values_R.dtype == object:
            codes_R, texts_D = pd.factorize(values_R)
            numbers_D = np.asarray(pd.to_numeric(texts_D, errors="coerce"), np.float64)  # as with --category_columns
            digest_D = np.where(np.isnan(numbers_D), digest_texts(texts_D), digest_numbers(numbers_D))
            sum_R += np.where(texts_D == "", 0, _add_names([name], digest_D[None])[0])[codes_R]
    return sum_R


def _add_names(names: Sequence[str], digest_KR: np.ndarray) -> np.ndarray:
    """Return digests [K, R] that also depend on the name of their column."""
    name_K1 = torch.tensor([[zlib.crc32(plain_name(name).encode())] for name in names])
    return hash64(name_K1, torch.from_numpy(digest_KR)).numpy()


def digest_numbers(numbers_R: np.ndarray) -> np.ndarray:
    """Return the bits of numbers. Fractions are rounded to float32, because programs save different last digits."""
    with np.errstate(over="ignore", invalid="ignore"):
        rounded_R = np.where(numbers_R == np.floor(numbers_R), numbers_R, numbers_R.astype(np.float32))
    return (rounded_R.astype(np.float64) + 0.0).view(np.int64)  # adding 0 turns -0 into 0


def digest_texts(texts: Iterable[str]) -> np.ndarray:
    """Return a digest of each text: int64."""
    return digest_contents(text.encode(errors="replace") for text in texts)
