"""List all runs in a folder as a table: a row for each run, with mean and standard deviation over its seeds.

Reads only what the runs recorded.
"""

from __future__ import annotations

import argparse
import dataclasses
import difflib
import math
import os
import re
import statistics
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from decentralized.utils.config.parser import Parser
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.errors import UsageError
from decentralized.utils.process.command import command, leave
from decentralized.utils.stored.folder_reader import RunFolder
from decentralized.utils.stored.run_files import PathLike
from decentralized.utils.stored.run_result import Metric, spell_metric
from decentralized.utils.stored.stage_folders import seeds_of, stages_of
from decentralized.visualization.drawing.fonts import measure_text
from decentralized.visualization.drawing.measures import bytes_text, setting_text
from decentralized.visualization.spreadsheet import write_table

DEEPEST = 6  # folders below the one that is named
MOST_DIFFERENT = 8  # settings with a column of their own in a terminal
PRUNED = ("prune_steps", "val_folds", "prune_scope")  # settings that say how a stage 2 was pruned
TELLING = ("dataset_path", *PRUNED)  # of what changes no results by itself these say how a run was trained, and
MACHINE = ("machine", "split")  # these groups how fast
# 'pruning' and 'kept' say what a stage 2 was, and a row is all seeds.
ASIDE = {"seed", "seeds", "keep_samples"} | {
    flag.name for flag in dataclasses.fields(PruningConfig)
    if not flag.metadata["changes_results"] and flag.name not in TELLING and flag.metadata["group"] not in MACHINE
}  # fmt: skip

EXAMPLES = """
examples:
  python -m visualization.runs results                          every run, by name
  python -m visualization.runs results --sort accuracy          the best first
  python -m visualization.runs results --where mode=ring lr=0.1 those with these settings
  python -m visualization.runs results --csv runs.csv           every setting and value, in full precision
  python -m visualization.runs results --html results/index.html   a sortable page with links to the reports
  python -m visualization.runs results --table results.tex      a table for a paper (.md: for a README)
"""


@dataclass
class Row:
    """Hold a run, or its seeds together. ``values``: the result of each seed, in the unit of ``metric``."""

    name: str
    folder: Path
    config: dict[str, Any]
    metric: dict[str, Any]
    values: list[float]
    rounds: float
    bytes: float
    seconds: float
    lds: dict[str, float] = field(default_factory=dict)

    @property
    def mean(self) -> float:
        """Return the mean of the metric over seeds; NaN where no seed has ended."""
        return statistics.mean(self.values) if self.values else math.nan

    @property
    def deviation(self) -> float:
        """Return its sample standard deviation; NaN for a single seed."""
        return statistics.stdev(self.values) if len(self.values) > 1 else math.nan

    @property
    def best(self) -> tuple[str, float]:
        """Return the method whose scores predict retraining best, and its LDS."""
        known = {name: value for name, value in self.lds.items() if name != "random" and math.isfinite(value)}
        name = max(known, key=known.__getitem__, default="")
        return name, known.get(name, math.nan)


def find_runs(root: PathLike) -> list[Row]:
    """Return the runs in ``root`` and the folders below it, by name. Raises UsageError where there are none or one
    is damaged."""
    root = Path(root)
    if not root.is_dir():
        raise UsageError(f"there is no folder {root}; name the one that holds runs, such as results")
    rows = [row for folder in _folders(root, DEEPEST) for row in rows_of(folder, root)]
    if not rows:
        raise UsageError(f"there is no run in {root}: python main.py makes one")
    return rows


def _folders(folder: Path, depth: int) -> Iterator[Path]:
    """Return the run folders in a folder, itself included, by name."""
    if RunFolder(folder).has_metrics:
        yield folder.parent
        return
    inner = sorted(path for path in folder.iterdir() if path.is_dir() and not path.is_symlink())
    own = [path for path in inner if RunFolder(path).is_seed or re.match(r"stage\d", path.name)]
    beside = ("influence", "plots", "jobs", *(["alone"] if own else []))  # of the run in this folder
    others = [path for path in inner if path not in own and path.name not in beside]
    found = [run for path in others for run in (_folders(path, depth - 1) if depth else ())]
    if stages_of(folder) or (seeds_of(folder) and not found):
        yield folder
    else:  # a run may be called seed-5, beside others
        found += [run for path in own for run in (_folders(path, depth - 1) if depth else ())]
    yield from sorted(found)


