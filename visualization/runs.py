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

from decentralized.utils.config.conditions import name_option
from decentralized.utils.config.parser import Parser
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.errors import UsageError
from decentralized.utils.process.command import command, leave
from decentralized.utils.stored.folder_reader import RunFolder
from decentralized.utils.stored.run_files import PathLike, read_json
from decentralized.utils.stored.run_result import Metric, spell_metric
from decentralized.utils.stored.stage_folders import seeds_of, stages_of
from decentralized.utils.user_code import is_own, parse_options, short
from decentralized.visualization.drawing.fonts import measure_text
from decentralized.visualization.drawing.measures import bytes_text, setting_text
from decentralized.visualization.reading.stage_groups import add_progress, group_stages
from decentralized.visualization.spreadsheet import write_table

DEEPEST = 6  # folders below the one that is named
MOST_DIFFERENT = 8  # settings with a column of their own in a terminal
PRUNED = ("prune_steps", "val_folds", "prune_scope")  # settings that say how a stage 2 was pruned
TELLING = ("dataset_path", *PRUNED)  # of what changes no results by itself these say how a run was trained, and
MACHINE = ("machine", "split")  # these groups how fast
# 'pruning' and 'kept' say what a stage 2 was, and a row is all seeds.
ASIDE = {"seed", "seeds", "keep_samples", "new_labels"} | {
    flag.name for flag in dataclasses.fields(PruningConfig)
    if not flag.metadata["changes_results"] and flag.name not in TELLING and flag.metadata["group"] not in MACHINE
}  # fmt: skip
FIGURES = ("result", "seeds", "rounds", "bytes", "seconds", "LDS")  # columns of what was measured
READERS = ("imagefolder", "audiofolder", "timeseries", "text", "table")  # they say what kind of data, not which
PREPARING = ("image_size", "image_fit", "sound_seconds", "sample_rate", "tokenizer", "vocabulary", "context")

EXAMPLES = """
examples:
  python -m visualization.runs results                          every run, by name
  python -m visualization.runs results --sort accuracy          the best first
  python -m visualization.runs results --where mode=ring lr=0.1 those with these settings
  python -m visualization.runs results --csv runs.csv           every setting and value, in full precision
  python -m visualization.runs results --html results/index.html   a sortable page with links to the reports
  python -m visualization.runs results --table results.tex      a table for a paper (.md: for a README)
  python -m visualization.runs results --columns data mode lr result   these columns, also with --html and --table
"""


@dataclass
class Row:
    """Hold a run, or its seeds together. ``values``: the result of each seed, in the unit of ``metric``.
    ``test_digests``: those of the inputs and the labels of its test set, where they are recorded.
    ``unfinished``: how many seeds have begun and not ended; ``progress`` says it in words. ``options``: the keys of
    ``config`` that are options of the user's code."""

    name: str
    folder: Path
    config: dict[str, Any]
    metric: dict[str, Any]
    values: list[float]
    rounds: float
    bytes: float
    seconds: float
    lds: dict[str, float] = field(default_factory=dict)
    test_digests: tuple[str, str] | None = None
    unfinished: int = 0
    progress: str = ""
    options: tuple[str, ...] = ()

    @property
    def source(self) -> tuple[str, str]:
        """Return the name and the path of the data."""
        return setting_text(self.config.get("dataset_name")), setting_text(self.config.get("dataset_path"))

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
    lds = {name: mean for name, (mean, _) in RunFolder(folder).read_lds().items()}
    rows = []
    for name, group in group_stages(folder).items():
        stages = list(map(RunFolder, group.stages))
        label = folder.resolve().name if folder in (root, root.parent) else os.path.relpath(folder, root)
        row = _row(label if stages[0].is_stage1 else f"{label} {name}", folder, stages)
        row.lds = lds if stages[0].is_stage1 else {}
        if group.unfinished:
            row.unfinished, row.progress = len(group.unfinished), group.describe_progress()
        rows.append(row)
    return rows


