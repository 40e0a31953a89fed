"""Tables of runs for a terminal, a spreadsheet and a page."""

from __future__ import annotations

import difflib
import math
import shutil
import textwrap
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path

from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.pruning_sentences import spell_method
from decentralized.storage.run_files import PathLike
from decentralized.storage.run_result import Metric, spell_metric
from decentralized.storage.sentences import align_columns, format_value
from decentralized.utils.errors import UsageError
from decentralized.utils.wording import count_noun
from decentralized.visualization.drawing.fonts import measure_text
from decentralized.visualization.drawing.measures import bytes_text, setting_text
from decentralized.visualization.reading.run_names import (
    PATHS,
    get_given_name,
    list_own_names,
    name_data,
    name_rows,
    phrase_settings,
    spell_settings,
)
from decentralized.visualization.reading.run_rows import FIGURES, Row, find_best, group_comparable
from decentralized.visualization.reading.stage_groups import add_progress
from decentralized.visualization.reading.varied_settings import (
    OF_PRUNING,
    choose_settings,
    list_left_out,
    spell_setting,
)
from decentralized.visualization.report.html_page import Cell, Picture, Report, Section, Table, Text, address, write
from decentralized.visualization.spreadsheet import write_table

USUAL_WIDTH = 100  # letters of a line, where the output is no terminal
NARROWEST = 14  # letters of a column that is wrapped
GAP = 2  # letters between the columns of align_columns
Column = list[str]  # its heading, and then a text for each run


def read_columns(rows: Sequence[Row], names: Sequence[str]) -> list[str]:
    """Return the columns that these names mean. Raises UsageError of a name that is none."""
    metrics = [row.metric["name"] for row in rows if row.metric["name"]]
    results = ["metric", *metrics, *(f"test {spell_metric(metric)}" for metric in metrics)]
    known = {name: name for name in ("run", "run_name", "data", *FIGURES, *(key for row in rows for key in row.config))}
    known |= {"name": "run"} | dict.fromkeys(results, "result")
    columns = {name.lower(): column for name, column in known.items()}
    for name in names:
        if name.lower() not in columns:
            choices = f"choose from run, data, {', '.join(FIGURES)} and the settings in config.json of a run"
            raise unknown_column("column", name, known, choices)
    return list(dict.fromkeys(columns[name.lower()] for name in names))


def unknown_column(what: str, name: str, known: Iterable[str], choices: str = "") -> UsageError:
    """Return the error for a column or a setting that no run has."""
    near = difflib.get_close_matches(name, known, n=1)
    hint = f"did you mean '{near[0]}'?" if near else choices or "config.json of a run has them all"
    return UsageError(f"no run has a {what} '{name}'; {hint}")


def _figure(value: float, spec: str = ".4g") -> str:
    return "" if math.isnan(value) else f"{value:{spec}}"


def _result(row: Row) -> str:
    """Return the metric with its deviation."""
    if not row.values:
        return row.progress or "no value"
    deviation = None if math.isnan(row.deviation) else row.deviation
    return add_progress(format_value(Metric(**row.metric), row.mean, deviation), row.progress)


def _list_details(rows: Sequence[Row]) -> list[str]:
    """Return the columns that follow the result, the most important first."""
    columns = []
    if any(len(row.values) > 1 for row in rows):
        columns.append("seeds")
    if any(row.lds for row in rows):
        columns.append("LDS")
    return [*columns, "rounds", "bytes", "seconds"]


def spell_column(rows: Sequence[Row], column: str) -> Column:
    """Return the heading of a column, and then its text for each run."""
    if column == "data":
        return [column, *name_data(rows)]
    if column == "run_name":
        return ["run", *list_own_names(rows)]
    if column == "result":
        metrics = {row.metric["name"] for row in rows if row.metric["name"]}
        if len(metrics) == 1:
            return [f"test {spell_metric(metrics.pop())}", *map(_result, rows)]
        named = (f"{spell_metric(row.metric['name'])} {_result(row)}" if row.values else _result(row) for row in rows)
        return ["test metric", *named]
    texts: dict[str, Callable[[Row], str]] = {
        "run": lambda row: row.name,
        "seeds": lambda row: str(len(row.values)),
        "rounds": lambda row: _figure(row.rounds, "g"),
        "bytes": lambda row: bytes_text(row.bytes),
        "seconds": lambda row: _figure(row.seconds, ".3g"),
        "LDS": lambda row: f"{spell_method(row.best[0])} {row.best[1]:.2f}" if row.best[0] else "",
    }
    if column in texts:
        return [column, *map(texts[column], rows)]
    if column in PATHS:
        return [column, *(spell_setting(row.config.get(column)) for row in rows)]
    return [column, *spell_settings(rows, column)]


