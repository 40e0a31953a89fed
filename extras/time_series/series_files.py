"""Series as people keep them: which columns say the site, which are measured, in one file or many, on one grid of time.

What the columns leave no doubt of is read, and named in the notes of a run; real doubt is an error that names the flag
to give.

Legend: R rows, D steps of time, S sites, F columns of values.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import combinations
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd

from decentralized.data.core.arrays import ReadOptions
from decentralized.data.core.file_search import listed
from decentralized.extras.tables.files.cell_style import recall_style
from decentralized.extras.tables.files.cell_values import numbers
from decentralized.extras.tables.files.separated_text import SAMPLE
from decentralized.extras.tables.files.table_files import Table, read_table
from decentralized.extras.tables.files.time_columns import WRITTEN, Timed, order_of, seconds_by, with_times
from decentralized.extras.time_series.calendars import DAY, MOST_OFF, Calendar, calendar_of
from decentralized.extras.time_series.missing_codes import find_codes, remove_codes
from decentralized.extras.time_series.series_columns import WORDS, unfold_months, write_columns_plainly
from decentralized.utils.errors import UsageError, name_flag, unknown_name
from decentralized.utils.process.machine import memory
from decentralized.utils.wording import one_line, plain_name, shortened

SITE_NAMES = {
    "site", "station", "location", "city", "country", "region", "place", "sensor", "device", "machine", "meter",
    "customer", "client", "household", "store", "shop", "product", "item", "series", "id", "unique id", "name",
    "standort", "messstelle", "ort", "stadt", "land", "kunde",
}  # fmt: skip
CALENDAR_NAMES = {
    "day of week", "dayofweek", "weekday", "day", "week", "month", "year", "quarter", "hour", "minute", "holiday",
    "wochentag", "woche", "monat", "jahr",
}  # fmt: skip
QUANTITIES = {"parameter", "variable", "quantity", "indicator", "measure", "metric", "element", "pollutant", "unit"}
FEW_VALUES = 10  # distinct ones: flags and codes have fewer
MOST_KEYS = 8  # columns of which two may name a series together
ROW_NUMBERS = {"no", "no.", "nr", "nr.", "#", "row", "index", "id", "unnamed: 0", "column 1"}
MOST_TWICE = 0.1  # of the rows have the time of another row: clocks are set back once a year, sites share all times
LEAST_WIDE = 3  # columns of one size are sites
ALIKE = 3.0  # times as large the middle of a column may be as that of another, to be of one size
UNIT = re.compile(r"[(\[]([^()\[\]]{0,12}[/%°µ²³][^()\[\]]{0,12}|[kMG]?Wh?|[kmc]?m|h?Pa|pp[mb]|[KCFVAs€$])[)\]]")
PERIOD = re.compile(r"\.((19|20)\d\d[-_.\dQH]*|part\d+|train|val|test)$")  # ends one of a site's files
MOST_NOTES = 8  # on the files, of which each may have a total in another line


@dataclass(frozen=True)
class Series:
    """All sites on one grid: values [D, S, F], times [D], and the columns, of which the first is forecast. ``read``:
    how the files were understood, for those to come. ``notes``: the same in words."""

    sites: list[str]
    columns: list[str]
    values_DSF: np.ndarray
    times_D: np.ndarray
    calendar: Calendar
    unit: str
    read: dict[str, Any]
    notes: list[str] = field(default_factory=list)


@dataclass(frozen=True)
class _Site:
    """Rows of a site, of one file or several: times, values, and their number among the rows of all files."""

    name: str
    times_R: np.ndarray
    values_RF: np.ndarray
    row_R: np.ndarray


def read_series(files: Sequence[Path], options: ReadOptions, known: Mapping[str, Any] | None = None) -> Series:
    """All sites of these files. ``known``: how those were read that a model was trained on (:attr:`Series.read`).

    Raises UsageError, in one line, where a cell or a layout cannot be right.
    """
    style = recall_style(known or {})
    return join_series((read_table(file, style=style) for file in files), options, known)


def join_series(tables: Iterable[Table], options: ReadOptions, known: Mapping[str, Any] | None = None) -> Series:
    """Return all sites of the tables of :func:`read_series`."""
    found = [with_times(table) for table in tables]
    files = [one.table.file for one in found]
    asked = known["layout"] if known else options.sites
    if asked != "columns":
        found = [unfold_months(one) for one in found]
    odd = next((one for one in found if one.dated != found[0].dated), None)
    if odd is not None:
        raise UsageError(
            f"timeseries: {odd.table.file} and {files[0].name} differ in their times: one has dates, the other numbers"
        )
    order = order_of(found, options.date_order) if found[0].dated else None
    seconds = [seconds_by(one, order or order_of([one], options.date_order)) for one in found]
    naming = [*SITE_NAMES, *map(plain_name, (asked or "").split(","))]
    found, notation, of_columns = write_columns_plainly(found, naming, options.decimal_mark, known)
    mark = next((one["mark"] for one in notation.values() if one["mark"]), ".")
    found, names, left_out = _same_columns([_without_row_numbers(one) for one in found])
    found, names = join_site_columns(found, seconds, names, asked)
    if known is None:
        names = _target_first(names, options.target_column)
        layout = _layout(found, seconds, names, options)
        names = [name for name in names if name != layout]
        if layout != "columns":
            names, constant = leave_out_constants(found, names, options.target_column)
            of_columns += [f"columns with the same value in all rows are left out: {constant}"] * bool(constant)
        if options.target_column is None and layout != "columns":
            names = put_measured_first(found[0].table.cells, names)
    else:
        layout, names = _as_known(found[0].table, names, known)
    file_names = _name_files(files, seconds)
    sites = _sites(found, seconds, names, layout, file_names)
    columns = file_names[:1] if layout == "columns" else names  # what is measured has no name but the file's
    calendar = calendar_of([np.sort(site.times_R) for site in sites], order is not None)
    if known is not None:
        calendar = replace(Calendar.of(known["calendar"]), start=min(float(site.times_R.min()) for site in sites))
    if calendar is None:
        raise UsageError(f"timeseries: no file in {files[0].parent} has at least two times")
    notes = _notes(found, order, left_out, layout, names, calendar) + of_columns
    values_DSF, times_D = _on_grid(found, sites, calendar, notes)
    codes = _choose_codes(values_DSF, times_D if calendar.dated else None, options, known)
    notes += remove_codes(values_DSF, codes, columns)
    unit = found[0].units.get(names[0], "") or next(iter(UNIT.findall(names[0])), "")
    unit = unit.strip("()[]-– ")
    read = {
        "columns": columns,
        "layout": layout,
        "date_order": order,
        "decimal_mark": WORDS[mark],
        "notation": notation,
        "missing": sorted({code for own in codes for code in own}),
        "missing_by_column": codes,
        "calendar": calendar.record(),
    }
    return Series([site.name for site in sites], columns, values_DSF, times_D, calendar, unit, read, notes)


def _choose_codes(
    values_DSF: np.ndarray, times_D: np.ndarray | None, options: ReadOptions, known: Mapping[str, Any] | None
) -> list[list[float]]:
    """Return the codes for missing values of each column."""
    if known is not None:
        return known["missing_by_column"]
    return find_codes(values_DSF, times_D) if options.find_missing else [[]] * values_DSF.shape[2]


def _as_known(table: Table, names: list[str], known: Mapping[str, Any]) -> tuple[str, list[str]]:
    """What a site is, and the columns, as a model was trained on them. Raises UsageError where one is missing."""
    layout, columns = known["layout"], known["columns"]
    if layout == "columns":
        return layout, names
    layout = layout if layout in table.cells else "files"
    if len(columns) == len(names) == 1:
        return layout, names
    by_plain = {plain_name(name): name for name in names}
    missing = [name for name in columns if plain_name(name) not in by_plain]
    if missing:
        raise UsageError(f"timeseries: {table.file} has no numeric column {missing[0]!r}, which the model needs")
    return layout, [by_plain[plain_name(name)] for name in columns]


def join_site_columns(
    found: list[Timed], seconds: Sequence[np.ndarray], names: list[str], asked: str | None
) -> tuple[list[Timed], list[str]]:
    """Return the tables with a column that names the series where two columns do so together, such as shop and product:
    those that are ``asked`` for, or the first two by which no time is there twice. Also return the other names."""
    cells = found[0].table.cells
    pair = [name for part in (asked or "").split(",") for name in cells if plain_name(name) == plain_name(part)]
    if asked is None:
        times_R = pd.Series(seconds[0], index=cells.index)
        if not times_R.duplicated().any():
            return found, names
        keys = [name for name in cells if plain_name(name) not in QUANTITIES and _counts_things(cells[name])]
        few = [name for name in keys if 1 < cells[name].nunique() <= len(cells) / 4]
        if any(not cells[[name]].assign(time=times_R).duplicated().any() for name in few):
            return found, names  # one is enough
        pairs = combinations(few[:MOST_KEYS], 2)
        pair = next((list(two) for two in pairs if not cells[list(two)].assign(time=times_R).duplicated().any()), [])
    if len(pair) != 2:
        return found, names
    together = ", ".join(pair)
    joined = []
    for one in found:
        column = one.table.cells[pair[0]].str.cat(one.table.cells[pair[1]], sep=", ")
        others = one.table.cells.drop(columns=pair)
        joined.append(replace(one, table=replace(one.table, cells=others.assign(**{together: column}))))
    return joined, [name for name in names if name not in pair]


def _counts_things(column: pd.Series) -> bool:
    """Return whether a column has words, or whole numbers, as numbers of shops are."""
    values_R = numbers(column)
    return not np.isfinite(values_R).all() or bool((values_R == values_R.round()).all())


def leave_out_constants(found: Sequence[Timed], names: list[str], target: str | None) -> tuple[list[str], str]:
    """Return the columns that vary, and the others in words. One that differs only between files, as the number of a
    station does, comes last. ``target``: the user has chosen the first one."""
    values = {name: [pd.Series(numbers(one.table.cells[name])).dropna().unique() for one in found] for name in names}
    varying = [name for name in names if max(map(len, values[name])) > 1 or (target and name == names[0])]
    if not varying:
        return names, ""
    of_files = [name for name in names if name not in varying and len(set(np.concatenate(values[name]))) > 1]
    return varying + of_files, listed([name for name in names if name not in varying + of_files], most=5)


def put_measured_first(cells: pd.DataFrame, names: list[str]) -> list[str]:
    """Return the columns, beginning with the first one that seems to be measured: it has more than a few values, and
    its name is not that of a site or a part of the date."""
    for name in names:
        is_named = plain_name(name) in SITE_NAMES | ROW_NUMBERS | CALENDAR_NAMES
        if not is_named and cells[name].nunique() > min(FEW_VALUES, len(cells) / 4):
            return [name, *(other for other in names if other != name)]
    return names


# ---- columns -----------------------------------------------------------------------------------------------------


def _same_columns(found: list[Timed]) -> tuple[list[Timed], list[str], list[str]]:
    """The tables with the names of the first file, the columns of numbers that all have, and those that are left out:
    texts, and what not all files have."""
    measured = [[name for name in one.table.cells if is_measured(one.table.cells[name])] for one in found]
    if not all(measured):
        table = found[[bool(names) for names in measured].index(False)].table
        raise UsageError(f"timeseries: {table.file} has no numeric column besides the time")
    first = measured[0]
    if all(len(names) == 1 for names in measured):  # some call the column as they call the site
        own = [{names[0]: first[0]} for names in measured]
    else:
        by_plain = {plain_name(name): name for name in found[0].table.cells}
        own = [{name: by_plain.get(plain_name(name), name) for name in one.table.cells} for one in found]
    found = [
        replace(one, table=replace(one.table, cells=one.table.cells.rename(columns=names)))
        for one, names in zip(found, own, strict=True)
    ]
    sets = [{names.get(name, name) for name in part} for names, part in zip(own, measured, strict=True)]
    common = [name for name in first if all(name in names for names in sets)]
    if not common:
        odd = next(k for k, names in enumerate(sets) if not names & set(first))
        raise UsageError(
            f"timeseries: {found[odd].table.file} has the columns {', '.join(measured[odd])}, but "
            f"{found[0].table.file.name} has {', '.join(first)}: all files need the same columns"
        )
    everywhere = dict.fromkeys(name for one in found for name in one.table.cells)
    return found, common, [name for name in everywhere if name not in common]


def _without_row_numbers(one: Timed) -> Timed:
    """The table without columns that count its rows, as programs write them."""
    cells = one.table.cells
    counted = [name for name in cells if plain_name(name) in ROW_NUMBERS and _counts(cells[name])]
    return replace(one, table=replace(one.table, cells=cells.drop(columns=counted)))


def _counts(column: pd.Series) -> bool:
    values_R = numbers(column)
    return len(values_R) > 1 and bool((np.diff(values_R) == 1).all())


def is_measured(column: pd.Series) -> bool:
    """Whether most cells are numbers."""
    filled = column[column != ""].iloc[:SAMPLE]
    return len(filled) > 0 and max(int((~np.isinf(numbers(filled, mark))).sum()) for mark in ".,") >= 0.5 * len(
        filled
    )


def _target_first(names: list[str], asked: str | None) -> list[str]:
    """The columns, beginning with the one that is forecast."""
    if asked is None:
        return names
    target = next((name for name in names if plain_name(name) == plain_name(asked)), None)
    if target is None:
        raise unknown_name(name_flag("target_column"), asked, names)
    return [target, *(name for name in names if name != target)]


# ---- sites -------------------------------------------------------------------------------------------------------


def _layout(
    found: Sequence[Timed], seconds: Sequence[np.ndarray], names: list[str], options: ReadOptions
) -> str:
    """What a site is: each of the files, each of the columns, or what the column of this name says."""
    if options.sites in ("files", "columns"):
        return options.sites
    cells = found[0].table.cells
    if options.sites is not None:
        column = next((name for name in cells if plain_name(name) == plain_name(options.sites)), None)
        if column is None:
            raise unknown_name(name_flag("sites"), options.sites, ["files", "columns", *cells])
        return column
    times_R = seconds[0]
    twice = 1 - len(np.unique(times_R)) / len(times_R)
    texts = [name for name in cells if name not in names]
    numbered = [name for name in names if plain_name(name) in SITE_NAMES]
    numbered += [name for name in names if SITE_NAMES & set(plain_name(name).split())]  # STATIONS_ID, store_nbr
    for name in [*texts, *(numbered if len(names) > 1 else [])]:
        groups = cells[name].nunique()
        named = plain_name(name) in SITE_NAMES and 1 < groups <= len(cells) / 2
        if twice <= MOST_TWICE and not named:
            continue
        left = 1 - len(pd.DataFrame({"time": times_R, "site": cells[name]}).drop_duplicates()) / len(cells)
        if 1 < groups <= len(cells) / 2 and left <= MOST_TWICE:
            return name
    if twice > MOST_TWICE and texts:
        raise UsageError(
            f"timeseries: {found[0].table.file}: several rows have the same time, and none of the columns "
            f"{', '.join(texts[:5])} distinguishes them: use one column per measured quantity, and give the column of "
            "the site with --sites; or predict a column of each row with --label_column"
        )
    wide = len(names) >= LEAST_WIDE and options.target_column is None and not _overlap(seconds)
    return "columns" if wide and _of_one_size([numbers(cells[name]) for name in names]) else "files"


def _overlap(seconds: Sequence[np.ndarray]) -> bool:
    """Whether files are about the same times: then each is of another site."""
    spans = sorted((times_R.min(), times_R.max()) for times_R in seconds)
    return any(later[0] <= earlier[1] for earlier, later in zip(spans, spans[1:], strict=False))


def _of_one_size(columns: Sequence[np.ndarray]) -> bool:
    """Whether columns seem to measure the same: the middles of their values are alike."""
    middles = [float(np.median(values_R[np.isfinite(values_R)])) for values_R in columns if np.isfinite(values_R).any()]
    return min(middles) > 0 and max(middles) <= ALIKE * min(middles)


def _sites(
    found: Sequence[Timed], seconds: Sequence[np.ndarray], names: list[str], layout: str, file_names: Sequence[str]
) -> list[_Site]:
    """The rows of each site; those of one name in several files are of one site."""
    parts: dict[str, list[_Site]] = {}
    offset = 0
    stems = {re.sub(r"\d+", "", one.table.file.stem) for one in found}
    one_site = len(found) > 1 and len(stems) == 1 and stems != {""} and not _overlap(seconds)  # a file a year
    for one, times_R, file_name in zip(found, seconds, file_names, strict=True):
        values_RF = np.stack([_values(one.table, name) for name in names], 1)
        row_R = np.arange(offset, offset + len(times_R))
        if layout == "files":
            name = min(stems).strip(" _-.") if one_site else file_name
            new = [_Site(name, times_R, values_RF, row_R)]
        elif layout == "columns":
            new = [_Site(name, times_R, values_RF[:, k : k + 1], row_R) for k, name in enumerate(names)]
        else:
            groups = pd.Series(np.arange(len(times_R))).groupby(one.table.cells[layout].to_numpy()).indices
            named = ((one_line(name), rows) for name, rows in sorted(groups.items()) if name)
            new = [_Site(name, times_R[rows], values_RF[rows], row_R[rows]) for name, rows in named]
        for site in new:
            parts.setdefault(site.name, []).append(site)
        offset += len(times_R)
    return [
        _Site(name, *(np.concatenate([getattr(p, key) for p in same]) for key in ("times_R", "values_RF", "row_R")))
        for name, same in parts.items()
    ]


def _name_files(files: Sequence[Path], seconds: Sequence[np.ndarray]) -> list[str]:
    """Return the names of files without their types. A year after a dot goes too, unless it tells two sites apart."""
    names = [one_line(Path(re.sub(r"(?i)\.(gz|xz|bz2|zip)$", "", file.name)).stem) for file in files]
    sites = [PERIOD.sub("", name) for name in names]
    times: dict[str, list[np.ndarray]] = {}
    for site, times_R in zip(sites, seconds, strict=True):
        times.setdefault(site, []).append(times_R)
    overlapping = {site for site, own in times.items() if _overlap(own)}
    return [name if site in overlapping else site for name, site in zip(names, sites, strict=True)]


def _values(table: Table, name: str) -> np.ndarray:
    """A column as numbers."""
    values_R = numbers(table.cells[name])
    wrong = np.flatnonzero(np.isinf(values_R))
    if len(wrong):
        cell = shortened(table.cells[name].iloc[wrong[0]])
        raise UsageError(
            f"timeseries: {table.where(wrong[0])}: {cell} is not a number: leave the cell empty if the value is missing"
        )
    return values_R


# ---- the grid ----------------------------------------------------------------------------------------------------


def _where(found: Sequence[Timed], row: int) -> str:
    """A row of all files in words."""
    for one in found:
        if row < len(one.table.cells):
            return one.table.where(row)
        row -= len(one.table.cells)
    raise IndexError(row)


def _on_grid(
    found: Sequence[Timed], sites: Sequence[_Site], calendar: Calendar, notes: list[str]
) -> tuple[np.ndarray, np.ndarray]:
    """Values [D, S, F] and the times of the steps. Raises UsageError where a time lies between two steps, or two rows
    of a site at one."""
    placed = []
    for site in sites:
        place_R = calendar.places(site.times_R)
        cell_R = place_R.round()
        off = np.flatnonzero(np.abs(place_R - cell_R) > MOST_OFF)
        if len(off):
            unit = " seconds" if calendar.dated else ""
            raise UsageError(
                f"timeseries: {_where(found, site.row_R[off[0]])}: this time does not fit the most frequent step of "
                f"{calendar.step:g}{unit}; times must be evenly spaced, with the same step in all files"
            )
        placed.append(cell_R.astype(np.int64))
    first, last = min(int(c.min()) for c in placed), max(int(c.max()) for c in placed) + 1
    check_memory("timeseries", (last - first) * len(sites) * sites[0].values_RF.shape[1])
    times_D = calendar.times(first, last)
    open_D = calendar.is_open(times_D)
    step_D = np.cumsum(open_D) - 1
    values_DSF = np.full((int(open_D.sum()), len(sites), sites[0].values_RF.shape[1]), np.nan, dtype=np.float32)
    doubled, closed = set(), 0
    for s, (site, cell_R) in enumerate(zip(sites, placed, strict=True)):
        keep_R = open_D[cell_R - first]
        closed += int((~keep_R).sum())
        step_R, values_RF, row_R = step_D[cell_R - first][keep_R], site.values_RF[keep_R], site.row_R[keep_R]
        times_R = site.times_R[keep_R]
        order_R = np.argsort(step_R, kind="stable")
        again = order_R[1:][np.diff(step_R[order_R]) == 0]  # rows at the time of another
        if len(again):
            _check_twice(found, step_R, values_RF, times_R, row_R, again, calendar)
            doubled |= {str(np.datetime64(int(t), "s"))[:10] for t in times_R[again]}
            frame = pd.DataFrame(values_RF).groupby(step_R).mean()
            step_R, values_RF = frame.index.to_numpy(), frame.to_numpy()
        values_DSF[step_R, s] = values_RF
    if doubled:
        days = ", ".join(sorted(doubled)[:3])
        notes.append(f"duplicate times, such as when clocks are set back, are averaged ({days})")
    if closed:
        notes.append(f"rows on days without regular measurements are left out ({closed:,})")
    return values_DSF, times_D[open_D]


def _check_twice(
    found: Sequence[Timed],
    step_R: np.ndarray,
    values_RF: np.ndarray,
    times_R: np.ndarray,
    row_R: np.ndarray,
    again: np.ndarray,
    calendar: Calendar,
) -> None:
    """Raises UsageError where a time is there twice, unless both rows are the same or clocks were set back then: in the
    first hours of one day a year."""
    days = np.unique(times_R[again] // DAY)
    years = days.astype("datetime64[D]").astype("datetime64[Y]") if calendar.dated else days
    if (
        calendar.dated
        and calendar.step < DAY
        and (times_R[again] % DAY < 4 * 3600).all()
        and len(set(years)) == len(days)
    ):
        return
    for second in np.sort(again):
        first = int(np.flatnonzero(step_R == step_R[second])[0])
        if not np.array_equal(values_RF[first], values_RF[second], equal_nan=True):
            line = _where(found, row_R[first]).rpartition(" ")[2]
            raise UsageError(f"timeseries: {_where(found, row_R[second])}: the time of line {line} is duplicated")


def check_memory(name: str, count: int) -> None:
    """Raises UsageError where so many floats are more than the machine has: it would kill the process instead."""
    if 4 * count > memory():
        raise UsageError(
            f"{name}: {count:,} numbers do not fit into memory: lower --history, or check the table for a wrong time"
        )


# ---- what is said ----------------------------------------------------------------------------------------------------


def _notes(
    found: Sequence[Timed],
    order: str | None,
    left_out: Sequence[str],
    layout: str,
    names: Sequence[str],
    calendar: Calendar,
) -> list[str]:
    """What was found in the files that could have been otherwise."""
    read = Counter(note for one in found for note in one.table.notes)
    said = [note for note, _ in read.most_common(MOST_NOTES)] + ["..."] * (len(read) > MOST_NOTES)
    if order == "":
        said.append("dates in another order in each file")
    elif order not in (None, "ymd") and any(len({id(a) for a in one.by_order.values()}) > 0 for one in found):
        said.append(f"dates with the {WRITTEN[order]}")
    notes = [f"tables: {', '.join(said)}"] * bool(said)
    used = [name for name in left_out if name != layout]
    if used:
        notes.append(f"columns with text, and columns that are not in all files, are left out: {', '.join(used[:5])}")
    if layout == "columns":
        notes.append(
            f"each of the {len(names)} columns is a site; if they are quantities measured at one site, add --sites "
            "files"
        )
    elif layout != "files":
        notes.append(f"the column {layout!r} contains the site; --sites NAME chooses another")
        if nowhere := sum(int((one.table.cells[layout] == "").sum()) for one in found):
            notes.append(f"rows with an empty {layout!r} are left out ({nowhere:,})")
    if len(names) > 1 and layout != "columns":
        notes.append(
            f"forecasting {names[0]} from its past and from {', '.join(names[1:6])}; --target_column chooses another"
        )
    if calendar.closed:
        notes.append(f"time steps: {calendar.words} without {calendar.closed}, which have no measurements")
    elif calendar.months:
        notes.append(f"time steps: {calendar.words}")
    return notes
