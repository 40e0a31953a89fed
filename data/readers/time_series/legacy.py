"""Series as formats 1 and 2 read them: a CSV file a site, by rules that stay as they were (``ReadOptions.rules``);
and positions as formats 3 to 7 read them.

Legend: S sites, D steps of time, F columns.
"""

from __future__ import annotations

import csv
import datetime
import io
import math
import re
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path

import numpy as np

from decentralized.data.readers.time_series.series_files import check_memory
from decentralized.data.readers.time_series.site_positions import DEGREES, PLANE, SITES, match_places
from decentralized.data.tables.cell_values import decimal_mark, numbers
from decentralized.data.tables.table_files import SAMPLE, Table, plain_name
from decentralized.utils.errors import UsageError
from decentralized.utils.files import read_bytes

MOST_OFF = 0.25  # of a step, between a time and the grid: clocks are not exact
LARGEST = 1e18  # of what is measured: its square is a float32
MISSING = ("", "na", "nan")
COMPACT_DATE = re.compile(r"\d{8}(T.*)?")
Places = tuple[list[tuple[float, float]] | None, bool]


def read_first(path: Path) -> tuple[list[str], np.ndarray, np.ndarray | None, Places]:
    """Names, values [D, S, F], times and places of the sites in the CSV files of a folder."""
    found = path.glob("*.csv") if path.is_dir() else []
    files = sorted((file for file in found if file.name != "positions.csv"), key=lambda file: file.name)
    if not files:
        raise UsageError(
            f"timeseries: there are no CSV files in {path}; expected is one file per site, with a header line, then "
            "times and values (--dataset_path sets the folder)"
        )
    tables = [_table(file) for file in files]
    for table in tables[1:]:
        if table.columns != tables[0].columns:
            raise UsageError(
                f"timeseries: {table.file} has the columns {', '.join(table.columns)}, but {files[0].name} has "
                f"{', '.join(tables[0].columns)}: all files need the same columns"
            )
        if table.dated != tables[0].dated:
            raise UsageError(
                f"timeseries: {table.file} and {files[0].name} differ in their times: one has dates, the other numbers"
            )
    start, step, length = _grid(path, tables)
    F = len(tables[0].columns) - 1
    check_memory("timeseries", length * len(tables) * F)
    values_DSF = np.full((length, len(tables), F), np.nan, dtype=np.float32)
    for s, table in enumerate(tables):
        values_DSF[_cells(table, start, step), s] = table.values_DF
    seconds_D = start + step * np.arange(length) if tables[0].dated else None
    sites = [file.stem for file in files]
    return sites, values_DSF, seconds_D, _positions(path / "positions.csv", sites)


@dataclass(frozen=True)
class _Table:
    """A site's file: names of the columns, times [D] ascending (dates in seconds since 1970), values [D, F], and the
    line of each."""

    file: Path
    columns: list[str]
    dated: bool
    times_D: np.ndarray
    values_DF: np.ndarray
    lines_D: np.ndarray


def _table(file: Path) -> _Table:
    lines = _lines(file)
    if len(lines) < 2 or len(lines[0][1]) < 2:
        raise UsageError(f"timeseries: {file} needs a header line and lines with a time and at least one value")
    columns = [cell.strip() for cell in lines[0][1]]
    times, values = [], []
    for number, row in lines[1:]:
        try:
            if len(row) != len(columns):
                raise ValueError(f"{len(row)} columns, but the header has {len(columns)}")
            times.append(_time(row[0].strip()))
            values.append([_value(cell.strip()) for cell in row[1:]])
        except (ValueError, OverflowError) as error:
            raise UsageError(f"timeseries: {file}, line {number}: {error}") from error
    lines_D, times_D = np.array([number for number, _ in lines[1:]]), np.array([time for time, _ in times])
    dated_D = np.array([dated for _, dated in times])
    if (dated_D != dated_D[0]).any():
        odd = int(np.flatnonzero(dated_D != dated_D[0])[0])
        raise UsageError(f"timeseries: {file}, line {lines_D[odd]}: the file mixes dates and numbers as times")
    order_D = np.argsort(times_D, kind="stable")
    return _Table(
        file, columns, bool(dated_D[0]), times_D[order_D], np.array(values, dtype=np.float32)[order_D], lines_D[order_D]
    )


def _grid(path: Path, tables: list[_Table]) -> tuple[float, float, int]:
    """The first time of all, the step, and the number of steps."""
    steps = Counter(np.concatenate([np.diff(table.times_D) for table in tables]).round(6).tolist())
    steps.pop(0.0, None)
    if not steps:
        raise UsageError(f"timeseries: no file in {path} has at least two times")
    step = min(steps, key=lambda step: (-steps[step], step))
    start, end = min(table.times_D[0] for table in tables), max(table.times_D[-1] for table in tables)
    return float(start), step, round((end - start) / step) + 1


