"""Split the text of a CSV file into cells: find its separator, and what its quotation marks mean.

Legend: R rows, K columns.
"""

from __future__ import annotations

import csv
import io
import re
from collections import Counter
from collections.abc import Callable, Iterator
from functools import partial
from itertools import islice
from pathlib import Path

import numpy as np
import pandas as pd

from decentralized.extras.tables.files.limits import SEPARATORS, check_column_count
from decentralized.utils.errors import UsageError

SAMPLE = 200  # rows by which separators and headers are found
FEW_COLUMNS = 100
MOST_SHARED = 10_000  # different cells that are remembered, so that later ones can share their memory
SAMPLE_LETTERS = 2**22  # after which three lines suffice
PLAIN_QUOTE = "\ue000"  # stands for a quotation mark that is a letter while a table is parsed
WRAPPED = re.compile(r'^"((?:[^"\n]|"")*+)"$', re.MULTILINE)  # a line that is one cell in quotes
QUOTED_CELL = re.compile(r'(?<![^\t;,|\n])"[^"]*+(?:""[^"]*+)*+"(?![^\t;,|\n])')
RECORD = re.compile(rf'(?:[^"\n]++|{QUOTED_CELL.pattern}|")*+\n?')  # a line, or several where a quoted cell spans them
NUMBER = re.compile(r"[+-]?[.,]?\d[\d.,]*(?:[eE][+-]?\d+)?")


def find_separator(text: str, is_csv: bool = False) -> str:
    """Return the separator by which most of the first lines have the same number of cells, of two or more; blanks where
    no other does. ``is_csv``: the name of the file says so, and blanks are likelier to stand in cells."""
    lines = _take_lines(text)
    shares = dict.fromkeys(SEPARATORS + " ", 0.0)
    for separator in filter("".join(lines).__contains__, shares):
        widths = Counter(map(len, csv.reader(lines, delimiter=separator, skipinitialspace=True)))
        shares[separator] = max((count for width, count in widths.items() if width > 1), default=0)
    shares[" "] /= 2
    if is_csv and shares[" "] and not _has_blanks_between_columns(lines):
        shares[" "] = 0
    return max(shares, key=lambda separator: shares[separator]) if any(shares.values()) else ","


def _take_lines(text: str) -> list[str]:
    """Return the first lines that are not empty, without the documents in their cells: the commas and semicolons of
    one document would outvote the rows."""
    lines: list[str] = []
    for record in islice(RECORD.finditer(text), 2 * SAMPLE):
        shortened = QUOTED_CELL.sub(_drop_document, record[0]) if '"' in record[0] else record[0]
        lines += filter(str.strip, _iterate_lines(shortened))
        if len(lines) >= SAMPLE or (len(lines) >= 3 and record.end() > SAMPLE_LETTERS):
            break
    return lines[:SAMPLE]


def _drop_document(cell: re.Match[str]) -> str:
    return '"text"' if "\n" in cell[0] else cell[0]


def _iterate_lines(text: str) -> Iterator[str]:
    """Yield the lines with their ends. io.StringIO would take four bytes for each letter."""
    return (line[0] for line in re.finditer(r".*\n|.+", text))


def _has_blanks_between_columns(lines: list[str]) -> bool:
    """Return whether most lines have equally many words, a number among them, and begin at the top or with names."""
    rows = list(csv.reader((line.strip() for line in lines), delimiter=" ", skipinitialspace=True))
    [(width, _)] = Counter(map(len, rows)).most_common(1)
    has_numbers = [any(map(NUMBER.fullmatch, row)) for row in rows if len(row) == width]
    return width > 1 and 2 * sum(has_numbers) >= len(rows) and (len(rows[0]) == width or not has_numbers[0])


def mend_quotes(text: str) -> tuple[str, list[str]]:
    """Repair quotation marks that do not follow the rules of CSV. Return the text, and a note if it was repaired."""
    unescaped = _mend_escaped_quotes(text)
    if unescaped is not None:
        return unescaped, ["quotation marks behind a backslash are letters"]
    unwrapped = _mend_wrapped_rows(text)
    if unwrapped is not None:
        return unwrapped, ["rows that are wholly in quotation marks are split"]
    return text, []


def _mend_escaped_quotes(text: str) -> str | None:
    """Treat quotation marks after a backslash as letters, as databases mean them. Return None unless that makes the
    rows more equal in width."""
    if '\\"' not in text:
        return None
    separator = find_separator(text)
    mended = re.sub(r'\\(["\\])', _unescape, text)
    return mended if _count_widths(mended, separator) < _count_widths(text, separator) else None


def _mend_wrapped_rows(text: str) -> str | None:
    """Remove the quotation marks around whole rows, which a spreadsheet adds when it takes a row for one cell. Return
    None unless that gives all rows the same width."""
    if not text.startswith('"') and '\n"' not in text:
        return None
    lines = _take_lines(text)
    wrapped_lines = [line for line in lines if WRAPPED.match(line)]
    is_every_row_wrapped = bool(lines) and len(wrapped_lines) == len(lines)
    if not is_every_row_wrapped and not any('""' in line for line in wrapped_lines):
        return None

    mended = WRAPPED.sub(partial(_unwrap_row, is_every_row_wrapped=is_every_row_wrapped), text)
    separator = find_separator(mended)
    if separator not in SEPARATORS or separator not in lines[0] or _count_widths(mended, separator) != 1:
        return None
    was_valid = not is_every_row_wrapped and _count_widths(text, separator) <= 1
    return None if was_valid else mended


