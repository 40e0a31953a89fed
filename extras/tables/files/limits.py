"""Refuse a table with too many columns, or with a cell that is too long or too deeply nested.

The limits lie far above real tables. Each is checked before the step whose time or memory it bounds.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping
from itertools import accumulate
from pathlib import Path
from typing import Any

import numpy as np

from decentralized.extras.tables.files.nested_cells import PRINTED
from decentralized.utils.errors import UsageError

MOST_COLUMNS = 250_000  # a table of genes has 60,000, and the pixels of a photograph 150,000
LONGEST_CELL = 100_000_000  # characters
MOST_LEVELS = 100  # of lists and objects inside each other; Python's own recursion ends at a few hundred
SEPARATORS = "\t;,|"
QUOTED_CELL = re.compile(rb'"(?<![^\t;,| \r\n]")[^"]*+(?:""[^"]*+)*+"')
NO_BRACKET = re.compile(r""""(?:[^"\\]++|\\.)*+"|'(?:[^'\\]++|\\.)*+'|[^\[\]{}"']++|["']""", re.DOTALL)
TOO_LONG = f"is longer than the limit of {LONGEST_CELL:,} characters: shorten it, or split it into several rows"
TOO_DEEP = f"has lists or objects that are nested deeper than the limit of {MOST_LEVELS} levels: flatten or remove it"


def check_column_count(file: Path, count: int) -> None:
    """Refuse a table of so many columns."""
    if count > MOST_COLUMNS:
        raise UsageError(
            f"{file} has {count:,} columns, more than the limit of {MOST_COLUMNS:,}: keep fewer, or pass the numbers "
            "to dl.train as an array"
        )


def check_lines(file: Path, data: bytes) -> None:
    """Refuse the bytes of a file if a line is too long. Decoding them would double the memory."""
    start = 0
    while len(data) - start > LONGEST_CELL:
        end = max(data.rfind(line_end, start, start + LONGEST_CELL + 1) for line_end in (b"\n", b"\r"))
        if end < 0:
            raise UsageError(f"{_name_line(file, data, start)} {TOO_LONG}")
        start = end + 1


def check_separated(file: Path, data: bytes) -> None:
    """Refuse the bytes of a CSV file if its first line is too wide, or if a line or a quoted cell is too long."""
    first_break = re.search(rb"[\r\n]", data)
    end = first_break.start() if first_break else len(data)
    check_column_count(file, 1 + max(data.count(separator.encode(), 0, end) for separator in SEPARATORS))
    check_lines(file, data)
    if len(data) > LONGEST_CELL:
        for cell in QUOTED_CELL.finditer(data):  # it may span many lines
            if cell.end() - cell.start() > LONGEST_CELL:
                raise UsageError(f"{_name_line(file, data, cell.start())}: a cell {TOO_LONG}")


def _name_line(file: Path, data: bytes, place: int) -> str:
    line = data.count(b"\n", 0, place) + 1
    return f"{file}, line {line}"


def check_cells(values: Iterable[Any], name_place: Callable[[int], str]) -> None:
    """Refuse a value that is too long or too deeply nested. ``name_place`` says where the k-th one lies."""
    for k, value in enumerate(values):
        if isinstance(value, str) and len(value) > LONGEST_CELL:
            raise UsageError(f"{name_place(k)}: a cell {TOO_LONG}")
        if _is_deeper(value, MOST_LEVELS):
            raise UsageError(f"{name_place(k)}: a cell {TOO_DEEP}")


def _is_deeper(value: Any, levels: int) -> bool:
    """Return whether a value holds or spells more than so many levels of lists and objects."""
    if isinstance(value, str):
        return len(value) > 2 * levels and _spells_deeper(value, levels)
    if isinstance(value, int | float):
        return False
    if isinstance(value, Mapping):
        value = list(value.values())
    if not isinstance(value, list | tuple) and not (isinstance(value, np.ndarray) and value.dtype == object):
        return False
    if levels == 0:
        return True
    is_vector = set(map(type, value)) <= {int, float}
    return not is_vector and any(_is_deeper(item, levels - 1) for item in value)


def _spells_deeper(text: str, levels: int) -> bool:
    if not PRINTED.fullmatch(text) or text.count("[") + text.count("{") <= levels:
        return False
    steps = (1 if bracket in "[{" else -1 for bracket in NO_BRACKET.sub("", text))
    return any(depth > levels for depth in accumulate(steps))
