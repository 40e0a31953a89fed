"""The table of runs: its columns and their cells, for a terminal, a spreadsheet, a page and a paper."""

from __future__ import annotations

import difflib
import math
import re
import shutil
import textwrap
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path

from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.pruning_sentences import spell_method
from decentralized.storage.run_files import PathLike
from decentralized.storage.run_result import Metric, spell_metric
from decentralized.storage.sentences import format_value
from decentralized.utils.errors import UsageError
from decentralized.utils.wording import count_noun
from decentralized.visualization.drawing.measures import bytes_text, setting_text
from decentralized.visualization.reading.run_names import (
    PATHS,
    get_given_name,
    list_own_names,
    name_data,
    name_rows,
    phrase_settings,
    spell_flag,
    spell_settings,
)
from decentralized.visualization.reading.run_rows import FIGURES, Row, find_best, group_comparable
from decentralized.visualization.reading.stage_groups import add_progress
from decentralized.visualization.reading.varied_settings import (
    OF_PRUNING,
    choose_settings,
    find_alike,
    list_left_out,
    spell_setting,
)
from decentralized.visualization.report.html_page import Cell, Picture, Report, Section, Table, Text, address, write
from decentralized.visualization.spreadsheet import write_table
from decentralized.visualization.table_formats import (
    UNKNOWN,
    Column,
    format_text,
    measure_table,
    name_metric,
    write_markup,
)

USUAL_WIDTH = 100  # letters of a line, where the output is no terminal
DIGITS = 4  # significant ones of the largest result in a paper; accuracies have two decimals of a percentage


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
        return format_text([spell_column(rows, column) for column in read_columns(rows, columns)])
    width = shutil.get_terminal_size((USUAL_WIDTH, 24)).columns
    settings = choose_settings(rows)
    shown = _spell_main_columns(rows, settings, width)
    left_out = []
    for detail in _list_details(rows):
        column = spell_column(rows, detail)
        if measure_table([*shown, column]) <= width:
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
    return "\n".join([format_text(shown, width), *lines])


def _spell_main_columns(rows: Sequence[Row], settings: Sequence[str], width: int) -> list[Column]:
    """Return the names, settings and results of the runs. Settings share one column where theirs would be too wide."""
    own_names = spell_column(rows, "run_name")
    names = [own_names] if any(own_names[1:]) else []
    result = spell_column(rows, "result")
    if not names and not settings:  # a single run
        return [["run", *name_rows(rows)], result]
    columns = [*names, *(spell_column(rows, name) for name in settings), result]
    of_training = [name for name in settings if name not in OF_PRUNING]
    if measure_table(columns) <= width or not of_training:
        return columns
    of_pruning = [spell_column(rows, name) for name in settings if name in OF_PRUNING]
    return [*names, ["settings", *phrase_settings(rows, of_training)], *of_pruning, result]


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
    is_best = _mark_best(rows, columns)
    link_column = "run" if "run" in columns else columns[0]

    lines = []
    for row, texts, has_star in zip(rows, row_texts, is_best, strict=True):
        report = RunFolder(row.folder).report_path
        links = {link_column: address(report, Path(path))} if report.is_file() else {}
        lines.append(_make_cells(row, columns, texts, links, is_best=has_star))

    place = "a name" if link_column == "run" else "the first column"
    count = count_noun(len(rows), "run")
    introduction = [Text(f"{count} in {title}; click on a heading to sort, on {place} to open the report.")]
    if any(is_best):
        introduction.append(Text(_explain_stars(rows, names, is_best)))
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


def _explain_stars(rows: Sequence[Row], names: Sequence[str], is_best: Sequence[bool]) -> str:
    """Return the sentence that says what a star means. It names the best runs if all runs are comparable."""
    if len(group_comparable(rows)) > 1:
        return "★ marks the best among runs with the same data and metric."
    winners = [f"{name} ({_result(row)})" for row, name, has_star in zip(rows, names, is_best, strict=True) if has_star]
    return f"★ marks the best: {'; '.join(winners[:3])}."


def _mark_best(rows: Sequence[Row], columns: Sequence[str]) -> list[bool]:
    """Return for each run whether it is marked as the best. None is where the columns lack the result."""
    best_rows = find_best(rows) if "result" in columns else []
    return [any(row is best for best in best_rows) for row in rows]  # this very row, and not only an equal one


def _label_row(row: Row, name: str) -> str:
    """Return the name that a user gave a run, with its pruning; without one, the ``name`` made of its settings."""
    if not (given_name := get_given_name(row)):
        return name
    return f"{given_name}, {phrase_settings([row], OF_PRUNING)[0]}" if row.config.get("pruning") else given_name


