"""Tables of runs for a terminal, a spreadsheet and a page."""

from __future__ import annotations

import difflib
import math
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path

from decentralized.utils.errors import UsageError
from decentralized.utils.stored.folder_reader import RunFolder
from decentralized.utils.stored.run_files import PathLike
from decentralized.utils.stored.run_result import spell_metric
from decentralized.visualization.drawing.fonts import measure_text
from decentralized.visualization.drawing.measures import bytes_text, setting_text
from decentralized.visualization.reading.run_names import get_given_name, name_data
from decentralized.visualization.reading.run_rows import FIGURES, Row, differing, find_best, group_comparable
from decentralized.visualization.reading.stage_groups import add_progress
from decentralized.visualization.reading.varied_settings import spell_setting
from decentralized.visualization.spreadsheet import write_table

MOST_DIFFERENT = 8  # settings with a column of their own in a terminal


def read_columns(rows: Sequence[Row], names: Sequence[str]) -> list[str]:
    """Return the columns that these names mean. Raises UsageError of a name that is none."""
    metrics = [row.metric["name"] for row in rows if row.metric["name"]]
    results = ["metric", *metrics, *(f"test {spell_metric(metric)}" for metric in metrics)]
    known = {name: name for name in ("run", "data", *FIGURES, *(key for row in rows for key in row.config))}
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
    spec = ".4f" if row.metric["name"] == "accuracy" else ".4g"
    spread = "" if math.isnan(row.deviation) else f" ± {row.deviation:{spec}}"
    return add_progress(f"{row.mean:{spec}}{spread}", row.progress)


def list_columns(rows: Sequence[Row], settings: Sequence[str]) -> list[str]:
    """Return the columns that a terminal and a page have by default."""
    seeds = ["seeds"] * any(len(row.values) > 1 for row in rows)
    return ["run", *settings, "result", *seeds, "rounds", "bytes", "seconds", *["LDS"] * any(row.lds for row in rows)]


def spell_column(rows: Sequence[Row], column: str) -> list[str]:
    """Return the heading of a column, and then its text for each run."""
    if column == "data":
        return [column, *name_data(rows)]
    if column == "run_name":
        return ["run", *map(get_given_name, rows)]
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
        "LDS": lambda row: "{} {:.2f}".format(*row.best) if row.best[0] else "",
    }
    return [column, *map(texts.get(column, lambda row: spell_setting(row.config.get(column))), rows)]


def table(rows: Sequence[Row], columns: Sequence[str] | None = None) -> str:
    """Return the rows in columns, for a terminal. ``columns``: names as for --columns."""
    settings = [] if columns else differing(rows)
    left_out = settings[MOST_DIFFERENT:]
    columns = read_columns(rows, columns) if columns else list_columns(rows, settings[:MOST_DIFFERENT])
    cells = list(zip(*(spell_column(rows, column) for column in columns), strict=True))
    widths = [max(measure_text(line[c]) for line in cells) for c in range(len(columns))]
    padded = ([cell + " " * (width - measure_text(cell)) for cell, width in zip(line, widths, strict=True)]
              for line in cells)  # fmt: skip
    lines = ["  ".join(line).rstrip() for line in padded]
    if left_out:
        lines.append(f"They differ in {', '.join(left_out)} as well: --columns chooses, --csv and --html have all.")
    return "\n".join(lines)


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
    """Write a page with all runs, which sorts, and links to their reports; ``picture``: a plot of them, a PNG file."""
    from decentralized.visualization.report.html_page import Cell, Picture, Report, Section, Table, Text, address, write

    columns = read_columns(rows, columns) if columns else list_columns(rows, differing(rows))
    head, *texts = zip(*(spell_column(rows, column) for column in columns), strict=True)
    lines, best = [], find_best(rows) if "result" in columns else []
    linked = "run" if "run" in columns else columns[0]
    for row, line in zip(rows, texts, strict=True):
        report = RunFolder(row.folder).report_path
        link = address(report, Path(path)) if report.is_file() else ""
        numbers = {name: float(value) for name, value in row.config.items() if isinstance(value, int | float)}
        figures = (row.mean, len(row.values), row.rounds, row.bytes, row.seconds, row.best[1])
        numbers |= dict(zip(FIGURES, figures, strict=True))
        cells = []
        for column, text in zip(columns, line, strict=True):
            value = numbers.get(column, math.nan)
            star = " ★" * (column == "result" and any(row is one for one in best))
            cells.append(Cell(text + star, None if math.isnan(value) else value, link if column == linked else ""))
        lines.append(cells)
    place = "a name" if linked == "run" else "the first column"
    said = [Text(f"{len(rows)} runs in {title}; click on a heading to sort, on {place} to open the report.")]
    if best and len(group_comparable(rows)) > 1:
        said.append(Text("★ marks the best among runs with the same data and metric."))
    elif best:
        said.append(Text(f"★ marks the best: {', '.join(f'{row.name} ({_result(row)})' for row in best[:3])}."))
    sections = [Section("Runs", [Table("All runs", list(head), lines)])]
    if picture is not None:
        sections.append(Section("Plot", [Picture(picture, "Results of the runs by their settings")]))
    return write(Report(title, said, sections), path)