def rows_of(folder: Path, root: Path) -> list[Row]:
    """Return the row of a run, and of each of its prunings."""
    runs = seeds_of(folder) or [folder]
    names = sorted({stage.name for run in runs for stage in stages_of(run)})
    lds = {name: mean for name, (mean, _) in RunFolder(folder).read_lds().items()}
    rows = []
    for name in names:
        stages = [stage for run in runs if (stage := RunFolder(run / name)).has_metrics]
        label = folder.resolve().name if folder in (root, root.parent) else os.path.relpath(folder, root)
        row = _row(label if stages[0].is_stage1 else f"{label} {name}", folder, stages)
        row.lds = lds if stages[0].is_stage1 else {}
        rows.append(row)
    return rows


def _row(label: str, folder: Path, stages: Sequence[RunFolder]) -> Row:
    """Return the row of a stage, with all its seeds."""
    setup = stages[0].read_setup()
    config, pruning = setup["config"], setup["pruning"] or {}
    config = {name: value for name, value in config.items() if pruning or name not in PRUNED}
    config = {**config, "pruning": pruning.get("algorithm"), "kept": pruning.get("ratio"), "seeds": len(stages)}
    results = [result for stage in stages if (result := stage.read_result())]
    metric = vars(results[0].metric if results else Metric(""))
    values = [float(one.value) for one in results if one.value is not None and one.metric.name == metric["name"]]

    def mean(name: str) -> float:
        known = [float(value) for result in results if not math.isnan(value := getattr(result, name))]
        return statistics.mean(known) if known else math.nan

    return Row(label, folder, config, metric, values, mean("rounds"), mean("bytes"), mean("seconds"))


def differing(rows: Sequence[Row]) -> list[str]:
    """Return the settings in which the runs that have them differ, in the order of the flags."""
    names = dict.fromkeys(name for row in rows for name in row.config if name not in ASIDE)
    return [name for name in names if len({setting_text(row.config[name]) for row in rows if name in row.config}) > 1]


def chosen(rows: Sequence[Row], where: Sequence[str]) -> list[Row]:
    """Return the runs that have these settings (``name=value``). Raises UsageError of a setting that no run has."""
    known = dict.fromkeys(name for row in rows for name in row.config)
    wanted = []
    for text in where:
        name, equals, value = text.partition("=")
        name = name.strip().lstrip("-")
        if not equals:
            raise UsageError(f"--where {text}: say setting=value, such as mode=ring")
        if name not in known:
            raise _unknown("setting", name, known)
        wanted.append((name, value.strip()))
    found = [row for row in rows if all(_same(setting_text(row.config.get(name)), value) for name, value in wanted)]
    if not found:
        raise UsageError(f"none of the {len(rows)} runs has {' and '.join(where)}")
    return found


def _unknown(what: str, name: str, known: Iterable[str]) -> UsageError:
    near = difflib.get_close_matches(name, known, n=1)
    hint = f"did you mean '{near[0]}'?" if near else "config.json of a run has them all"
    return UsageError(f"no run has a {what} '{name}'; {hint}")


def _same(a: str, b: str) -> bool:
    """Return whether two settings are the same text, or the same number."""
    try:
        return a == b or float(a) == float(b)
    except ValueError:
        return False


def sorted_by(rows: Sequence[Row], name: str | None, reverse: bool) -> list[Row]:
    """Return the runs by a column (``name``, a metric, ``rounds``, ``bytes``, ``seconds``, ``LDS``) or a setting.

    The smallest is first, or the best where it is a metric. ``reverse``: the largest first. Unknown values stay last.
    """
    if name is None:
        return list(rows)[:: -1 if reverse else 1]
    keys: dict[str, Callable[[Row], Any]] = {
        "name": lambda row: row.name, "rounds": lambda row: row.rounds, "bytes": lambda row: row.bytes,
        "seconds": lambda row: row.seconds, "lds": lambda row: row.best[1], "metric": lambda row: row.mean,
    }  # fmt: skip
    metrics = {row.metric["name"]: row.metric for row in rows if row.metric["name"]}
    titles = [f"test {spell_metric(metric)}".lower() for metric in metrics]
    keys |= {key: lambda row: row.mean for key in (*metrics, *titles)}
    settings = dict.fromkeys(key for row in rows for key in row.config)
    wanted = name.lower() if name.lower() in keys else name.lstrip("-")
    if wanted not in keys and wanted not in settings:
        raise _unknown("column", name, {**keys, **settings})
    get = keys.get(wanted, lambda row: row.config.get(wanted))
    number = all(isinstance(get(row), int | float | None) for row in rows)
    if wanted in ("metric", *metrics, *titles):
        reverse = reverse or all(metric["higher_is_better"] for metric in metrics.values())

    def known(row: Row) -> bool:
        return get(row) is not None and not (isinstance(get(row), float) and math.isnan(get(row)))

    there = sorted(filter(known, rows), key=get if number else lambda row: str(get(row)), reverse=reverse)
    return there + [row for row in rows if not known(row)]