def _list_page_columns(rows: Sequence[Row]) -> list[str]:
    """Return the default columns of a page: the settings that differ, the results, and those of the machine."""
    settings = choose_settings(rows)
    return [*settings, "result", *_list_details(rows), *list_left_out(rows, settings)]


# ---- for a paper ---------------------------------------------------------------------------------


def write_paper_table(path: Path, rows: Sequence[Row], columns: Sequence[str] | None = None) -> Path:
    """Write a table of runs, with mean and deviation of the metric over seeds; the best on the same data in bold.

    ``columns``: names as for --columns; by default those that tell the runs apart. The suffix of the path decides on
    the format. Raises UsageError where it is neither .tex nor .md.
    """
    if path.suffix.lower() not in (".tex", ".md"):
        raise UsageError(f"--table {path}: give the name of a .tex (LaTeX) or .md (Markdown) file")
    shown = _list_paper_columns(rows, columns)
    write_markup(path, [_spell_paper_column(rows, column) for column in shown], _mark_best(rows, shown))
    return path


def list_notes(rows: Sequence[Row], columns: Sequence[str] | None = None) -> list[str]:
    """Return lines for the author of a table: which data the numbered names mean, and which settings it leaves out."""
    shown, notes = _list_paper_columns(rows, columns), dict[str, str]()
    for name, row in zip(name_data(rows), rows, strict=True):
        if "data" in shown and re.search(r" \(\d+\)$", name):
            notes.setdefault(name, f"{name} is {row.source[1] or row.source[0]}, as in the run {row.name}")
    lines = sorted(notes.values())
    if not columns and (left_out := list_left_out(rows, shown)):
        lines.append(f"Left out, though the runs differ in them: {', '.join(left_out)}.")
        lines.append(f"--columns chooses; this table has --columns {' '.join(shown)}")
    return lines


def choose_columns(rows: Sequence[Row]) -> list[str]:
    """Return the default columns for a paper: the settings that differ, and the result.

    Names are there where a user gave them all, or where no setting tells two rows apart.
    """
    columns = choose_settings(rows)
    if all(map(get_given_name, rows)) or any(find_alike(rows, columns)):
        columns.insert(0, "run_name")
    elif not columns:  # a single run
        columns.append("data")
    columns.append("result")
    if any(len(row.values) > 1 for row in rows):
        columns.append("seeds")
    return columns


def _list_paper_columns(rows: Sequence[Row], columns: Sequence[str] | None) -> list[str]:
    return read_columns(rows, columns) if columns else choose_columns(rows)


def _spell_paper_column(rows: Sequence[Row], column: str) -> Column:
    """Return a column with words in the place of flags, and a heading that begins with a capital."""
    if column == "result":
        heading, *texts = _spell_paper_results(rows)
    elif column in ("run", "run_name", "data", *FIGURES):
        heading, *texts = spell_column(rows, column)
    else:
        heading, texts = spell_flag(column), spell_settings(rows, column)
    if heading[:1].isascii():
        heading = heading[:1].upper() + heading[1:]
    return [heading, *texts]


def _spell_paper_results(rows: Sequence[Row]) -> list[str]:
    """Return the heading of the results, and then each; with its metric where these differ."""
    headings = [name_metric(Metric(**row.metric)) if row.values else "" for row in rows]
    alike = {id(row): group for group in group_comparable(rows) for row in group}
    texts = [_spell_paper_result(row, alike.get(id(row), ())) for row in rows]
    if len(different := set(filter(None, headings))) == 1:
        return [f"test {different.pop()}", *texts]
    pairs = zip(headings, texts, strict=True)
    return ["test result", *(f"{name}: {text}" if name else text for name, text in pairs)]


def _spell_paper_result(row: Row, alike: Sequence[Row]) -> str:
    """Return mean and deviation, with as many decimals as the rows of the same data and metric have."""
    if math.isnan(row.mean):
        return row.progress or UNKNOWN
    factor, decimals = (100, 2) if Metric(**row.metric).is_share else (1, 0)
    if factor == 1:
        largest = max((abs(one.mean) for one in alike if math.isfinite(one.mean)), default=0) or 1
        decimals = max(0, DIGITS - 1 - math.floor(math.log10(largest)))
    spread = "" if math.isnan(row.deviation) else f" ± {factor * row.deviation:.{decimals}f}"
    return add_progress(f"{factor * row.mean:.{decimals}f}{spread}", row.progress)
