"""Which samples score lowest or highest, and where they come from: ``python -m visualization.samples RUN``.

From records alone: scores (influence/*.zarr), labels.npz, partition.npz, sources.txt, and the owners in config.json.
Legend: n training samples, m scored ones.
"""

from __future__ import annotations

import argparse
import warnings
from collections.abc import Sequence
from dataclasses import astuple, dataclass, fields
from pathlib import Path
from typing import Any

import numpy as np

from decentralized.utils.checked import Record, damaged
from decentralized.utils.command import command, leave
from decentralized.utils.errors import UsageError, unknown_name
from decentralized.utils.parser import Parser
from decentralized.utils.records import PathLike, read_json, read_sources
from decentralized.utils.registry import INFLUENCE
from decentralized.utils.scores import is_outdated, read_scores
from decentralized.visualization.checked import load_labels, load_partition
from decentralized.visualization.run_folders import no_run, seeds_of, stages_of
from decentralized.visualization.spreadsheet import write_table

SHOWN = 20  # rows, unless asked for others
PRINTED = 60  # letters of a text

EXAMPLES = """
columns:
  id        of the training sample: its row in the data set, the same for every seed and machine
  score     estimate; positive: the sample improves the predictions for validation samples; negative: it harms them
  owner     the worker that holds it, and the name of the data's owner, where the data set has one
  label     its class; the rarest of several labels; in a regression the range that the mean of its targets is in
  source    its file, or its place in the original files; empty where the data set has no record of it
  text      how it begins, of texts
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


@dataclass(frozen=True)
class Row:
    """A sample, as it is printed and exported; the names are those of the columns."""

    id: int
    score: float
    owner: str
    label: str
    source: str
    text: str = ""


COLUMNS = tuple(field.name for field in fields(Row))


def load_rows(run: PathLike, method: str | None = None) -> list[Row]:
    """All scored samples of a run, by sample id. ``method``: whose scores; None: of the only one that there is,
    beside a random control.

    Raises UsageError where something is missing, damaged, or of another run.
    """
    stage = _stage(run)
    for name in ("labels.npz", "partition.npz"):
        if not (stage / name).is_file():
            raise UsageError(f"there is no {stage / name}, which holds owners or labels: start the run again")
    path = find_scores(stage, method)
    record, (labels_n, names) = read_scores(path), load_labels(stage)
    config = read_json(stage / "config.json").get("config") if (stage / "config.json").is_file() else None
    if isinstance(config, dict) and is_outdated(record["settings"], config):
        warnings.warn(f"{path} ignores the weights of the samples; {_how_to_score(stage, path.stem)}", stacklevel=2)
    worker_n = np.full(len(labels_n), -1)
    for k, ids in enumerate(load_partition(stage, len(labels_n))):
        worker_n[ids] = k
    ids_m, scores_m = record["sample_id"], record["scores"]
    inside = len(ids_m) == 0 or (ids_m.min() >= 0 and ids_m.max() < len(labels_n))
    if not inside or not np.array_equal(worker_n[ids_m], record["worker"]):
        raise UsageError(f"{path} is of other samples than {stage}; {_how_to_score(stage, method or 'cascade')}")
    sources, owners = read_sources(stage), owners_of(stage, int(record["worker"].max(initial=0)) + 1)
    if sources is not None and len(sources) not in (1, len(labels_n)):  # 1: an empty file, the data set does not say
        raise damaged(stage / "sources.txt", f"it has {len(sources)} lines for {len(labels_n)} samples")
    if sources is None or len(sources) < len(labels_n):
        sources = [""] * len(labels_n)
    texts = read_sources(stage, "texts.txt") or [""] * len(labels_n)
    if len(texts) != len(labels_n):
        raise damaged(stage / "texts.txt", f"it has {len(texts)} lines for {len(labels_n)} samples")
    return [
        Row(int(i), float(scores_m[at]), owners[record["worker"][at]], names[labels_n[i]], sources[i], texts[i])
        for at, i in sorted(enumerate(ids_m.tolist()), key=lambda pair: pair[1])
    ]


def find_scores(stage: Path, method: str | None) -> Path:
    """The scores of a method, beside the stage or in it; those under the default options, where there are others."""
    folders = (stage.parent / "influence", stage / "influence")
    files = (path for folder in reversed(folders) for path in sorted(folder.glob("*.zarr")))
    there = {path.stem: path for path in files if path.stem != "edges"}  # which are no samples'
    named = ", ".join(sorted(there))
    if not there:
        raise UsageError(f"{stage} has no scores; {_how_to_score(stage, method or 'cascade')}")
    if method is None:
        meant = [name for name in there if name.partition("-")[0] != "random"]
        if not meant:
            raise UsageError(f"{stage} has scores of the random control only; {_how_to_score(stage, 'cascade')}")
        meant = [name for name in meant if "-" not in name] or meant
        if len(meant) > 1:
            raise UsageError(f"{stage} has several scores: choose one with --method ({', '.join(sorted(meant))})")
        return there[meant[0]]
    if method not in there:
        if method.partition("-")[0] not in INFLUENCE:
            raise unknown_name("method", method, INFLUENCE)
        raise UsageError(f"{stage} has no scores of {method}, only of {named}; {_how_to_score(stage, method)}")
    return there[method]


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
    cells = [
        names,
        *([str(row.id), f"{row.score:+.4g}", row.owner, row.label, row.source, row.text[:PRINTED]] for row in rows),
    ]
    widths = [max(len(line[c]) for line in cells) for c in range(len(names))]
    right = ("id", "score")
    lines = (
        "  ".join(
            cell.rjust(width) if name in right else cell.ljust(width)
            for cell, width, name in zip(line, widths, names, strict=False)
        ).rstrip()
        for line in cells
    )
    return "\n".join(lines)


def columns_of(rows: Sequence[Row]) -> tuple[str, ...]:
    """The columns that these rows fill: only those of texts have a text."""
    return COLUMNS if any(row.text for row in rows) else COLUMNS[:-1]


def write_csv(path: PathLike, rows: Sequence[Row]) -> None:
    """The rows with a line of names; scores to the last bit."""
    names = columns_of(rows)
    write_table(path, [names, *(astuple(row)[: len(names)] for row in rows)])


def _stage(run: PathLike) -> Path:
    """The stage that was scored: the directory itself, or stage1 in the folder."""
    stages = stages_of(run)
    if stages:
        return stages[0]
    if seeds := seeds_of(run):
        raise UsageError(f"{run} holds several seeds, each with its own scores: name one, such as {seeds[0]}")
    raise no_run(run)


def owners_of(stage: Path, workers: int) -> list[str]:
    """What each worker is called: its number, and whose data it has where config.json says so."""
    path = stage / "config.json"
    record = Record(path, read_json(path)) if path.is_file() else None
    if record is None or not record.has("owners"):
        return [str(k) for k in range(workers)]
    names = record.texts("owners")
    if len(names) < workers:
        raise damaged(path, f"it names {len(names)} owners of {workers} workers")
    return [f"{k} {name}" for k, name in enumerate(names)]


def _how_to_score(stage: Path, method: str) -> str:
    return (
        f"compute them: python main_pruned.py --config {stage / 'config.json'} --stage1_dir {stage} "
        f"--pruning_algorithm {method.partition('-')[0]}"
    )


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
        description="The samples with the lowest or the highest scores, with their owners, labels and sources.",
        epilog=EXAMPLES,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("run", metavar="RUN", help="folder of a run (results/NAME) or of its stage 1")
    which = parser.add_mutually_exclusive_group()
    which.add_argument("--lowest", metavar="N", type=_count, help=f"the N lowest scores (default: {SHOWN})")
    which.add_argument("--highest", metavar="N", type=_count, help="the N highest scores")
    which.add_argument("--all", action="store_true", help="all samples that were scored, by sample id")
    parser.add_argument(
        "--method", help="scoring method: cascade, dice, delete or if (default: the only one, beside a random control)"
    )
    parser.add_argument(
        "--csv", metavar="FILE", type=Path, help="write them to FILE in full precision instead of printing a table; "
        "an existing file is replaced",
    )  # fmt: skip
    return parser.parse_args(argv)


if __name__ == "__main__":
    leave(main())
