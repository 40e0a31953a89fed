"""Find what a model must not learn from: codes such as -999 for a missing number, and columns that name the owner.

A code must lie far from the other values, or be clearly apart as the only negative one. Zero is never a code, and class
labels and plain NumPy arrays are not searched. Rows whose regression target is a code are left out.

Legend: R rows, D distinct values.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

import numpy as np
import pandas as pd

from decentralized.extras.tables.columns.cell_counts import FEW
from decentralized.extras.tables.columns.description import Column
from decentralized.extras.tables.columns.encoding import read_values
from decentralized.extras.tables.columns.row_sources import join_cells
from decentralized.extras.tables.files.notation import write_cells
from decentralized.extras.tables.files.table_files import Table

# Only customary codes count: other far values, such as 0 or a cap of 5000, are often real.
NINES = [10**digits - gap for digits in range(2, 11) for gap in (1, 2, 3, 0.1, 0.01)]
SIZES = [*NINES, 77, 88, 777, 888, 7777, 8888, 999.25, 32767, 65535]
CODES = np.array([*SIZES, *np.negative(SIZES), -1, -9, -100, -200, -1000, -32768], np.float32)
CODE_SET = frozenset(CODES.tolist())
REPEATED = 3  # rows
VERY_FAR = 5  # spans of the other values
FILLED = 0.9  # of an owner's rows; with more gaps, one value is a tick that tells its rows apart


def find_codes(values_R: np.ndarray) -> np.ndarray:
    """Return which values [R] are customary codes that lie far from the other values, or are the only negative ones."""
    rounded_R = values_R.astype(np.float32)  # as some files store -99.9
    if not _may_have_codes(rounded_R):
        return np.zeros(len(values_R), dtype=bool)
    is_customary_R = np.isin(rounded_R, CODES)
    others_D = np.unique(values_R[np.isfinite(values_R) & ~is_customary_R])
    if len(others_D) < 2:
        return np.zeros_like(is_customary_R)
    low, high = others_D[0], others_D[-1]
    codes = []
    for code, count in zip(*np.unique(rounded_R[is_customary_R], return_counts=True), strict=True):
        gap = low - code if code < 0 else code - high
        spans = 1 if count >= REPEATED and len(others_D) > FEW else VERY_FAR
        is_far = gap > max(spans * (high - low), abs(code) / 5)
        has_other_sign = code < 0 <= low and gap > 2 and code % 100 != 0  # -1 beside 0, or a loss of 100, may be real
        if is_far or (has_other_sign and (count >= REPEATED or code <= -99)):
            codes.append(code)
    return np.isin(rounded_R, codes)


def _may_have_codes(rounded_R: np.ndarray) -> bool:
    """Return whether the least value is a negative code, or the largest one a code that no other value is close to."""
    sorted_R = np.sort(rounded_R[np.isfinite(rounded_R)])
    if not len(sorted_R):
        return False
    least, largest = float(sorted_R[0]), float(sorted_R[-1])
    if least < 0 and least in CODE_SET:
        return True
    return largest in CODE_SET and CODE_SET.issuperset(sorted_R[sorted_R > 0.9 * largest].tolist())


def add_missing_codes(column: Column, tables: Sequence[Table]) -> Column:
    """Return a numeric column with its codes as its missing words, unless these words are given."""
    if column.kind not in ("number", "value") or column.absent is not None:
        return column
    values_R = np.concatenate([read_values(table, [column])[0][column.name] for table in tables])
    is_code_R = find_codes(values_R)
    if not is_code_R.any():
        return column
    words = {word.removesuffix(".0") for word in write_cells(join_cells(tables, column)[is_code_R])}
    words |= {f"{code:.12g}" for code in np.unique(values_R[is_code_R]).round(2)}  # as other files may spell them
    return replace(column, absent=tuple(sorted(words)))


def is_constant(values_R: np.ndarray) -> bool:
    """Return whether the rows of one owner have no value, or the same value but for a few gaps."""
    known = values_R[values_R != ""] if values_R.dtype == object else values_R[np.isfinite(values_R)]
    return not len(known) or (len(pd.unique(known)) == 1 and len(known) >= FILLED * len(values_R))