def _row(label: str, folder: Path, stages: Sequence[RunFolder]) -> Row:
    """Return the row of a stage, with all its seeds."""
    setup = stages[0].read_setup()
    config, pruning = setup["config"], setup["pruning"] or {}
    config = {name: value for name, value in config.items() if pruning or name not in PRUNED}
    words = config.pop("option", None)
    own = parse_options(words) if isinstance(words, list) else {}
    options = {_name_column(name): value for name, value in own.items()}
    config = {**config, **options, "pruning": pruning.get("algorithm"), "kept": pruning.get("ratio")}
    config["seeds"] = len(stages)
    results = [result for stage in stages if (result := stage.read_result())]
    metric = vars(results[0].metric if results else Metric(""))
    values = [float(one.value) for one in results if one.value is not None and one.metric.name == metric["name"]]

    def mean(name: str) -> float:
        known = [float(value) for result in results if not math.isnan(value := getattr(result, name))]
        return statistics.mean(known) if known else math.nan

    costs = mean("rounds"), mean("bytes"), mean("seconds")
    digests = _read_test_digests(stages[0])
    return Row(label, folder, config, metric, values, *costs, test_digests=digests, options=tuple(options))


def _name_column(option: str) -> str:
    """Return the name of the column of an option, which no other column has."""
    is_taken = option in ("run", "name", "data", "metric", "pruning", "kept", *FIGURES)
    return f"option.{option}" if is_taken else name_option(option, PruningConfig)


def _read_test_digests(stage: RunFolder) -> tuple[str, str] | None:
    """Read the digests of the test inputs and labels; None where the record has none."""
    if not stage.has_run:
        return None
    try:
        data = read_json(stage.config_path)["identity"]["data"]
        return str(data["test_inputs"]), str(data["test_labels"])
    except (KeyError, TypeError):
        return None


def has_same_data(a: Row, b: Row) -> bool:
    """Return whether two runs were tested on the same samples, be they moved or prepared in another way. Without
    recorded digests, name and path decide."""
    if a.test_digests is None or b.test_digests is None:
        return a.source == b.source
    if a.test_digests == b.test_digests:
        return True
    has_same_labels = a.source == b.source and a.test_digests[1] == b.test_digests[1]
    return has_same_labels and any(a.config.get(name) != b.config.get(name) for name in PREPARING)


def number_data(rows: Sequence[Row]) -> list[int]:
    """Return for each run a number that it shares with the runs on the same data, whatever the order of the rows."""
    firsts: list[Row] = []
    numbers = [0] * len(rows)
    for k, row in sorted(enumerate(rows), key=lambda item: (not item[1].test_digests, item[1].source, item[1].name)):
        numbers[k] = next((n for n, first in enumerate(firsts) if has_same_data(first, row)), len(firsts))
        if numbers[k] == len(firsts):
            firsts.append(row)
    return numbers


def differing(rows: Sequence[Row]) -> list[str]:
    """Return the settings in which the runs that have them differ, in the order of the flags. A run without an option
    differs from one that sets it."""
    names = dict.fromkeys(name for row in rows for name in row.config if name not in ASIDE)
    options = {name for row in rows for name in row.options}
    having = {name: [row for row in rows if name in row.config or name in options] for name in names}
    return [name for name in names if len({setting_text(row.config.get(name)) for row in having[name]}) > 1]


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
            raise _unknown("column", name, known, choices)
    return list(dict.fromkeys(columns[name.lower()] for name in names))


