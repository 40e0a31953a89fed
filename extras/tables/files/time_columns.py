"""Where a table of series begins, and which of its columns is the time: dates, or numbers that count steps.

Legend: R rows.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass, replace

import numpy as np
import pandas as pd

from decentralized.extras.tables.files.cell_values import DAY, clock_times, numbers, regularity, times
from decentralized.extras.tables.files.headers import find_header, name_table
from decentralized.extras.tables.files.separated_text import SAMPLE
from decentralized.extras.tables.files.table_files import Table
from decentralized.utils.errors import UsageError
from decentralized.utils.wording import one_line, plain_name, shortened

TIME_NAMES = {"time", "date", "datetime", "timestamp", "t", "step", "datum", "zeit", "day", "month", "year", "index"}
DATE_WORDS = re.compile(r"date|datum|time|zeit|day|tag|fecha|data|jour|giorno|stamp|epoch|unix")
SERIALS = 20_000, 73_051  # spreadsheets count days since 1899-12-30: 1954 to 2100
FIRST_SERIAL = 25_569 * DAY  # 1970
EPOCH = 315_532_800, 4_102_444_800  # seconds since 1970: 1980 to 2100
LEAST_CLEAR = 4.0  # times as regular as the other has one order of day and month to be, to be the right one
HOURS = ("hour", "hr", "stunde", "heure", "hora", "uur")
IN_PARTS = ("year", "month", "day", "hour")
RUN_TOGETHER = re.compile(  # a date and a time of the day, as 2003122418 or 200312241800
    r"(19|20)\d\d(0[1-9]|1[0-2])(0[1-9]|[12]\d|3[01])([01]\d|2[0-4])([0-5]\d){0,2}"
)
WRITTEN = {"ymd": "year first", "dmy": "day first", "mdy": "month first"}


@dataclass(frozen=True)
class Timed:
    """A table without its times, which are seconds since 1970 by the orders of day and month that they can have
    (``dated``), or numbers. ``units``: what a row below the names says of each column. ``name``: that of the column of
    numbers."""

    table: Table
    dated: bool
    by_order: dict[str, np.ndarray]
    units: dict[str, str]
    name: str = ""


def with_times(raw: Table) -> Timed:
    """Find the names of the columns and the times. Rows at the end that have no time (totals, sources) are left out."""
    if len(raw.cells) < 2 or raw.cells.shape[1] < 2:
        raise UsageError(f"timeseries: {raw.file} needs a header line and lines with a time and at least one value")
    dated, column, first = _first_time(raw)
    above_R = (raw.cells.iloc[:first] != "").sum(axis=1).to_numpy()
    header = int(above_R.argmax()) if first else -1
    if first > 1:
        row, has_names = find_header(raw.cells.iloc[:SAMPLE], TIME_NAMES)
        header = row if has_names and row < first and above_R[row] >= (raw.cells.iloc[first] != "").sum() else header
    names = [one_line(cell) for cell in raw.cells.iloc[header]] if header >= 0 else [""] * raw.cells.shape[1]
    last = max((k for k, name in enumerate(names) if name), default=len(names) - 1)
    names = [name or f"column {k + 1}" * (k <= last) for k, name in enumerate(names)]
    twice = [name for name in names if name and names.count(name) > 1]
    if twice:
        raise UsageError(f"timeseries: {raw.file} has two columns called {twice[0]!r}: rename one")
    below = raw.cells.iloc[first - 1] if header + 1 < first else [""] * len(names)
    units = {name: text for name, text in zip(names, below, strict=True) if text}
    table = _name_rows(raw, header, first, names)
    parts = [name for part in IN_PARTS for name in names if plain_name(name) == part]
    if not dated and [plain_name(name) for name in parts[:2]] == ["year", "month"]:
        dated, texts, gone = True, _together(table.cells[parts]), parts
    else:
        texts, gone = table.cells[names[column]], [names[column]]
    rest = replace(table, cells=table.cells.drop(columns=gone))
    return _of_dates(rest, texts, units) if dated else _of_numbers(rest, texts, units)


def _name_rows(raw: Table, header: int, first: int, names: list[str]) -> Table:
    """Return the rows from the first time on with their names. The times show where data begin, which the other cells
    cannot where sites have numbers for names."""
    if header < 0:
        return name_table(raw, known=names, may_join=False)
    rows = raw.select([header, *range(first, len(raw.cells))])
    notes = [f"the lines above line {raw.line_R[header]} are left out"] * (header > 0)
    notes += ["the lines between the names and the first time are left out as units"] * (first > header + 1)
    return name_table(replace(rows, notes=(*raw.notes, *notes)), wanted=names, may_join=False)


def _first_time(raw: Table) -> tuple[bool, int, int]:
    """Whether times are dates, their column, and the row in which they begin: the first column of dates, or else one of
    numbers."""
    upper = raw.cells.iloc[:SAMPLE]
    named = [c for c in upper if TIME_NAMES & {plain_name(cell) for cell in upper[c]}]
    for dated, columns in ((True, upper), (False, named or upper.columns[:1])):  # numbers are called so, or stand first
        for column in columns:
            known_R = times(upper[column]).known() if dated else np.isfinite(numbers(upper[column]))
            both_R = known_R & np.append(known_R[1:], True)  # a date in a title stands alone
            if both_R.any() and known_R.sum() >= 0.5 * (upper[column] != "").sum():
                return dated, int(column), int(both_R.argmax())
    text = next((text for text in upper.iloc[1:, 0] if text), "")
    raise UsageError(
        f"timeseries: {raw.where(1)}{raw.say_sheet()}: {shortened(text)} is not a time: write dates as 2003-12-24 or "
        "2003-12-24T18:00, or numbers"
    )


def _together(parts: pd.DataFrame) -> pd.Series:
    """Dates whose parts have a column each."""
    words = [parts[name].str.zfill(2) for name in parts]
    words[0] = words[0].map(lambda year: year if len(year) != 2 else ("20" if year < "69" else "19") + year)
    date = words[0].str.cat(words[1:3], sep="-")
    return date if len(words) < 4 else date + "T" + words[3]


def _of_dates(table: Table, texts: pd.Series, units: dict[str, str]) -> Timed:
    """Dates, with the time of the day, or the hour, where it has a column of its own."""
    by_order = times(texts).by_order
    hour = next((name for name in table.cells if plain_name(name) in HOURS), None)
    if hour is not None and texts.duplicated().any():
        hour_R = numbers(table.cells[hour])
        if ((hour_R >= 0) & (hour_R <= 24)).all():
            by_order = {order: seconds_R + 3600 * hour_R for order, seconds_R in by_order.items()}
            table = replace(table, cells=table.cells.drop(columns=hour))
    clock = next((name for name in table.cells if plain_name(name) not in units and _is_clock(table.cells[name])), None)
    if clock is not None:
        clock_R = clock_times(table.cells[clock])
        by_order = {order: seconds_R + clock_R for order, seconds_R in by_order.items()}
        table = replace(table, cells=table.cells.drop(columns=clock))
    kept = _checked(table, texts, np.isfinite(next(iter(by_order.values()))))
    return Timed(_first(table, kept), True, {order: part_R[:kept] for order, part_R in by_order.items()}, units)


def _is_clock(column: pd.Series) -> bool:
    return clock_times(column.iloc[:SAMPLE]) is not None and clock_times(column) is not None


def _of_numbers(table: Table, texts: pd.Series, units: dict[str, str]) -> Timed:
    """Numbers that count steps; but for those by which months, spreadsheets and computers say dates."""
    values_R = numbers(texts)
    kept = _checked(table, texts, np.isfinite(values_R))
    table, values_R = _first(table, kept), values_R[:kept]
    name = str(texts.name)
    seconds_R, what = _run_together(texts.iloc[:kept]), "dates with hours"
    if seconds_R is None:
        seconds_R, what = _counted(values_R, name)
    if seconds_R is None:
        return Timed(table, False, {"": values_R}, units, name)
    table = replace(table, notes=(*table.notes, f"the numbers in {name!r} are {what}"))
    return Timed(table, True, dict.fromkeys(WRITTEN, seconds_R), units)


def _counted(values_R: np.ndarray, name: str) -> tuple[np.ndarray | None, str]:
    """The times of months such as 200312, of days since 1900 and of seconds since 1970, and which of these they are;
    None where the numbers are none."""
    low, high = values_R.min(), values_R.max()
    seconds_R, what = None, ""
    whole = bool((values_R == np.floor(values_R)).all())
    if whole and 190001 <= low and high <= 210012 and set(np.unique(values_R % 100)) <= set(range(1, 13)):
        if len(np.unique(values_R)) > 1 and DATE_WORDS.search(name.lower()) or high // 100 > low // 100:
            months_R = (12 * (values_R // 100 - 1970) + values_R % 100 - 1).astype(np.int64)
            seconds_R, what = months_R.astype("datetime64[M]").astype("datetime64[s]").astype(np.float64), "months"
    elif DATE_WORDS.search(name.lower()):
        if SERIALS[0] <= low and high <= SERIALS[1]:
            seconds_R, what = (values_R * DAY - FIRST_SERIAL).round(), "spreadsheet dates"
        for unit, factor in (("seconds", 1), ("milliseconds", 1000)):
            if EPOCH[0] * factor <= low and high <= EPOCH[1] * factor:
                seconds_R, what = values_R / factor, f"{unit} since 1970"
    return seconds_R, what


def _run_together(texts: pd.Series) -> np.ndarray | None:
    """The times of 2003122418 or 200312241800, as weather services write them; None where one is none."""
    if not texts.str.fullmatch(RUN_TOGETHER).all():
        return None
    days = pd.to_datetime(texts.str[:8], format="%Y%m%d", errors="coerce")
    if days.isna().any():
        return None
    parts = (texts.str[start : start + 2].replace("", "0").astype(int) for start in (8, 10, 12))
    hour, minute, second = (part.to_numpy() for part in parts)  # an hour may be 24
    return days.to_numpy("datetime64[s]").astype(np.float64) + 3600.0 * hour + 60 * minute + second


def _first(table: Table, count: int) -> Table:
    """The first rows; what the others were is said."""
    if count == len(table.cells):
        return table
    left_out = f"rows at the end without a time are left out ({len(table.cells) - count})"
    return replace(table, cells=table.cells.iloc[:count], line_R=table.line_R[:count], notes=(*table.notes, left_out))


def _checked(table: Table, texts: pd.Series, known_R: np.ndarray) -> int:
    """How many rows there are before those at the end that are no measurements. Raises UsageError where another row has
    no time."""
    kept = int(np.flatnonzero(known_R)[-1]) + 1
    wrong = np.flatnonzero(~known_R[:kept]).tolist()
    wrong += [row for row in range(kept, len(texts)) if re.match(r"\d", texts.iloc[row])][:1]
    if wrong:
        text = texts.iloc[wrong[0]]
        if np.isfinite(numbers(texts.iloc[wrong[:1]])[0]):
            raise UsageError(f"timeseries: {table.where(wrong[0])}: the file mixes dates and numbers as times")
        raise UsageError(
            f"timeseries: {table.where(wrong[0])}: {shortened(text)} is not a time: write dates as 2003-12-24 or "
            "2003-12-24T18:00, or numbers"
        )
    return kept


def order_of(tables: Sequence[Timed], asked: str | None) -> str:
    """Whether day, month or year comes first in the dates of all files. Raises UsageError where they leave it open."""
    fitting = [order for order in WRITTEN if all(order in one.by_order for one in tables)]
    if not fitting:
        return asked or ""  # each file has its own way
    if asked in fitting:
        return str(asked)
    distinct: list[str] = []
    for order in fitting:
        if not any(all(np.array_equal(t.by_order[order], t.by_order[o]) for t in tables) for o in distinct):
            distinct.append(order)
    if len(distinct) == 1:
        return distinct[0]
    regular = {order: regularity(np.concatenate([one.by_order[order] for one in tables])) for order in distinct}
    best, second = sorted(distinct, key=lambda order: -regular[order])[:2]
    if regular[best] < LEAST_CLEAR * regular[second]:
        first = next(t for t in tables if not np.array_equal(t.by_order[best], t.by_order[second]))
        row = int(np.flatnonzero(first.by_order[best] != first.by_order[second])[0])
        can = " or ".join(str(np.datetime64(int(first.by_order[o][row]), "s"))[:10] for o in (best, second))
        raise UsageError(
            f"timeseries: {first.table.where(row)}: the date can be {can}: set --date_order to {best} or {second} (d "
            "day, m month, y year)"
        )
    return best


def seconds_by(one: Timed, order: str) -> np.ndarray:
    """Its times, by this order where they have it."""
    return one.by_order.get(order, next(iter(one.by_order.values())))