def find_best(rows: Sequence[Row]) -> list[Row]:
    """Return the run with the best metric, or all that share it; where runs have different metrics, those of each."""
    best: dict[str, float] = {}
    for row in rows:
        if not math.isnan(row.mean):
            choose = max if row.metric["higher_is_better"] else min
            best[row.metric["name"]] = choose(row.mean, best.get(row.metric["name"], row.mean))
    return [row for row in rows if row.mean == best.get(row.metric["name"])]


# ---- what is shown ------------------------------------------------------------------------------


def spell_setting(value: object) -> str:
    """Return a setting as a reader expects it: 10, where the record has 10.0."""
    return f"{value:.12g}" if isinstance(value, float) else setting_text(value)


def _figure(value: float, spec: str = ".4g") -> str:
    return "" if math.isnan(value) else f"{value:{spec}}"


def _result(row: Row) -> str:
    """Return the metric with its deviation."""
    if not row.values:
        return "not finished"
    spec = ".4f" if row.metric["name"] == "accuracy" else ".4g"
    spread = "" if math.isnan(row.deviation) else f" ± {row.deviation:{spec}}"
    return f"{row.mean:{spec}}{spread}"


def columns_of(rows: Sequence[Row], settings: Sequence[str]) -> list[str]:
    """Return the names of the columns."""
    metrics = list(dict.fromkeys(f"test {spell_metric(row.metric['name'])}" for row in rows if row.metric["name"]))
    seeds = ["seeds"] if any(len(row.values) > 1 for row in rows) else []
    return ["run", *settings, *(metrics if len(metrics) == 1 else ["test metric"]), *seeds, "rounds", "bytes",
            "seconds", *(["LDS"] if any(row.lds for row in rows) else [])]  # fmt: skip


def cells_of(row: Row, columns: Sequence[str], settings: Sequence[str]) -> list[str]:
    """Return the texts of a row."""
    name, lds = row.best
    result = _result(row)
    if "test metric" in columns and row.values:
        result = f"{spell_metric(row.metric['name'])} {result}"
    cells = [row.name, *(spell_setting(row.config.get(key)) for key in settings), result]
    cells += [str(len(row.values))] if "seeds" in columns else []
    cells += [_figure(row.rounds, "g"), bytes_text(row.bytes), _figure(row.seconds, ".3g")]
    return cells + ([f"{name} {lds:.2f}" if name else ""] if "LDS" in columns else [])


def table(rows: Sequence[Row]) -> str:
    """Return the rows in columns, for a terminal."""
    settings = differing(rows)
    left_out, settings = settings[MOST_DIFFERENT:], settings[:MOST_DIFFERENT]
    columns = columns_of(rows, settings)
    cells = [columns, *(cells_of(row, columns, settings) for row in rows)]
    widths = [max(measure_text(line[c]) for line in cells) for c in range(len(columns))]
    padded = ([cell + " " * (width - measure_text(cell)) for cell, width in zip(line, widths, strict=True)]
              for line in cells)  # fmt: skip
    lines = ["  ".join(line).rstrip() for line in padded]
    if left_out:
        lines.append(f"They differ in {', '.join(left_out)} as well: --csv and --html have all columns.")
    return "\n".join(lines)


