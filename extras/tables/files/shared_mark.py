"""Read a table with one decimal mark for all its columns, as a model with ``shares_mark`` was trained."""

from __future__ import annotations

import re
from dataclasses import replace

import numpy as np
import pandas as pd

from decentralized.extras.tables.files.cell_values import MISSING, decimal_mark, numbers, read_plain_numbers
from decentralized.extras.tables.files.table_files import Table

WITH_UNIT = re.compile(r"([€$£¥]?)\s*([+\-\u2212]?\d[\d.,' \u00a0\u202f’]*)\s*([^\d\s.,;:/\-][^\d]{0,9})?")


def write_plainly(table: Table) -> Table:
    """Return a table with plain numbers: 1 000,25 becomes 1000.25, and 20.1 % becomes 20.1."""
    cells = remove_units(table.cells)
    return replace(table, cells=rewrite_cells(cells, choose_mark(cells, table.separator)), separator=",")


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
        values = numbers(pd.Series(texts, dtype=object), mark).tolist()
        is_written = [np.isfinite(value) and not text.isdecimal() for value, text in zip(values, texts, strict=True)]
        plain = [repr(value) if new else text for value, text, new in zip(values, texts, is_written, strict=True)]
        columns[name] = np.array(plain, dtype=object)[codes] if len(texts) else column
    return pd.DataFrame(columns, index=cells.index, dtype=object)


def remove_units(cells: pd.DataFrame) -> pd.DataFrame:
    """Return the cells without the unit that all numbers of a column have."""
    cells = cells.copy()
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
    return cells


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
