"""Split an ARFF file, as Weka and OpenML write them, into cells. (SciPy's reader refuses columns of texts.)

Legend: R rows.
"""

from __future__ import annotations

import re
from pathlib import Path

import numpy as np
import pandas as pd

from decentralized.utils.errors import UsageError
from decentralized.utils.stored.formats import FORMAT, Rules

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


def parse_arff(
    file: Path, text: str, rules: int = FORMAT
) -> tuple[pd.DataFrame, np.ndarray, dict[str, str], list[str]]:
    """Return the cells with the names as their first row, the line of each row, the type of each column, and notes. A
    missing value is an empty cell. Raises UsageError for what is no dense ARFF."""
    stripped = enumerate(map(str.strip, text.split("\n")), start=1)
    lines = ((number, line) for number, line in stripped if line and not line.startswith("%"))
    names, types, patterns, line_R = [], {}, {}, []
    for number, line in lines:
        if line.lower().startswith("@data"):
            line_R.append(number)
            break
        if line.lower().startswith("@relation"):
            continue
        if not (found := ATTRIBUTE.match(line)) or found[2].lower() not in TYPES:
            raise UsageError(
                f"{file}, line {number}: expected @data, or an @attribute of ARFF with numbers, categories, texts or "
                "dates: correct the line, or save the table as CSV"
            )
        names.append(_unquote(found[1]))
        types[names[-1]] = TYPES[found[2].lower()]
        if found[2].lower() == "date" and found[3]:
            patterns[len(names) - 1] = _unquote(found[3])
    if not names or not line_R:
        raise UsageError(f"{file} is not a complete ARFF file: it needs lines with @attribute, and then @data")
    rows = [names]
    has_exact_cells = Rules(rules).has_exact_cells
    notes = []
    weight_count = 0
    for number, line in lines:
        if line.startswith("{"):
            raise UsageError(f"{file}, line {number}: sparse ARFF is not read: save it as dense ARFF or as CSV")
        if has_exact_cells and "}" in line and (weight := WEIGHT.search(line)):
            line = line[: weight.start()].rstrip()
            weight_count += 1
        rows.append(_split_row(line))
        line_R.append(number)
        if len(rows[-1]) != len(names):
            raise UsageError(f"{file}, line {number} has {len(rows[-1])} values, but there are {len(names)} attributes")
    cells = pd.DataFrame(rows, dtype=object)
    for k, pattern in patterns.items():
        has_short_years = has_exact_cells and "yy" in pattern and "yyyy" not in pattern
        cells.iloc[1:, k] = _write_dates(cells.iloc[1:, k], pattern, has_short_years)
        if has_short_years:
            notes.append(f"years of two digits in {names[k]} are read as {LAST_YEAR - 99} to {LAST_YEAR}")
    if weight_count:
        notes.append(f"the weights of rows ({weight_count:,} in all) are left out, so every row counts once")
    return cells, np.array(line_R), types, notes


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