def write_csv(path: PathLike, rows: Sequence[Row]) -> None:
    """Write every setting and result, in all digits."""
    settings = [name for name in dict.fromkeys(name for row in rows for name in row.config) if name != "seeds"]
    methods = sorted({name for row in rows for name in row.lds})
    figures = ["run", "metric", "mean", "deviation", "seeds", "rounds", "bytes", "seconds"]
    lines = [[*figures, *(f"LDS {name}" for name in methods), *settings]]
    for row in rows:
        numbers = [row.mean, row.deviation, row.config["seeds"], row.rounds, row.bytes, row.seconds]
        numbers += [row.lds.get(name, math.nan) for name in methods]
        shown = ["" if isinstance(value, float) and math.isnan(value) else repr(value) for value in numbers]
        own = [setting_text(row.config.get(name)) for name in settings]
        lines.append([row.name, row.metric["name"], *shown, *own])
    write_table(path, lines)


def write_index(path: PathLike, rows: Sequence[Row], title: str, picture: Path | None = None) -> Path:
    """Write a page with all runs, which sorts, and links to their reports; ``picture``: a plot of them, a PNG file."""
    from decentralized.visualization.report.html_page import Cell, Picture, Report, Section, Table, Text, address, write

    settings, lines, best = differing(rows), [], find_best(rows) if len(rows) > 1 else []
    columns = columns_of(rows, settings)
    for row in rows:
        report = RunFolder(row.folder).report_path
        link = address(report, Path(path)) if report.is_file() else ""
        numbers = {"seeds": len(row.values), "rounds": row.rounds, "bytes": row.bytes, "seconds": row.seconds}
        numbers["LDS"] = row.best[1]
        place = 1 + len(settings)
        cells = []
        for k, (column, text) in enumerate(zip(columns, cells_of(row, columns, settings), strict=True)):
            value = row.mean if k == place else numbers.get(column, math.nan)
            if 0 < k < place and isinstance(row.config.get(column), int | float):
                value = float(row.config[column])
            text += " ★" * (k == place and any(row is one for one in best))
            cells.append(Cell(text, None if math.isnan(value) else value, link if k == 0 else ""))
        lines.append(cells)
    said = [Text(f"{len(rows)} runs in {title}; click on a heading to sort, on a name to open the report.")]
    if best:
        said.append(Text(f"★ marks the best: {', '.join(f'{row.name} ({_result(row)})' for row in best[:3])}."))
    sections = [Section("Runs", [Table("All runs", columns, lines)])]
    if picture is not None:
        sections.append(Section("Plot", [Picture(picture, "Results of the runs by their settings")]))
    return write(Report(title, said, sections), path)


def parser() -> Parser:
    """Return the parser of the command."""
    found = Parser(
        prog="python -m visualization.runs", description=__doc__, epilog=EXAMPLES,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )  # fmt: skip
    found.add_argument("folder", nargs="?", default="results", help="folder that holds runs [results]")
    found.add_argument("--where", nargs="+", default=[], metavar="NAME=VALUE", help="only runs with these settings")
    found.add_argument(
        "--sort", metavar="COLUMN", help="a setting, the metric (the best first), rounds, bytes, seconds or LDS [name]"
    )
    found.add_argument("--reverse", action="store_true", help="the largest first")
    found.add_argument("--csv", metavar="FILE", help="write every setting and value there, in full precision")
    found.add_argument("--html", metavar="FILE", help="write a sortable HTML page with links to the reports")
    found.add_argument(
        "--table", metavar="FILE", type=Path, help="write a table for a paper there: LaTeX (FILE.tex) or Markdown (.md)"
    )
    return found


@command
def main(argv: Sequence[str] | None = None) -> None:
    """Print or write."""
    arguments = parser().parse_args(argv)
    rows = sorted_by(chosen(find_runs(arguments.folder), arguments.where), arguments.sort, arguments.reverse)
    if arguments.csv:
        write_csv(arguments.csv, rows)
        print(f"{len(rows)} runs: {arguments.csv}")
    if arguments.html:
        print(f"{len(rows)} runs: {write_index(arguments.html, rows, str(arguments.folder))}")
    if arguments.table:
        from decentralized.visualization.paper_table import write_paper_table

        write_paper_table(arguments.table, rows)
        print(f"{len(rows)} runs: {arguments.table}")
    if not arguments.csv and not arguments.html and not arguments.table:
        print(table(rows))


if __name__ == "__main__":
    leave(main())