def _unwrap_row(row: re.Match[str], is_every_row_wrapped: bool) -> str:
    """Return a row without its outer quotation marks. If only some rows have them, it must also have inner ones."""
    content = row[1]
    if is_every_row_wrapped or '"' in content:
        return content.replace('""', '"')
    return row[0]


def _unescape(found: re.Match[str]) -> str:
    return PLAIN_QUOTE if found[1] == '"' else found[1]


def _count_widths(text: str, separator: str) -> float:
    """Return how many different numbers of cells the rows have; infinitely many where a quotation mark is amiss."""
    try:
        rows = csv.reader(_iterate_lines(text), delimiter=separator, skipinitialspace=True, strict=True)
        return len(set(map(len, rows)) - {0})
    except csv.Error:
        return np.inf


def split_cells(file: Path, text: str, separator: str) -> tuple[pd.DataFrame, np.ndarray]:
    """Return all cells, and the line in which each row begins."""
    width = _width(file, text, separator)
    strip = _strip if PLAIN_QUOTE in text else str.strip
    if width > FEW_COLUMNS and '"' not in text and separator != " ":
        plain_KR = _split_lines(text, separator, width, strip)
    else:
        cells_KR = _parse_lines(file, text, separator, width).T  # column by column, as pandas holds them
        plain_KR = np.fromiter(map(strip, cells_KR.flat), object, cells_KR.size).reshape(cells_KR.shape)
    cells = pd.DataFrame(plain_KR.T, dtype=object, copy=False)
    line_R = np.arange(1, len(cells) + 1)
    if '"' in text and len(cells) < text.count("\n") + (not text.endswith("\n")):  # cells in quotes hold line breaks
        breaks_R = sum(column.map(lambda cell: cell.count("\n")).to_numpy() for _, column in cells.items())
        line_R += np.cumsum(breaks_R) - breaks_R
    return cells, line_R


def _parse_lines(file: Path, text: str, separator: str, width: int) -> np.ndarray:
    """Return the cells [R, K] by the rules of CSV."""
    try:
        return pd.read_csv(
            io.StringIO(text), sep=separator, header=None, names=list(range(width)), index_col=False, dtype=object,
            keep_default_na=False, na_filter=False, skip_blank_lines=False, skipinitialspace=True,
        ).to_numpy()  # fmt: skip
    except pd.errors.EmptyDataError:
        return np.empty((0, width), dtype=object)
    except (pd.errors.ParserError, ValueError) as error:
        raise _no_table(file, error) from error


def _split_lines(text: str, separator: str, width: int, strip: Callable[[str], str]) -> np.ndarray:
    """Return the stripped cells [K, R] of a text without quotation marks. Pandas is slow to set up many columns."""
    cells_KR = np.full((width, text.count("\n") + (not text.endswith("\n"))), "", dtype=object)
    shared: dict[str, str] = {}  # equal cells take memory once
    for row, line in enumerate(_iterate_lines(text.removeprefix("\ufeff"))):
        cells = list(map(strip, line.split(separator)))
        if len(shared) > MOST_SHARED:
            shared.clear()
        cells_KR[: len(cells), row] = list(map(shared.setdefault, cells, cells))
    return cells_KR


def _strip(cell: str) -> str:
    return cell.replace(PLAIN_QUOTE, '"').strip()


def has_plain_quotes(text: str, separator: str) -> bool:
    """Return whether quotation marks are letters: all lines have as many cells without any rule for quotes, by which
    some lines would be lost in others."""
    if text.count('"') == 0:
        return False
    lines = [line for line in text.split("\n") if line.strip()]
    if len({line.count(separator) for line in lines}) > 1:
        return False
    try:
        return sum(1 for _ in csv.reader(lines, delimiter=separator, skipinitialspace=True)) < len(lines)
    except csv.Error:
        return True


def _width(file: Path, text: str, separator: str) -> int:
    """Return the most cells of a row. Refuse a row with far more than others: each would get as many."""
    width = max((line.count(separator) for line in _iterate_lines(text)), default=0) + 1
    if width <= FEW_COLUMNS:
        return width
    width_R = count_cells(file, text, separator)  # separators may stand in quotes
    longest, width = int(width_R.argmax()), int(width_R.max())
    if width > max(FEW_COLUMNS, 2 * int(np.median(width_R))):
        raise UsageError(
            f"{file}, row {longest + 1} has {width:,} cells, far more than the other rows: check whether the file is "
            "damaged"
        )
    check_column_count(file, width)
    return width


def count_cells(file: Path, text: str, separator: str) -> np.ndarray:
    """Return how many cells each row has."""
    lines = _iterate_lines(text)
    if '"' not in text:
        return np.array([line.count(separator) + 1 for line in lines])
    try:
        return np.array([len(row) for row in csv.reader(lines, delimiter=separator, skipinitialspace=True)])
    except csv.Error as error:
        raise _no_table(file, error) from error


def _no_table(file: Path, error: Exception) -> UsageError:
    return UsageError(f"{file} is not a valid CSV table ({error}): check for a missing closing quotation mark")
