"""Turn cells into numbers, categories and classes. A value depends on its own cell, the codebook and the separator of
its file, and on nothing else. What an ordinary run would conclude from a whole column is only a local warning here.

Legend: R rows, F features.
"""

from __future__ import annotations

import math
import re
from collections.abc import Sequence
from functools import cache, partial
from typing import Any

import numpy as np

from decentralized.data.core.file_search import listed
from decentralized.extras.tables.columns.description import Column, Scale
from decentralized.extras.tables.columns.encoding import Values, encode_values, place_categories
from decentralized.extras.tables.columns.misleading_values import find_codes, is_constant
from decentralized.extras.tables.files.cell_values import EITHER
from decentralized.extras.tables.files.notation import NO_NUMBER, OTHER, UNKNOWN, spell_category, split_amount
from decentralized.peers.agreement.slips import make_slip
from decentralized.peers.private.codebook import Codebook, CodedColumn, parse_number
from decentralized.peers.private.private_rows import Cell, Row, Tally
from decentralized.utils.wording import shortened

PLAIN_NUMBER = re.compile(r"-?[0-9]{1,15}(\.[0-9]{1,20})?")
THREE_ZEROS = re.compile(r"(-?[0-9]+)[.,]000")
LARGEST_SHARE = 1.5  # a range up to this holds shares, so that 15% is 0.15
PLAUSIBLE = 3  # a number is plausible if its size is within this factor of its range
FEWEST_ROWS = 10  # in fewer rows, a column is often constant by chance


def describe_column(column: CodedColumn) -> Column:
    """Return a column of the codebook as a model records it. The scale of a number follows from its range."""
    missing_words = tuple(column.missing)
    if column.kind == "category":
        return Column(column.name, "category", absent=missing_words, values=tuple(map(spell_category, column.values)))
    scale = Scale((column.low + column.high) / 2, (column.high - column.low) / 2, column.low, column.high)
    notation = column.mark, column.unit
    return Column(column.name, "number", *notation, absent=missing_words, has_gaps=True, scales=(scale,), is_cut=True)


def record_reading(codebook: Codebook) -> dict[str, Any]:
    """Return what a model keeps so that it reads new rows by the codebook."""
    columns = [describe_column(column).record() for column in codebook.columns]
    return {"kind": "table", "columns": columns, "label": codebook.label, "is_robust": True}


def encode_rows(rows: Sequence[Row], codebook: Codebook, tally: Tally) -> np.ndarray:
    """Return the features [R, F] of rows whose last cells are those of the codebook's columns."""
    values: Values = {}
    for place, column in enumerate(codebook.columns, start=-len(codebook.columns)):
        read_column = _read_numbers if column.kind == "number" else _read_categories
        values[column.name] = read_column(rows, place, column, tally)
    constant_names = [name for name, values_R in values.items() if is_constant(values_R)]
    if constant_names and len(rows) >= FEWEST_ROWS:
        advice = "the codebook should leave out a column that only names the owner"
        tally.remark(make_slip(f"your rows do not differ in {listed(constant_names, most=10)}: {advice}"))
    return encode_values(values, [describe_column(column) for column in codebook.columns])


def place_labels(cells: Sequence[Cell], classes: Sequence[str]) -> np.ndarray:
    """Return the place [R] of each label among the classes, or -1."""
    column = Column("label", "category", values=tuple(classes))
    return place_categories(column, _spell_cells(cells, classes))


def _spell_cells(cells: Sequence[Cell], listed_values: Sequence[str]) -> np.ndarray:
    """Return cells as they are compared. 1.000 is 1 unless a thousand is listed too: exports with three decimals write
    a whole column so as soon as one of its cells is missing."""
    listed_words = set(map(spell_category, listed_values))

    @cache
    def spell(cell: str) -> str:
        word = spell_category(cell)
        whole = THREE_ZEROS.fullmatch(word)
        if whole and not listed_words & {word, f"{whole[1]}000"}:
            return spell_category(whole[1])
        return word

    return np.array([spell(str(cell)) for cell in cells], dtype=object)