def table(rows: Sequence[Row], columns: Sequence[str] | None = None) -> str:
    """Return runs as a table for the terminal.

    ``columns`` takes the names that --columns takes. The default is the settings that differ, the result, and as many
    further columns as fit the terminal.
    """
    if columns:
        return _align([spell_column(rows, column) for column in read_columns(rows, columns)])
    width = shutil.get_terminal_size((USUAL_WIDTH, 24)).columns
    settings = choose_settings(rows)
    shown = _spell_main_columns(rows, settings, width)
    left_out = []
    for detail in _list_details(rows):
        column = spell_column(rows, detail)
        if _measure_table([*shown, column]) <= width:
            shown.append(column)
        else:
            left_out.append(detail)
    notes = []
    if not all(map(get_given_name, rows)):
        notes.append("--columns run result shows the folders.")
    left_out += list_left_out(rows, settings)
    if left_out:
        notes.append(f"Left out: {', '.join(left_out)}. --columns chooses; --csv and --html have all.")
    lines = [line for note in notes for line in textwrap.wrap(note, width, break_on_hyphens=False)]
    return "\n".join([_align(shown, width), *lines])


def _spell_main_columns(rows: Sequence[Row], settings: Sequence[str], width: int) -> list[Column]:
    """Return the names, settings and results of the runs. Settings share one column where theirs would be too wide."""
    own_names = spell_column(rows, "run_name")
    names = [own_names] if any(own_names[1:]) else []
    result = spell_column(rows, "result")
    if not names and not settings:  # a single run
        return [["run", *name_rows(rows)], result]
    columns = [*names, *(spell_column(rows, name) for name in settings), result]
    of_training = [name for name in settings if name not in OF_PRUNING]
    if _measure_table(columns) <= width or not of_training:
        return columns
    of_pruning = [spell_column(rows, name) for name in settings if name in OF_PRUNING]
    return [*names, ["settings", *phrase_settings(rows, of_training)], *of_pruning, result]


def _measure_column(column: Column) -> int:
    return max(map(measure_text, column))


def _measure_table(columns: Sequence[Column]) -> int:
    return sum(map(_measure_column, columns)) + GAP * (len(columns) - 1)


def _align(columns: Sequence[Column], width: float = math.inf) -> str:
    """Return columns side by side. Where they exceed the width, the texts of the widest ones go on in further lines."""
    widths = [_measure_column(column) for column in columns]
    excess = _measure_table(columns) - width
    while excess > 0 and max(widths) > NARROWEST:
        widths[widths.index(max(widths))] -= 1
        excess -= 1
    wrapped = [[_wrap(text, room) for text in column] for column, room in zip(columns, widths, strict=True)]
    return align_columns(list(zip(*wrapped, strict=True)), is_left=True)


def _wrap(text: str, width: int) -> str:
    """Return a text as lines of this width, of which the later ones are indented."""
    if measure_text(text) <= width:
        return text
    letters = width if measure_text(text) <= len(text) else width // 2  # letters of East Asia are twice as wide
    return textwrap.fill(text, letters, subsequent_indent=" ", break_on_hyphens=False)


def write_csv(path: PathLike, rows: Sequence[Row]) -> None:
    """Write every setting and result, in all digits."""
    settings = [name for name in dict.fromkeys(name for row in rows for name in row.config) if name != "seeds"]
    methods = sorted({name for row in rows for name in row.lds})
    figures = ["run", "metric", "mean", "deviation", "seeds", "rounds", "bytes", "seconds", "unfinished"]
    lines = [[*figures, *(f"LDS {name}" for name in methods), *settings]]
    for row in rows:
        numbers = [row.mean, row.deviation, row.config["seeds"], row.rounds, row.bytes, row.seconds, row.unfinished]
        numbers += [row.lds.get(name, math.nan) for name in methods]
        shown = ["" if isinstance(value, float) and math.isnan(value) else repr(value) for value in numbers]
        own = [setting_text(row.config.get(name)) for name in settings]
        lines.append([row.name, row.metric["name"], *shown, *own])
    write_table(path, lines)


