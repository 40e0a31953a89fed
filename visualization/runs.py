"""List all runs in a folder as a table: a row for each run, with mean and standard deviation over its seeds.

Reads only what the runs recorded.
"""

from __future__ import annotations

import argparse
import math
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from decentralized.storage.pruning_sentences import spell_method, spell_selection
from decentralized.storage.run_result import spell_metric
from decentralized.utils.config.parser import Parser
from decentralized.utils.errors import UsageError
from decentralized.utils.process.command import command, leave
from decentralized.visualization.drawing.measures import setting_text
from decentralized.visualization.reading.run_names import spell_settings
from decentralized.visualization.reading.run_rows import Row, find_runs
from decentralized.visualization.run_table import (
    list_notes,
    read_columns,
    table,
    unknown_column,
    write_csv,
    write_index,
    write_paper_table,
)

EXAMPLES = """
examples:
  python -m visualization.runs results                          every run, with the settings that differ
  python -m visualization.runs results --sort accuracy          the best first
  python -m visualization.runs results --where mode=ring lr=0.1 those with these settings
  python -m visualization.runs results --csv runs.csv           every setting and value, in full precision
  python -m visualization.runs results --html results/index.html   a sortable page with links to the reports
  python -m visualization.runs results --table results.tex      a table for a paper (.md: for a README)
  python -m visualization.runs results --columns data mode lr result   these columns, also with --html and --table
"""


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
            raise unknown_column("setting", name, known)
        wanted.append((name, value.strip()))
    found = [row for row in rows if all(_has_setting(row, name, value) for name, value in wanted)]
    if not found:
        raise UsageError(f"none of the {len(rows)} runs has {' and '.join(where)}")
    return found


def _has_setting(row: Row, name: str, value: str) -> bool:
    """Return whether a run has this value of a setting, as it is typed or as tables show it."""
    typed = setting_text(row.config.get(name))
    if name == "pruning" and value == spell_method(typed):
        return True
    if name == "selection" and value == spell_selection(typed):
        return True
    return _same(typed, value) or (name in ("mode", "pruning") and value == spell_settings([row], name)[0])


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
        raise unknown_column("column", name, {**keys, **settings})
    get = keys.get(wanted, lambda row: row.config.get(wanted))
    number = all(isinstance(get(row), int | float | None) for row in rows)
    if wanted in ("metric", "result", *metrics, *titles):
        reverse = reverse or all(metric["higher_is_better"] for metric in metrics.values())

    def known(row: Row) -> bool:
        return get(row) is not None and not (isinstance(get(row), float) and math.isnan(get(row)))

    there = sorted(filter(known, rows), key=get if number else lambda row: str(get(row)), reverse=reverse)
    return there + [row for row in rows if not known(row)]


def parser() -> Parser:
    """Return the parser of the command."""
    found = Parser(
        prog="python -m visualization.runs", description=__doc__, epilog=EXAMPLES,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )  # fmt: skip
    found.add_argument("folder", nargs="?", default="results", help="folder that holds the runs [results]")
    found.add_argument(
        "--where",
        nargs="+",
        default=[],
        metavar="NAME=VALUE",
        help="list only the runs with these settings, as in mode=ring lr=0.1",
    )
    found.add_argument(
        "--sort",
        metavar="COLUMN",
        help="sort by a setting, by the test metric (best first), or by rounds, bytes, seconds or LDS [name]",
    )
    found.add_argument("--reverse", action="store_true", help="put the largest first")
    found.add_argument(
        "--columns", nargs="+", metavar="NAME", help="columns to show, in this order, also for --html and --table. "
        "Choose from run (its folder), data, result, seeds, rounds, bytes, seconds, LDS and the names of settings [the "
        "settings that differ, and the results]",
    )  # fmt: skip
    found.add_argument("--csv", metavar="FILE", help="write all settings and results to a CSV file, in full precision")
    found.add_argument("--html", metavar="FILE", help="write a sortable HTML page with links to the reports")
    found.add_argument(
        "--table",
        metavar="FILE",
        type=Path,
        help="write a table for a paper, as LaTeX (FILE.tex) or Markdown (FILE.md)",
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
        write_paper_table(arguments.table, rows, columns)
        print(f"{len(rows)} runs: {arguments.table}", *list_notes(rows, columns), sep="\n")
    if not arguments.csv and not arguments.html and not arguments.table:
        print(table(rows, columns))


if __name__ == "__main__":
    leave(main())
