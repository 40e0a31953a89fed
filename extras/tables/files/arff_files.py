"""Split an ARFF file, as Weka and OpenML write them, into cells. (SciPy's reader refuses columns of texts.)

Legend: R rows.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import numpy as np
import pandas as pd

from decentralized.extras.tables.files.cell_style import USUAL_STYLE, CellStyle
from decentralized.extras.tables.files.limits import check_column_count
from decentralized.utils.errors import UsageError
from decentralized.utils.process.notes import Note, NoteKind

QUOTED = r"""'(?:[^'\\]|\\.)*+'|"(?:[^"\\]|\\.)*+\""""
ATTRIBUTE = re.compile(rf"@attribute\s+({QUOTED}|[^\s{{]+)\s*(\{{|\w+)\s*({QUOTED}|[^\s%]*)", re.IGNORECASE)
CELL = re.compile(rf" *+({QUOTED}|[^,\t%]*+) *+(,\s*|\t[\s,]*|%.*|$)")
WEIGHT = re.compile(r"(?<=[,\s])\{\s*[\d.eE+-]+\s*\}\s*(?:%[^'\"]*)?$")  # of a row, after its last value
# Java puts a year of two digits at most 20 years ahead. The year is fixed here, so that no date depends on the clock.
LAST_YEAR = 2040
TYPES = {"numeric": "number", "real": "number", "integer": "number", "{": "category", "string": "text", "date": "text"}
ESCAPES = {"n": "\n", "r": "\n", "t": "\t"}
JAVA_DATES = {"yyyy": "%Y", "yy": "%y", "MMMM": "%B", "MMM": "%b", "MM": "%m", "M": "%m", "dd": "%d", "d": "%d",
              "HH": "%H", "H": "%H", "mm": "%M", "ss": "%S", "'": ""}  # fmt: skip


@dataclass(frozen=True)
class Attributes:
    """Hold what the header of an ARFF file declares. ``date_patterns`` go by the place of a column, and ``data_line``
    is the number of the line with @data."""

    names: list[str]
    types: dict[str, str]
    date_patterns: dict[int, str]
    data_line: int


def parse_arff(
    file: Path, text: str, style: CellStyle = USUAL_STYLE
) -> tuple[pd.DataFrame, np.ndarray, dict[str, str], list[str]]:
    """Split the text of an ARFF file into cells. Raise UsageError if it is not dense ARFF.

    Return the cells, the line of each row, the type of each column, and notes. The first row of cells holds the names,
    and a missing value is an empty cell."""
    has_exact_cells = not style.is_inexact
    lines = _iterate_lines(text)
    attributes = _read_attributes(file, lines)
    check_column_count(file, len(attributes.names))
    rows, line_numbers, weight_count = _read_rows(file, lines, len(attributes.names), drops_weights=has_exact_cells)
    cells = pd.DataFrame([attributes.names, *rows], dtype=object)

    notes = []
    for k, pattern in attributes.date_patterns.items():
        has_short_years = has_exact_cells and "yy" in pattern and "yyyy" not in pattern
        cells.iloc[1:, k] = _write_dates(cells.iloc[1:, k], pattern, has_short_years)
        if has_short_years:
            notes.append(f"years of two digits in {attributes.names[k]} are read as {LAST_YEAR - 99} to {LAST_YEAR}")
    if weight_count:
        note = f"the weights of rows ({weight_count:,} in all) are left out, so every row counts once"
        notes.append(Note(note, NoteKind.NOT_READ))
    return cells, np.array([attributes.data_line, *line_numbers]), attributes.types, notes


def _iterate_lines(text: str) -> Iterator[tuple[int, str]]:
    """Yield the number and the text of each line that is neither empty nor a comment."""
    for number, line in enumerate(map(str.strip, text.split("\n")), start=1):
        if line and not line.startswith("%"):
            yield number, line


def _read_attributes(file: Path, lines: Iterator[tuple[int, str]]) -> Attributes:
    """Consume the lines up to @data, and return the columns that they declare."""
    names: list[str] = []
    types = {}
    date_patterns = {}
    data_line = None
    for number, line in lines:
        if line.lower().startswith("@data"):
            data_line = number
            break
        if line.lower().startswith("@relation"):
            continue
        match = ATTRIBUTE.match(line)
        if not match or match[2].lower() not in TYPES:
            raise UsageError(
                f"{file}, line {number}: expected @data, or an @attribute of ARFF with numbers, categories, texts or "
                "dates: correct the line, or save the table as CSV"
            )
        quoted_name, arff_type, date_pattern = match.groups()
        if arff_type.lower() == "date" and date_pattern:
            date_patterns[len(names)] = _unquote(date_pattern)
        name = _unquote(quoted_name)
        names.append(name)
        types[name] = TYPES[arff_type.lower()]
    if not names or data_line is None:
        raise UsageError(f"{file} is not a complete ARFF file: it needs lines with @attribute, and then @data")
    return Attributes(names, types, date_patterns, data_line)


def _read_rows(
    file: Path, lines: Iterator[tuple[int, str]], width: int, drops_weights: bool
) -> tuple[list[list[str]], list[int], int]:
    """Split the lines after @data into cells. Return the rows, their line numbers, and how many had a weight."""
    rows = []
    line_numbers = []
    weight_count = 0
    for number, line in lines:
        if line.startswith("{"):
            raise UsageError(f"{file}, line {number}: sparse ARFF is not read: save it as dense ARFF or as CSV")
        if drops_weights and "}" in line and (weight := WEIGHT.search(line)):
            line = line[: weight.start()].rstrip()
            weight_count += 1
        row = _split_row(line)
        if len(row) != width:
            raise UsageError(f"{file}, line {number} has {len(row)} values, but there are {width} attributes")
        rows.append(row)
        line_numbers.append(number)
    return rows, line_numbers, weight_count


def _split_row(line: str) -> list[str]:
    if not re.search("['\"%\t]", line):
        return ["" if cell == "?" else cell for cell in map(str.strip, line.removesuffix(",").split(","))]
    cells, start = [], 0
    while start < len(line) and (found := CELL.match(line, start)):
        cell, start = found[1].strip(), found.end()
        cells.append("" if cell == "?" else _unquote(cell))
    return cells


def _unquote(word: str) -> str:
    if len(word) < 2 or word[0] not in "'\"" or word[-1] != word[0]:
        return word
    return re.sub(r"\\(.)", lambda found: ESCAPES.get(found[1], found[1]), word[1:-1]).strip()


def _write_dates(column: pd.Series, pattern: str, has_short_years: bool) -> pd.Series:
    """Return dates with a pattern of Java as ISO 8601 has them; those that do not fit it stay as they are."""
    own = re.sub("|".join(JAVA_DATES), lambda found: JAVA_DATES[found[0]], pattern)
    try:
        dates = pd.to_datetime(column, format=own, errors="coerce")
    except (ValueError, re.error):  # a pattern with other letters
        return column
    if has_short_years:
        dates = dates.mask(dates.dt.year > LAST_YEAR, dates - pd.DateOffset(years=100))
    return dates.dt.strftime("%Y-%m-%dT%H:%M:%S").str.removesuffix("T00:00:00").where(dates.notna(), column)
