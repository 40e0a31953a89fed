"""Numbers of each table as people write them, made plain: 1 000,25 becomes 1000.25, and 20.1 % becomes 20.1.

Each file has its own decimal mark. Where it leaves open whether 1.234 is a fraction or thousands, the other files say
it, or the user.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import replace

import numpy as np
import pandas as pd

from decentralized.data.tables.cell_values import MARKS, MISSING, decimal_mark, numbers, read_plain_numbers
from decentralized.data.tables.table_files import SAMPLE
from decentralized.data.tables.time_columns import Timed

WITH_UNIT = re.compile(r"([€$£¥]?)\s*([+\-\u2212]?\d[\d.,' \u00a0\u202f’]*)\s*([^\d\s.,;:/\-][^\d]{0,9})?")


def write_numbers_plainly(found: Sequence[Timed], asked: str | None) -> tuple[list[Timed], str]:
    """Return the tables with plain numbers, and the decimal mark of the first one. A table in doubt stays as it is,
    unless ``asked`` or the size of the numbers in the other tables says its mark."""
    found = [remove_units(one) for one in found]
    marks = [decimal_mark((cells for _, cells in one.table.cells.items()), one.table.separator) for one in found]
    sizes = [measure_size(one, mark) for one, (mark, doubt) in zip(found, marks, strict=True) if not doubt]
    known = [size for size in sizes if np.isfinite(size)]
    decided = []
    for one, (mark, doubt) in zip(found, marks, strict=True):
        own: str | None = mark
        if doubt and known and not asked:
            off = {one_mark: abs(measure_size(one, one_mark) - np.median(known)) for one_mark in ".,"}
            own = min(off, key=lambda one_mark: off[one_mark])
        elif doubt:
            own = MARKS[asked] if asked else None
        decided.append(own)
    plain = [one if mark is None else rewrite(one, mark) for one, mark in zip(found, decided, strict=True)]
    return plain, decided[0] or "."


def measure_size(one: Timed, mark: str) -> float:
    """Return the logarithm of the middle size of the numbers in a table; NaN where there are none."""
    values = np.concatenate([numbers(cells.iloc[:SAMPLE], mark)[0] for _, cells in one.table.cells.items()])
    sizes = np.abs(values[np.isfinite(values) & (values != 0)])
    return float(np.log(np.median(sizes))) if len(sizes) else np.nan


def rewrite(one: Timed, mark: str) -> Timed:
    """Return the table with plain numbers. (As if separated by commas: then no mark is in doubt.)"""
    notes = (*one.table.notes, *["decimal commas"] * (mark == ","))
    cells = rewrite_cells(one.table.cells, mark)
    return replace(one, table=replace(one.table, cells=cells, separator=",", notes=notes))


def remove_units(one: Timed) -> Timed:
    """Return the table without the unit that all numbers of a column have."""
    cells, units = remove_units_of_cells(one.table.cells)
    return replace(one, table=replace(one.table, cells=cells), units={**units, **one.units})


def rewrite_cells(cells: pd.DataFrame, mark: str) -> pd.DataFrame:
    """Return the cells with numbers as Python writes them."""
    columns = {}
    for name, column in cells.items():
        plain_R = read_plain_numbers(column) if mark == "." else None
        if plain_R is not None:
            pairs = zip(column.tolist(), plain_R.tolist(), strict=True)
            columns[name] = np.array([text if text.isdecimal() else repr(value) for text, value in pairs], dtype=object)
            continue
        codes, texts = pd.factorize(column)
        values = numbers(pd.Series(texts, dtype=object), mark)[0].tolist()
        is_written = [np.isfinite(value) and not text.isdecimal() for value, text in zip(values, texts, strict=True)]
        plain = [repr(value) if new else text for value, text, new in zip(values, texts, is_written, strict=True)]
        columns[name] = np.array(plain, dtype=object)[codes] if len(texts) else column
    return pd.DataFrame(columns, index=cells.index, dtype=object)


def remove_units_of_cells(cells: pd.DataFrame) -> tuple[pd.DataFrame, dict[str, str]]:
    """Return the cells without the unit that all numbers of a column have, and these units."""
    cells, units = cells.copy(), {}
    for name, column in cells.items():
        if read_plain_numbers(column) is not None:
            continue
        texts = [text for text in pd.unique(column) if text.lower() not in MISSING]
        if not texts or not WITH_UNIT.fullmatch(texts[0]):
            continue
        parts = {text: WITH_UNIT.fullmatch(text) for text in texts}
        found = {(part[1], (part[3] or "").strip()) for part in parts.values() if part}
        if all(parts.values()) and len(found) == 1 and found != {("", "")}:
            cells[name] = column.map({text: part[2].strip() for text, part in parts.items() if part}).fillna("")
            [(before, after)] = found
            units[str(name)] = before or after
    return cells, units


def choose_mark(cells: pd.DataFrame, separator: str) -> str:
    """Return the decimal mark of a table. Where it is in doubt, 3.570 is thousands beside whole numbers such as 474,
    and a fraction where all numbers of the column have three digits behind the mark."""
    mark, doubt = decimal_mark((column for _, column in cells.items()), separator)
    if not doubt:
        return mark
    own = "," if "," in doubt else "."
    beside = [column for _, column in cells.items() if (column == doubt).any()]
    is_thousands = any(column.str.fullmatch(r"[+-]?\d{1,3}").any() for column in beside)
    return {",": ".", ".": ","}[own] if is_thousands else own
