"""Time the five steps on made-up tables, by commands and from Python, against plain code in the same run.

    taskset -c 0 python -m benchmarks.speed.five_steps    pip install cleanlab for its side

Eight workers train an MLP for five epochs, and a tenth of their labels is wrong. Times are processor seconds. The plain
loop trains the same network on the same rows in one place. cleanlab judges the probabilities of a logistic regression
from five-fold cross-validation. From Python, both sides have their libraries loaded and the table in memory. As
commands, both start a process and read the file.

One call selects half of the rows and compares them with a random half. The run's stopwatch divides its time. It also
tells the epochs from the rest of a training, which reads the table and fits simple models for comparison.

Use one core, as above. Threads that wait for each other count as processor time, which would inflate the epochs.
"""

from __future__ import annotations

import importlib.util
import subprocess
import sys
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import pandas as pd
from sklearn.datasets import make_classification

import decentralized as dl
from decentralized.benchmarks.harness import OwnOptions, Report, benchmark, option
from decentralized.benchmarks.speed import plain_steps
from decentralized.benchmarks.speed.whole import ROOT, processor_seconds
from decentralized.benchmarks.tables import Table
from decentralized.storage.stopwatch import CHOOSING, TRAINING, read_times, time_command

Seconds = dict[str, float]  # by step
Calls = dict[str, Callable[[], object]]  # by step or baseline


class Shape(NamedTuple):
    """Describe a table."""

    rows: int
    columns: int
    classes: int


SHAPES = {"small": Shape(1500, 12, 3), "medium": Shape(20_000, 20, 10), "large": Shape(40_000, 30, 6)}
WARM_UP = Shape(300, 12, 3)
WAYS = ("python", "command")
METHODS = ("if", "dice", "delete")
SETTINGS: dict[str, Any] = {"model": "mlp", "num_workers": 8, "epochs": plain_steps.EPOCHS, "flip_labels": 0.1}
KEPT = 0.5
RUN_BASELINE = "import sys; from benchmarks.speed.plain_steps import run_baseline; run_baseline(*sys.argv[1:])"


class Options(OwnOptions):
    shapes: tuple[str, ...] = option(tuple(SHAPES), "the tables", choices=tuple(SHAPES))
    ways: tuple[str, ...] = option(WAYS, "how the steps are called", choices=WAYS)
    out: str = option("results/benchmarks/five_steps.json", "JSON file to write")


def make_table(shape: Shape) -> pd.DataFrame:
    """Return rows whose classes are two clusters each."""
    inputs_nF, labels_n = make_classification(
        shape.rows, shape.columns, n_informative=shape.columns // 2, n_classes=shape.classes, class_sep=2, flip_y=0,
        random_state=1,
    )  # fmt: skip
    return pd.DataFrame(inputs_nF.round(4)).add_prefix("x").assign(label=labels_n)


def measure_seconds(work: Callable[[], object]) -> float:
    """Return the processor seconds of a call, with those of the processes that it has started."""
    before = time.process_time() + processor_seconds()
    work()
    return time.process_time() + processor_seconds() - before


def measure_part(work: Callable[[], object], folder: Path, part: str) -> tuple[float, float]:
    """Return the seconds of a call, and those of one part of it by the stopwatch of the run in this folder."""
    start = time.monotonic()
    seconds = measure_seconds(work)
    return seconds, seconds * read_times(folder)[-1][part] / (time.monotonic() - start)


def time_steps(calls: Calls, folder: Path) -> Seconds:
    """Return the seconds of each step and baseline, from the calls that make and use the run in this folder."""
    seconds = {}
    seconds["train"], seconds["epochs"] = measure_part(calls["train"], folder, TRAINING)
    for name in (*METHODS, "check"):
        seconds[name] = measure_seconds(calls[name])
    pruning, seconds["select"] = measure_part(calls["prune"], folder, CHOOSING)
    seconds["compare"] = pruning - seconds["select"]
    seconds["loop"] = measure_seconds(calls["loop"])
    if importlib.util.find_spec("cleanlab"):
        seconds["cleanlab"] = measure_seconds(calls["cleanlab"])
    return seconds


def time_python(table: pd.DataFrame, folder: Path) -> Seconds:
    """Time the steps from Python. ``folder``: of the new run."""
    runs = []

    @time_command(folder, is_quiet=True)
    def train() -> None:
        place: dict[str, Any] = {"results_dir": folder.parent, "run_name": folder.name}
        runs.append(dl.train(table, label_column="label", quiet=True, **place, **SETTINGS))

    @time_command(folder, is_quiet=True)
    def prune() -> None:
        runs[0].prune("if", keep=KEPT)

    def score(method: str) -> None:
        runs[0].scores(method)

    calls: Calls = {"train": train, "check": lambda: runs[0].check_labels(), "prune": prune}
    calls |= {method: partial(score, method) for method in METHODS}
    calls |= {name: partial(baseline, table) for name, baseline in plain_steps.BASELINES.items()}
    return time_steps(calls, folder)


def time_commands(table: pd.DataFrame, folder: Path) -> Seconds:
    """Time the steps as commands. ``folder``: of the new run."""
    path = folder.with_suffix(".csv")
    table.to_csv(path, index=False)

    def make_call(*words: object) -> Callable[[], object]:
        return partial(subprocess.run, [sys.executable, *map(str, words)], cwd=ROOT, capture_output=True, check=True)

    flags = [f"--{name}={value}" for name, value in SETTINGS.items()]
    flags += [f"--dataset_path={path}", f"--results_dir={folder.parent}", f"--run_name={folder.name}"]
    scoring = ["main_pruned.py", "--stage1_dir", folder, "--no-plots", "--pruning_algorithm"]
    calls = {
        "train": make_call("main.py", *flags, "--no-plots"),
        "check": make_call("-m", "decentralized", "check_labels", folder, "--no-plots"),
        "prune": make_call(*scoring, "if", "--train_ratio", KEPT),
    }
    calls |= {method: make_call(*scoring, method, "--stage", 1) for method in METHODS}
    calls |= {name: make_call("-c", RUN_BASELINE, name, path) for name in plain_steps.BASELINES}
    return time_steps(calls, folder)


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Time each table in each way."""
    steps = ["train", "epochs", *METHODS, "check", "select", "compare"]
    yield "Each step as a multiple of the plain loop:"
    yield Table(["table", "way", "loop, seconds", *steps, "check / epochs", "check / cleanlab"])
    if "python" in options.ways:
        time_python(make_table(WARM_UP), options.folder / "warm_up")
    rows = []
    for name in options.shapes:
        table = make_table(SHAPES[name])
        for way in options.ways:
            time_way = time_python if way == "python" else time_commands
            seconds = time_way(table, options.folder / f"{name}_{way}")
            ratios = [seconds[step] / seconds["loop"] for step in steps]
            ratios.append(seconds["check"] / seconds["epochs"])
            of_cleanlab = f"{seconds['check'] / seconds['cleanlab']:.1f}" if "cleanlab" in seconds else None
            yield [name, way, f"{seconds['loop']:.2f}", *(f"{ratio:.1f}" for ratio in ratios), of_cleanlab]
            rows.append({"table": name, "way": way, "seconds": seconds})
    yield {"rows": rows}


if __name__ == "__main__":
    raise SystemExit(main())