def _read_categories(rows: Sequence[Row], place: int, column: CodedColumn, tally: Tally) -> np.ndarray:
    """Return the categories [R] as they are compared, and count those that the codebook does not list."""
    missing_words = set(map(spell_category, column.missing))
    values_R = _spell_cells([row.cells[place] for row in rows], column.values)
    values_R[[value in missing_words for value in values_R]] = ""
    for r in np.flatnonzero(place_categories(describe_column(column), values_R) < 0).tolist():
        if values_R[r] and values_R[r] not in UNKNOWN:
            what = f"cells of {column.name} read as missing because the codebook does not list them"
            tally.count(what, _quote_cell(rows[r], place))
    return values_R


def _read_numbers(rows: Sequence[Row], place: int, column: CodedColumn, tally: Tally) -> np.ndarray:
    """Return the numbers [R] cut to their range, NaN where they are missing, and count what was changed."""
    read = cache(partial(read_number, column=column, missing_words=frozenset(map(spell_category, column.missing))))
    values = []
    for row in rows:
        value, remark = read(row.cells[place], row.separator)
        values.append(value)
        if remark:
            tally.count(f"cells of {column.name} {remark}", _quote_cell(row, place))
    values_R = np.array(values, dtype=np.float64)
    texts = (str(row.cells[place]).replace(",", ".") for row in rows)
    uncut_R = np.array([float(text) if PLAIN_NUMBER.fullmatch(text) else math.nan for text in texts])
    for code in np.unique(uncut_R[find_codes(uncut_R) & np.isfinite(values_R)]):
        advice = "if it means a missing value, empty these cells, or list it under missing in the codebook"
        tally.remark(make_slip(f"{code:.12g} in {column.name} is read as a number: {advice}"))
    return values_R


def _quote_cell(row: Row, place: int) -> str:
    return f"{shortened(str(row.cells[place]))} ({row.source})"


def read_number(cell: Cell, separator: str, column: CodedColumn, missing_words: frozenset[str]) -> tuple[float, str]:
    """Return the number of a cell, cut to its range or NaN, and what the owner should know of it ('': nothing)."""
    text = str(cell)
    if text.lower() in NO_NUMBER or (missing_words and spell_category(text) in missing_words):
        return math.nan, ""
    value, remark = (cell, "") if isinstance(cell, float) else _parse_amount(text, separator, column)
    if not math.isfinite(value):
        return math.nan, remark or "read as missing because they are not numbers"
    if not column.low <= value <= column.high:
        return min(max(value, column.low), column.high), f"cut to the range from {column.low:g} to {column.high:g}"
    return value, remark


def _parse_amount(text: str, separator: str, column: CodedColumn) -> tuple[float, str]:
    """Return the number that a text such as '<1,5 kg' gives, or NaN, and a remark."""
    if PLAIN_NUMBER.fullmatch(text) and not EITHER.fullmatch(text):  # most cells, and several times as fast
        return float(text), ""
    amount = split_amount(text)
    divisor = 1
    if amount.unit == "%" and not column.unit:
        divisor = 100 if max(column.high, -column.low) <= LARGEST_SHARE else 1
    elif amount.unit not in ("", column.unit):
        return math.nan, "read as missing because their unit is not the one in the codebook"

    mark = column.mark or ("," if separator == ";" else ".")
    size = parse_number(amount.digits, mark) / divisor
    if not EITHER.fullmatch(amount.digits):
        return amount.factor * size, ""

    # The cell is such as 1.234. The range overrules the mark if only the other reading is plausible.
    other_size = parse_number(amount.digits, OTHER[mark]) / divisor
    is_plausible, is_other_plausible = _is_plausible(size, column), _is_plausible(other_size, column)
    if is_other_plausible and not is_plausible:
        return amount.factor * other_size, ""
    is_guess = is_other_plausible and not column.mark and (separator == ";" or "," in amount.digits)
    meaning = "fractions" if mark in amount.digits else "thousands"
    return amount.factor * size, f"read as {meaning} because the codebook gives no notation" if is_guess else ""


def _is_plausible(size: float, column: CodedColumn) -> bool:
    least = max(0.0, column.low, -column.high)
    largest = max(column.high, -column.low)
    return least / PLAUSIBLE <= size <= PLAUSIBLE * largest