def _unknown(what: str, name: str, known: Iterable[str], choices: str = "") -> UsageError:
    near = difflib.get_close_matches(name, known, n=1)
    hint = f"did you mean '{near[0]}'?" if near else choices or "config.json of a run has them all"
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
    keys |= {"run": keys["name"], "result": keys["metric"], "data": lambda row: row.source}
    metrics = {row.metric["name"]: row.metric for row in rows if row.metric["name"]}
    titles = [f"test {spell_metric(metric)}".lower() for metric in metrics]
    keys |= {key: lambda row: row.mean for key in (*metrics, *titles)}
    settings = dict.fromkeys(key for row in rows for key in row.config)
    wanted = name.lower() if name.lower() in keys else name.lstrip("-")
    if wanted not in keys and wanted not in settings:
        raise _unknown("column", name, {**keys, **settings})
    get = keys.get(wanted, lambda row: row.config.get(wanted))
    number = all(isinstance(get(row), int | float | None) for row in rows)
    if wanted in ("metric", "result", *metrics, *titles):
        reverse = reverse or all(metric["higher_is_better"] for metric in metrics.values())

    def known(row: Row) -> bool:
        return get(row) is not None and not (isinstance(get(row), float) and math.isnan(get(row)))

    there = sorted(filter(known, rows), key=get if number else lambda row: str(get(row)), reverse=reverse)
    return there + [row for row in rows if not known(row)]


def group_comparable(rows: Sequence[Row]) -> list[list[Row]]:
    """Return the runs that have a result, in groups of the same data and metric."""
    groups: dict[tuple[int, str], list[Row]] = {}
    for row, number in zip(rows, number_data(rows), strict=True):
        if not math.isnan(row.mean):
            groups.setdefault((number, row.metric["name"]), []).append(row)
    return list(groups.values())


def find_best(rows: Sequence[Row]) -> list[Row]:
    """Return the best run of each group with the same data and metric, or all that share its result. A group of one
    has no best."""
    best = []
    for group in group_comparable(rows):
        choose = max if group[0].metric["higher_is_better"] else min
        mean = choose(row.mean for row in group)
        best += [row for row in group if row.mean == mean and len(group) > 1]
    return best


# ---- what is shown ------------------------------------------------------------------------------


def spell_setting(value: object) -> str:
    """Return a setting as a reader expects it: 10, where the record has 10.0."""
    return f"{value:.12g}" if isinstance(value, float) else setting_text(value)


def shorten_path(path: str) -> str:
    """Return the name of a file or folder without the folders above it."""
    return short(path.rstrip("/\\"))


def number_alike(names: Sequence[str], keys: Sequence[Any]) -> list[str]:
    """Return the names, with (1), (2), ... where one name stands for several keys."""
    meant: dict[str, set[Any]] = {}
    for name, key in zip(names, keys, strict=True):
        meant.setdefault(name, set()).add(key)
    pairs = zip(names, keys, strict=True)
    return [f"{name} ({sorted(meant[name]).index(key) + 1})" if len(meant[name]) > 1 else name for name, key in pairs]


def name_data(rows: Sequence[Row]) -> list[str]:
    """Return for each run a name of its data without a path. Different data have different names."""
    numbers, names = number_data(rows), dict[int, str]()
    for number, (name, path) in sorted(zip(numbers, (row.source for row in rows), strict=True)):
        file = shorten_path(path).strip(".") and shorten_path(path)
        if is_own(name):
            name = ", ".join(filter(None, (short(name), file)))
        names.setdefault(number, file if file and name in READERS else name)
    return number_alike([names[number] for number in numbers], numbers)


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
    found.add_argument(
        "--columns", nargs="+", metavar="NAME", help="the columns of the terminal, --html and --table, in this order: "
        "run, data, settings, result, seeds, rounds, bytes, seconds, LDS [settings that differ, and results]",
    )  # fmt: skip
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
    columns = read_columns(rows, arguments.columns or ())
    if arguments.csv:
        write_csv(arguments.csv, rows)
        print(f"{len(rows)} runs: {arguments.csv}")
    if arguments.html:
        print(f"{len(rows)} runs: {write_index(arguments.html, rows, str(arguments.folder), columns=columns)}")
    if arguments.table:
        from decentralized.visualization.paper_table import list_notes, write_paper_table

        write_paper_table(arguments.table, rows, columns)
        print(f"{len(rows)} runs: {arguments.table}", *list_notes(rows, columns), sep="\n")
    if not arguments.csv and not arguments.html and not arguments.table:
        print(table(rows, columns))


if __name__ == "__main__":
    leave(main())
