"""The field's algorithms on the same shards: accuracy, the worst worker, and the bytes to a target.

    python -m benchmarks.learning.algorithms                                              digits, MLP, minutes
    python -m benchmarks.learning.algorithms --dataset_name imagefolder --dataset_path CIFAR --model cnn_group --jobs 1

Sixteen workers, shards by Dirichlet(10, 1, 0.1). For each algorithm and concentration the learning rate is the one of a
fixed grid with the best validation accuracy on seeds of its own; then it is trained on other seeds, which are reported:
mean and 95 % t-interval of the test accuracy of the consensus model and of the worst worker, and the bytes that all
workers together had sent when the consensus model first reached the target on validation data. Everything else is as
the algorithm has it by default. Further flags are those of main.py. A run that is finished is not trained again, so the
command can be stopped and started; tables go to RESULTS/algorithms_DATA/table.md as well.
"""

from __future__ import annotations

import dataclasses
import os
import warnings
from concurrent.futures import ProcessPoolExecutor, as_completed
from functools import partial
from multiprocessing import get_context
from pathlib import Path
from typing import Any, NamedTuple

from decentralized.benchmarks.harness import POSITIVE, FurtherOptions, Report, benchmark, option
from decentralized.benchmarks.settings import ALGORITHMS, name_folder
from decentralized.benchmarks.tables import Table
from decentralized.storage.run_files import read_metrics, write_json
from decentralized.training.measuring.round_losses import WorkerFailed
from decentralized.training.runner import train_run
from decentralized.utils.args import Config
from decentralized.utils.process.progress import bar
from decentralized.utils.statistics import mean_interval

RATES = (0.01, 0.03, 0.1, 0.3, 1.0)
ADAM = 1 / 30  # rates of AdamW against those of SGD
TUNED_ON = 1000  # added to a seed on which rates are chosen
DEFAULTS = "--model mlp --epochs 30 --batch_size 16 --num_workers 16 --eval_every 2 --quiet --no-plots --threads 1"


class Options(FurtherOptions):
    alphas: tuple[float, ...] = option((10, 1, 0.1), "concentrations of the shards")
    algorithms: tuple[str, ...] = option(tuple(ALGORITHMS), "those to compare", choices=ALGORITHMS)
    rates: tuple[float, ...] = option(RATES, "learning rates to choose from; a thirtieth for AdamW")
    repeats: int = option(3, "seeds that are reported", POSITIVE)
    tuned_on: int = option(1, "seeds on which rates are chosen, others than those")
    target: float = option(0.8, "validation accuracy that bytes are counted to")
    jobs: int = option(os.cpu_count(), "runs at a time, a thread each; by default one a core", POSITIVE)
    quiet: bool = option(False, "no progress bar")


class Run(NamedTuple):
    """A training of an algorithm; ``rate`` is one of the grid."""

    alpha: float
    name: str
    rate: float
    seed: int

    @property
    def lr(self) -> float:
        return self.rate * (ADAM if ALGORITHMS[self.name].get("optimizer") == "adamw" else 1)


def trained(base: Config, run: Run) -> dict[str, Any]:
    """The figures of a run, trained where it is not finished: the best validation accuracy of the consensus model, its
    test accuracy and the worst worker's, and bytes and rounds by validation accuracy. A run that diverged has none."""
    warnings.simplefilter("ignore")  # said once, by the first process
    results, name = Path(base.results_dir, f"alpha_{run.alpha:g}"), f"{name_folder(run.name)}-{run.rate:g}-{run.seed}"
    config = dataclasses.replace(
        base, alpha=run.alpha, lr=run.lr, seed=run.seed, resume=True, run_name=name, results_dir=str(results),
        **ALGORITHMS[run.name],
    )  # fmt: skip
    folder = results / name / "stage1"
    if (folder / "diverged.json").exists():
        return {}
    try:
        summary = train_run(config, folder)
    except WorkerFailed as error:
        write_json(folder / "diverged.json", {"error": str(error)})
        return {}
    lines = read_metrics(folder)
    of = "consensus_val" if summary.get("has_consensus", True) else "val"
    return {
        "validation": lines[-1][f"{of}_accuracy"],
        "consensus": summary["test_accuracy"],
        "worst": min(summary["worker_test_accuracy"]),
        "sent": [(line["bytes"], line[f"{of}_accuracy"]) for line in lines],
    }