def write_index(
    path: PathLike, rows: Sequence[Row], title: str, picture: Path | None = None, columns: Sequence[str] | None = None
) -> Path:
    """Write a page with a sortable table of all runs and links to their reports. ``picture``: a PNG plot of them."""
    names = [_label_row(row, name) for row, name in zip(rows, name_rows(rows), strict=True)]
    if columns:
        columns = read_columns(rows, columns)
        column_texts = [spell_column(rows, column) for column in columns]
    else:
        default_columns = _list_page_columns(rows)
        columns = ["run", *default_columns]
        column_texts = [["run", *names], *(spell_column(rows, column) for column in default_columns)]
    headings, *row_texts = zip(*column_texts, strict=True)
    best_rows = find_best(rows) if "result" in columns else []
    link_column = "run" if "run" in columns else columns[0]

    lines = []
    for row, texts in zip(rows, row_texts, strict=True):
        report = RunFolder(row.folder).report_path
        links = {link_column: address(report, Path(path))} if report.is_file() else {}
        lines.append(_make_cells(row, columns, texts, links, is_best=_is_among(row, best_rows)))

    place = "a name" if link_column == "run" else "the first column"
    count = count_noun(len(rows), "run")
    introduction = [Text(f"{count} in {title}; click on a heading to sort, on {place} to open the report.")]
    if best_rows:
        introduction.append(Text(_explain_stars(rows, names, best_rows)))
    sections = [Section("Runs", [Table("All runs", list(headings), lines)])]
    if picture is not None:
        sections.append(Section("Plot", [Picture(picture, "Results of the runs by their settings")]))
    return write(Report(title, introduction, sections), path)


def _make_cells(
    row: Row, columns: Sequence[str], texts: Sequence[str], links: dict[str, str], is_best: bool
) -> list[Cell]:
    """Return the cells of a run on the page, each with its text, the number that it sorts by, and its link."""
    numbers = {name: float(value) for name, value in row.config.items() if isinstance(value, int | float)}
    figures = (row.mean, len(row.values), row.rounds, row.bytes, row.seconds, row.best[1])
    numbers |= dict(zip(FIGURES, figures, strict=True))
    cells = []
    for column, text in zip(columns, texts, strict=True):
        number = numbers.get(column, math.nan)
        star = " ★" if column == "result" and is_best else ""
        cells.append(Cell(text + star, None if math.isnan(number) else number, links.get(column, "")))
    return cells


def _explain_stars(rows: Sequence[Row], names: Sequence[str], best_rows: Sequence[Row]) -> str:
    """Return the sentence that says what a star means. It names the best runs if all runs are comparable."""
    if len(group_comparable(rows)) > 1:
        return "★ marks the best among runs with the same data and metric."
    winners = [f"{name} ({_result(row)})" for row, name in zip(rows, names, strict=True) if _is_among(row, best_rows)]
    return f"★ marks the best: {'; '.join(winners[:3])}."


def _is_among(row: Row, rows: Sequence[Row]) -> bool:
    """Return whether this very row, and not only an equal one, is among the rows."""
    return any(row is other for other in rows)


def _label_row(row: Row, name: str) -> str:
    """Return the name that a user gave a run, with its pruning; without one, the ``name`` made of its settings."""
    if not (given_name := get_given_name(row)):
        return name
    return f"{given_name}, {phrase_settings([row], OF_PRUNING)[0]}" if row.config.get("pruning") else given_name


def _list_page_columns(rows: Sequence[Row]) -> list[str]:
    """Return the default columns of a page: the settings that differ, the results, and those of the machine."""
    settings = choose_settings(rows)
    return [*settings, "result", *_list_details(rows), *list_left_out(rows, settings)]
