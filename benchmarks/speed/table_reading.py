"""Measure how long tables take to be read and predicted, as multiples of the processor time of pandas.

    python -m benchmarks.speed.table_reading

Reading is all that a first command does with a CSV file: it recognizes the kind of data, reads, checks and splits the
rows, and writes the cache. It is compared with pandas.read_csv. Predicting is the command training.predict. It is
compared with pandas.read_csv, followed by to_csv with as many further columns. Imports are not counted.
"""

from __future__ import annotations

import contextlib
import io
import os
import statistics
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from unittest import mock

import numpy as np
import pandas as pd
import torch

from decentralized.benchmarks.harness import POSITIVE, OwnOptions, Report, benchmark, option
from decentralized.benchmarks.tables import Table
from decentralized.data.dataset_loader import load_dataset
from decentralized.data.recognition import recognize
from decentralized.main import main as train
from decentralized.training.predict import main as predict

CLASSES = 10
TRAINING_ROWS = 500  # of the model that predicts


def make_fractions(rng: np.random.Generator, rows: int, columns: int) -> pd.DataFrame:
    """Return measurements with four decimals."""
    return pd.DataFrame(rng.normal(size=(rows, columns)).round(4)).add_prefix("x")


def make_counts(rng: np.random.Generator, rows: int, columns: int) -> pd.DataFrame:
    """Return small whole numbers, such as the counts of genes."""
    return pd.DataFrame(rng.integers(0, 99, (rows, columns))).add_prefix("g")


def make_mixed(rng: np.random.Generator, rows: int, columns: int) -> pd.DataFrame:
    """Return a column of dates, and then in turns fractions, whole numbers, categories and fractions with gaps."""
    makers = [
        lambda: rng.normal(50, 10, rows).round(2),
        lambda: rng.integers(0, 500, rows),
        lambda: rng.choice(["north", "south", "east", "west", "centre"], rows),
        lambda: np.where(rng.random(rows) < 0.1, np.nan, rng.gamma(2, 20, rows).round(1)),
    ]
    frame = pd.DataFrame({f"x{k}": makers[k % len(makers)]() for k in range(1, columns)})
    return frame.assign(visit=np.datetime64("2020-01-01") + rng.integers(0, 1000, rows))


TABLES = {  # how each is made, its rows and its columns
    "wide_counts": (make_counts, 40, 2_500),
    "wide_fractions": (make_fractions, 500, 1_000),
    "square_counts": (make_counts, 3_000, 200),
    "long_fractions": (make_fractions, 20_000, 20),
    "long_mixed": (make_mixed, 20_000, 20),
    "wide_mixed": (make_mixed, 1_000, 300),
}


class Options(OwnOptions):
    tables: tuple[str, ...] = option(tuple(TABLES), "the tables to measure", choices=tuple(TABLES))
    turns: int = option(3, "how often each is measured; the median counts", POSITIVE)
    seed: int = option(0, "of the cells")


def write_table(name: str, rng: np.random.Generator, file: Path, most_rows: int | None = None) -> None:
    """Write one of the tables, with a column of classes."""
    make, rows, columns = TABLES[name]
    frame = make(rng, min(rows, most_rows or rows), columns)
    frame.assign(label=[f"class {c}" for c in rng.integers(0, CLASSES, len(frame))]).to_csv(file, index=False)


def time_quietly(call: Callable[[], object]) -> float:
    """Return the processor seconds of a call that has an empty cache. What it prints is dropped."""
    with (
        tempfile.TemporaryDirectory() as cache,
        mock.patch.dict(os.environ, XDG_CACHE_HOME=cache),
        contextlib.redirect_stdout(io.StringIO()),
        contextlib.redirect_stderr(io.StringIO()),
    ):
        start = time.process_time()
        call()
        return time.process_time() - start


def read_samples(file: Path) -> None:
    """Read a table as a command does."""
    load_dataset(recognize(str(file)), file)


def run_command(command: Callable[[list[str]], int], *words: object) -> None:
    """Run a command, which must succeed."""
    if command(list(map(str, words))):
        raise RuntimeError(f"the command with {' '.join(map(str, words))} failed")


def copy_with_pandas(file: Path) -> None:
    """Read a table, and print it with a class and the probabilities."""
    frame = pd.read_csv(file)
    probabilities = pd.DataFrame(np.random.default_rng(0).random((len(frame), CLASSES + 1)).round(4))
    print(pd.concat([frame, frame["label"], probabilities], axis=1).to_csv(index=False))


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Time the project and pandas in turns, each turn on other cells."""
    torch.set_num_threads(1)
    rng = np.random.default_rng(options.seed)
    yield Table(["table", "rows", "columns", "work", "seconds", "pandas", "ratio"])
    for name in options.tables:
        file = options.folder / f"{name}.csv"
        write_table(name, rng, file, TRAINING_ROWS)
        flags = f"--model mlp --epochs 1 --num_workers 2 --threads 1 --no-plots --run_name {name}".split()
        time_quietly(partial(run_command, train, "--dataset_path", file, "--results_dir", options.folder, *flags))
        calls = {
            "read": (partial(read_samples, file), partial(pd.read_csv, file)),
            "predict": (partial(run_command, predict, options.folder / name, file), partial(copy_with_pandas, file)),
        }
        seconds: dict[str, list[list[float]]] = {work: [] for work in calls}
        for _ in range(options.turns):
            for work, pair in calls.items():
                write_table(name, rng, file)  # a running command remembers what it has read
                seconds[work].append([time_quietly(call) for call in pair])
        for work, turns in seconds.items():
            own, plain = map(statistics.median, zip(*turns, strict=True))
            yield [name, *TABLES[name][1:], work, f"{own:.2f}", f"{plain:.3f}", f"{own / plain:.1f}"]


if __name__ == "__main__":
    raise SystemExit(main())
