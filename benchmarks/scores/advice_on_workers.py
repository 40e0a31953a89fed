"""Measure the advice of workers.csv, beside a rival that reads only the losses. The same command continues.

    python -m benchmarks.scores.advice_on_workers                   the digits
    python -m benchmarks.scores.advice_on_workers --cifar FOLDER    5,000 images (benchmarks/cifar_arrays.py)

Each run has its own seed. The advice and the rival's limit were designed on seeds below 100.

Legend: N workers, n samples, C classes.
"""

from __future__ import annotations

import warnings
from functools import partial
from pathlib import Path
from statistics import fmean
from typing import Any

import numpy as np

from decentralized.attribution.worker_advice import CLEAN, DROP, KEEP, compare_with_others, tabulate_workers
from decentralized.benchmarks.cifar_arrays import register_images
from decentralized.benchmarks.harness import POSITIVE, OwnOptions, Report, benchmark, option
from decentralized.benchmarks.scores.stages import run_stage2
from decentralized.benchmarks.stored_results import load_result
from decentralized.benchmarks.tables import Table
from decentralized.labels.record_store import load_record
from decentralized.pruning.jobs.dropped_workers import plan_without
from decentralized.pruning.outputs.worker_table import load_worker_verdict, read_profiles
from decentralized.pruning.retraining import train_again
from decentralized.scoring.stage1 import Stage1, open_stage1
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.registry import AUTO

N = 8
DATA = {"digits": "--model mlp --epochs 15", "cifar": "--dataset_name cifar10_clean --model cnn_quick --epochs 5 --amp"}
COMMON = "--train_ratio auto --eval_every 1000 --threads 1 --quiet --no-plots --resume"
RIVAL_LIMIT = 0.2  # of a worker's mean loss over that of the others in the same classes


class Options(OwnOptions):
    cifar: str | None = option(None, "folder with cifar10.npz")
    alphas: tuple[float, ...] = option((0.8, 0.1), "skews of the classes")
    wrong: tuple[float, ...] = option((0.4,), "shares of wrong labels at the bad worker")
    runs: int = option(10, "runs with a bad worker; twice as many are clean", POSITIVE)
    results_dir: str = option("results/benchmarks/advice_on_workers", "folder of the runs and the numbers")


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Print how often the bad worker and a clean one get an advice, and the mean test accuracies."""
    if options.cifar:
        register_images(options.cifar, "cifar10_clean", range(5000), range(2000))
    found = ["found", "by the verdict alone", "by the rival", "clean runs with advice", "by the rival"]
    yield Table(["alpha", "wrong", *found, "all data", "dropped", "cleaned", "as advised"])
    for alpha in options.alphas:
        clean = [load_run(options, alpha, 0, seed) for seed in range(200, 200 + 2 * options.runs)]
        false_alarms = [f"{sum(any(run[way]) for run in clean)} of {len(clean)}" for way in ("is_advised", "is_lossy")]
        for wrong in options.wrong:
            runs = [load_run(options, alpha, wrong, seed) for seed in range(100, 100 + options.runs)]
            hits = [sum(run[way][run["bad"]] for run in runs) for way in ("is_advised", "is_harmful", "is_lossy")]
            accuracies = [fmean(run[advice] for run in runs) for advice in (KEEP, DROP, CLEAN, "advised")]
            yield [alpha, wrong, *hits, *false_alarms, *(f"{100 * accuracy:.1f}" for accuracy in accuracies)]


def load_run(options: Options, alpha: float, wrong: float, seed: int) -> dict[str, Any]:
    """Return the stored results of a run, or measure them."""
    data = "cifar" if options.cifar else "digits"
    name = f"{data}-{alpha}-{wrong}-{seed}"
    words = f"{DATA[data]} {COMMON} --alpha {alpha} --seed {seed} --run_name {name}".split()
    words += ["--results_dir", options.results_dir]
    if wrong:
        words += ["--worker_flips", *(str(wrong * (k == seed % N)) for k in range(N))]
    with warnings.catch_warnings(action="ignore"):
        return load_result(Path(options.results_dir), name, partial(measure, words, seed % N if wrong else None))


def measure(words: list[str], bad: int | None) -> dict[str, Any]:
    """Return whom each way names. With a bad worker, also return the test accuracy after each remedy."""
    stage1 = open_stage1(parse(PruningConfig, words, ""))
    load_record(stage1, is_pruning=True)
    table = tabulate_workers(read_profiles(stage1), load_worker_verdict(stage1))
    results: dict[str, Any] = {
        "bad": bad,
        "is_advised": (table.advice != KEEP).tolist(),
        "is_harmful": table.is_harmful.tolist(),
        "is_lossy": (measure_excess_loss(stage1) >= RIVAL_LIMIT).tolist(),
        KEEP: stage1.summary["test_accuracy"],
    }
    if bad is not None:
        results[CLEAN] = run_stage2(stage1, "if", AUTO, reuse=True)[0]["test_accuracy"]
        results[DROP] = train_again(stage1, plan_without(stage1, [bad], str(bad)))[0]["test_accuracy"]
        results["advised"] = results[table.advice[bad]]
    return results


def measure_excess_loss(stage1: Stage1) -> np.ndarray:
    """Return each worker's mean loss [N] under the averaged model, minus that of the others in the same classes."""
    final_ND, data = stage1.run.final(), stage1.job.dataset
    losses_n = stage1.run.sample_losses(final_ND.mean(0).expand_as(final_ND))
    C, shards = data.task.num_outputs, stage1.job.shards
    counts_NC = np.array([np.bincount(data.targets_n[shard], minlength=C) for shard in shards])
    losses_NC = np.array([np.bincount(data.targets_n[shard], losses_n[shard], C) for shard in shards])
    return compare_with_others(counts_NC, losses_NC, np.ones(N, bool)) / counts_NC.sum(1)


if __name__ == "__main__":
    raise SystemExit(main())