def train_runs(pool: ProcessPoolExecutor, base: Config, runs: list[Run], is_quiet: bool) -> dict[Run, dict[str, Any]]:
    """Return the figures of these runs, which are trained some at a time."""
    found = {}
    with bar(len(runs), "runs", "run", is_quiet) as ticks:
        waiting = {pool.submit(trained, base, run): run for run in runs}
        for done in as_completed(waiting):
            found[waiting[done]] = done.result()
            ticks.update(1)
    return found


def measure_rows(pool: ProcessPoolExecutor, base: Config, options: Options) -> list[list[str]]:
    """Choose the rate of each concentration and algorithm, and return its row of the table."""
    pairs = [(alpha, name) for alpha in options.alphas for name in options.algorithms]
    seeds, tuning = (range(base.seed, base.seed + count) for count in (options.repeats, options.tuned_on))
    grid = [Run(*pair, rate, TUNED_ON + seed) for pair in pairs for rate in options.rates for seed in tuning]
    tried = train_runs(pool, base, grid, options.quiet)

    def sum_accuracies(alpha: float, name: str, rate: float) -> float:
        return sum(tried[Run(alpha, name, rate, TUNED_ON + seed)].get("validation", 0.0) for seed in tuning)

    rates = {pair: max(options.rates, key=partial(sum_accuracies, *pair)) for pair in pairs}
    chosen = [[Run(*pair, rates[pair], seed) for seed in seeds] for pair in pairs]
    ended = train_runs(pool, base, sum(chosen, []), options.quiet)
    return [format_row(runs[0], [ended[run] for run in runs if ended[run]], options) for runs in chosen]


def format_row(first: Run, runs: list[dict[str, Any]], options: Options) -> list[str]:
    """Return a row of the table, from the figures of the runs that did not diverge."""
    edge = "*" if first.rate in (min(options.rates), max(options.rates)) else ""
    cells = [f"{first.alpha:g}", first.name, f"{first.lr:.3g}{edge}"]
    if len(runs) < options.repeats:
        return [*cells, f"diverged in {options.repeats - len(runs)} runs", "", "", ""]
    cells += [in_words([run[key] for run in runs]) for key in ("consensus", "worst")]
    reached = [next((b for b, accuracy in run["sent"] if accuracy >= options.target), None) for run in runs]
    there = [b / 1e6 for b in reached if b is not None]
    cell = f"{sum(there) / len(there):.3g}" if there else "-"
    cells.append(cell if len(there) in (0, len(runs)) else f"{cell} ({len(there)} of {len(runs)} runs)")
    return [*cells, f"{sum(run['sent'][-1][0] for run in runs) / len(runs) / 1e6:.3g}"]


def in_words(values: list[float]) -> str:
    """Mean and half the width of the 95 % t-interval."""
    if len(values) < 2:
        return f"{values[0]:.3f}"
    mean, low, _ = mean_interval(values)
    return f"{mean:.3f} ± {mean - low:.3f}"


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Train what is missing, and keep the table beside the runs."""
    base = options.parse_further(Config, *DEFAULTS.split())
    folder = Path(base.results_dir) / f"algorithms_{base.dataset_name}"
    pool = ProcessPoolExecutor(options.jobs, get_context("spawn"))
    try:
        rows = measure_rows(pool, dataclasses.replace(base, results_dir=str(folder)), options)
    finally:
        pool.shutdown(cancel_futures=True)
    head = ["Dirichlet", "algorithm", "rate", "consensus", "worst worker", f"MB to {options.target:.0%}", "MB in all"]
    yield (table := Table(head, rows))
    lines = [*table.format_head(), *map(table.format_row, rows)]
    (folder / "table.md").write_text("\n".join(lines) + "\n", encoding="utf-8")


if __name__ == "__main__":
    raise SystemExit(main())