def _cells(table: _Table, start: float, step: float) -> np.ndarray:
    """The step of each line. Raises UsageError where a line lies between two, or two lines lie at one."""
    place_D = (table.times_D - start) / step
    cell_D = place_D.round().astype(np.int64)
    off = np.flatnonzero(np.abs(place_D - cell_D) > MOST_OFF)
    if len(off):
        unit = " seconds" if table.dated else ""
        raise UsageError(
            f"timeseries: {table.file}, line {table.lines_D[off[0]]}: this time does not fit the most frequent step of "
            f"{step:g}{unit}; times must be evenly spaced, with the same step in all files (number months and years: "
            "1, 2, 3)"
        )
    twice = np.flatnonzero(np.diff(cell_D) == 0)
    if len(twice):
        first, second = table.lines_D[twice[0] : twice[0] + 2]
        raise UsageError(f"timeseries: {table.file}, line {second}: the time of line {first} is duplicated")
    return cell_D


def _lines(file: Path) -> list[tuple[int, list[str]]]:
    """The lines of a CSV file that are not empty, each with its number."""
    try:
        reader = csv.reader(io.StringIO(read_bytes(file).decode("utf-8-sig"), newline=""))
        return [(reader.line_num, row) for row in reader if any(cell.strip() for cell in row)]
    except (UnicodeDecodeError, csv.Error) as error:
        raise UsageError(f"timeseries: {file} is not a CSV file in UTF-8: {error}") from error


def _time(text: str) -> tuple[float, bool]:
    """A time, and whether it is a date (then in seconds since 1970). 20031224 is one, 2003 is a number."""
    if not COMPACT_DATE.fullmatch(text):
        try:
            value = float(text)
        except ValueError:
            pass
        else:
            if not math.isfinite(value):
                raise ValueError(f"{text!r} is not a valid time")
            return value, False
    try:
        return _seconds(text), True
    except ValueError as error:
        raise ValueError(
            f"{text!r} is not a time: write dates as 2003-12-24 or 2003-12-24T18:00, or numbers"
        ) from error


def _value(text: str) -> float:
    if text.lower() in MISSING:
        return math.nan
    try:
        value = float(text)
    except ValueError:
        value = math.inf
    if not abs(value) <= LARGEST:
        raise ValueError(f"{text!r} is not a number: leave the cell empty if the value is missing")
    return value


def _positions(file: Path, sites: list[str]) -> Places:
    """Where the sites are, and whether in degrees; None where there is no file."""
    if not file.is_file():
        return None, False
    lines = _lines(file)
    names = [cell.strip().lower() for cell in lines[0][1]] if lines else []
    degrees = names[1:] == ["longitude", "latitude"]
    if not degrees and names[1:] != ["x", "y"]:
        raise UsageError(f"timeseries: {file} must begin with a line 'site,longitude,latitude' or 'site,x,y'")
    at = {}
    for number, row in lines[1:]:
        try:
            site, x, y = row[0].strip(), float(row[1]), float(row[2])
        except (ValueError, IndexError) as error:
            raise UsageError(f"timeseries: {file}, line {number}: expected a site and two numbers") from error
        if not math.isfinite(x + y) or (degrees and not (abs(x) <= 360 and abs(y) <= 90)):
            raise UsageError(
                f"timeseries: {file}, line {number}: {x:g}, {y:g} is not a valid {' and '.join(names[1:])}"
            )
        if site in at:
            raise UsageError(f"timeseries: {file}, line {number}: the site {site} is duplicated")
        at[site] = x, y
    missing = [site for site in sites if site not in at]
    if missing:
        raise UsageError(f"timeseries: {file} has no position for {missing[0]}")
    return [at[site] for site in sites], degrees


def _seconds(text: str) -> float:
    """A date or time as seconds since 1970 (UTC where nothing else is said)."""
    moment = datetime.datetime.fromisoformat(text)
    return (moment if moment.tzinfo else moment.replace(tzinfo=datetime.UTC)).timestamp()


def read_older_places(raw: Table, sites: Sequence[str], who: str) -> tuple[list[tuple[float, float]], bool]:
    """Return the place of each site, and whether it is in degrees, with one decimal mark for the table."""
    for row in range(min(len(raw.cells), SAMPLE)):
        names = [plain_name(cell) for cell in raw.cells.iloc[row]]
        pairs = ([next((n for n in axis if n in names), None) for axis in pair] for pair in (DEGREES, PLANE))
        axes = next((pair for pair in pairs if None not in pair), None)
        if axes is not None and len(names) > 2:
            break
    else:
        raise UsageError(f"{who}: {raw.file} must begin with a line 'site,longitude,latitude' or 'site,x,y'")
    table, degrees = raw.below(row, names), axes[0] in DEGREES[0]
    if "" in names:  # the index of a data frame
        table = replace(table, cells=table.cells.rename(columns={"column 1": ""}))
    others = [name for name in names if name not in axes]
    of_site = table.cells[next((name for name in SITES if name in others), others[0])]
    mark, _ = decimal_mark((table.cells[name] for name in axes), table.separator)
    places = np.stack([numbers(table.cells[name], mark)[0] for name in axes], 1)
    return match_places(table, of_site.tolist(), places, sites, degrees, who, plain_name), degrees
