"""Which samples score lowest or highest, and where they come from: ``python -m visualization.samples RUN``.

From records alone: scores (influence/*.zarr), labels.npz, partition.npz, sources.txt, and the owners in config.json.
Legend: n training samples, m scored ones.
"""

from __future__ import annotations

import argparse
from collections.abc import Sequence
from dataclasses import astuple, fields
from pathlib import Path
from typing import Any

import numpy as np

from decentralized.storage.run_files import PathLike
from decentralized.storage.sentences import align_columns
from decentralized.utils.config.parser import Parser
from decentralized.utils.process.command import command, leave
from decentralized.visualization.reading.sample_scores import Row, load_rows
from decentralized.visualization.spreadsheet import write_table

SHOWN = 20  # rows, unless asked for others

EXAMPLES = """
columns:
  id        the sample's row in the data set, which is the same for every seed and machine
  score     positive if the sample is estimated to improve the validation predictions, negative if it harms them
  owner     the worker that holds the sample, with the name of its owner if the data set has owners
  label     the sample's class; for multi-label data its rarest label; for regression the range of its mean target
  source    its file, or its place in the original files; empty where the data set has no record of it
  text      the beginning of a text, or the cells of a table's row
In a CSV file, names that a spreadsheet would take for formulas (=, +, -, @) begin with an apostrophe.

examples:
  python -m visualization.samples results/NAME                          the 20 samples with the lowest scores
  python -m visualization.samples results/NAME --highest 50             the 50 with the highest scores
  python -m visualization.samples results/NAME --lowest 200 --method cascade --csv worst.csv
                                                                        files to check, and perhaps to delete
  python -m visualization.samples results/NAME --all --csv scores.csv   every score, by sample id

Scores come from
  python main_pruned.py --config results/NAME/stage1/config.json --stage1_dir results/NAME/stage1 \\
      --pruning_algorithm cascade
"""


COLUMNS = tuple(field.name for field in fields(Row))


def choose(rows: Sequence[Row], lowest: int | None, highest: int | None) -> list[Row]:
    """The ``lowest`` or ``highest`` ones by score, the most extreme first; all, by sample id, where neither is asked
    for. Scores that are not finite stand last."""
    if lowest is None and highest is None:
        return list(rows)
    sign = 1 if highest is None else -1
    ordered = sorted(rows, key=lambda row: sign * row.score if np.isfinite(row.score) else np.inf)
    return ordered[: lowest if highest is None else highest]


def table(rows: Sequence[Row]) -> str:
    """The rows under a line of names, in columns."""
    names = columns_of(rows)
    cells = [[str(row.id), f"{row.score:+.4g}", row.owner, row.label, row.source, row.text] for row in rows]
    return align_columns([names, *(line[: len(names)] for line in cells)], is_left=True, sides=("right", "right"))


def columns_of(rows: Sequence[Row]) -> tuple[str, ...]:
    """The columns that these rows fill: only texts and rows of tables have a text."""
    return COLUMNS if any(row.text for row in rows) else COLUMNS[:-1]


def write_csv(path: PathLike, rows: Sequence[Row]) -> None:
    """The rows with a line of names; scores to the last bit."""
    names = columns_of(rows)
    write_table(path, [names, *(astuple(row)[: len(names)] for row in rows)])


def _count(text: str) -> int:
    if not text.isascii() or not text.isdigit() or int(text) < 1:
        raise argparse.ArgumentTypeError(f"{text!r} is no number of samples from 1 on")
    return int(text)


@command
def main(argv: Sequence[str] | None = None) -> None:
    """Print or export."""
    args = _parse(argv)
    rows = load_rows(args.run, args.method)
    lowest = SHOWN if args.lowest is None and args.highest is None and not args.all else args.lowest
    rows = choose(rows, lowest, args.highest)
    if args.csv:
        write_csv(args.csv, rows)
        print(f"{len(rows)} samples: {args.csv}")
    else:
        print(table(rows))


def _parse(argv: Sequence[str] | None) -> Any:
    parser = Parser(
        prog="python -m visualization.samples",
        description="List the training samples with the lowest or the highest scores, with their owners, labels and "
        "sources.",
        epilog=EXAMPLES,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("run", metavar="RUN", help="folder of a run (results/NAME) or of its stage 1")
    which = parser.add_mutually_exclusive_group()
    which.add_argument(
        "--lowest", metavar="N", type=_count, help=f"list the N samples with the lowest scores (default: {SHOWN})"
    )
    which.add_argument("--highest", metavar="N", type=_count, help="list the N samples with the highest scores")
    which.add_argument("--all", action="store_true", help="list all scored samples, in the order of their ids")
    parser.add_argument(
        "--method", help="whose scores to list: cascade, dice, delete, if, or the name of your own method (its code is "
        "not run). You can omit the flag if the run has scores of only one method other than random",
    )  # fmt: skip
    parser.add_argument(
        "--csv", metavar="FILE", type=Path, help="write the list to FILE in full precision instead of printing a "
        "table; an existing file is replaced",
    )  # fmt: skip
    return parser.parse_args(argv)


if __name__ == "__main__":
    leave(main())
