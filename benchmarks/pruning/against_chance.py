"""Prune by a cover with the scores of each method, and compare with random pruning, CCS and all samples.

    python -m benchmarks.pruning.against_chance                     the digits, with the defaults of main.py
    python -m benchmarks.pruning.against_chance --dataset_path DATA --model mlp    any flags of main_pruned.py

Differences are paired by seed, with 95 % t intervals. 'no scores' is the cover weighted by the model's errors alone.
CCS gets the cutoff with the best test result. At the default share the cover is compared with the highest scores.
"""

from __future__ import annotations

import dataclasses
import statistics
import tempfile
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

import torch
from torch import Tensor

from decentralized.benchmarks.common import cell
from decentralized.benchmarks.harness import POSITIVE, FurtherOptions, Report, benchmark, option
from decentralized.benchmarks.pruning.ccs import select_by_ccs
from decentralized.benchmarks.scores.stages import open_stages, parse_temporary
from decentralized.benchmarks.tables import Table
from decentralized.labels.margins import measure_margins
from decentralized.pruning.choosing.kept_samples import select_kept_samples
from decentralized.pruning.choosing.sample_table import make_request
from decentralized.pruning.rules.cover import rank_samples
from decentralized.pruning.rules.request import list_kept
from decentralized.scoring.stage1 import Stage1
from decentralized.storage.run_result import Metric
from decentralized.training.core.prepared_job import Job
from decentralized.training.protocols import load_protocol
from decentralized.training.trainer import train
from decentralized.utils.config.pruning_flags import PruningConfig

DEFAULT_SHARE = float(PruningConfig.train_ratio)
SHARE = (lambda share: 0 < share < 1, "between 0 and 1")


class Options(FurtherOptions):
    shares: tuple[float, ...] = option((0.5, 0.2), "shares of the samples to keep", SHARE)
    cutoffs: tuple[float, ...] = option((0.0, 0.1, 0.3), "shares of the hardest samples that CCS removes first")
    runs: int = option(5, "seeds", POSITIVE)
    out: str = option("results/benchmarks/pruning.json", "JSON file to write")


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Retrain on each selection of each seed, and tabulate the differences."""
    config = parse_temporary(options)
    results: dict[tuple[str, float], list[float]] = defaultdict(list)
    for stage1 in open_stages(config, options.runs, config.seed):
        metric = Metric.of(stage1.summary)
        results["all", 1].append(stage1.summary[f"test_{metric.name}"])
        for name, share, ids in list_selections(stage1, options):
            results[name, share].append(retrain(stage1, ids))
    yield from tabulate_results(results, metric, options)
    values = {f"{name}, {share:g}": found for (name, share), found in results.items()}
    yield {"settings": config.changing_results(), "metric": metric.name, "results": values}


def list_selections(stage1: Stage1, options: Options) -> Iterator[tuple[str, float, Tensor]]:
    """Yield the name, the share and the ids of each selection."""
    by = {name: dataclasses.replace(stage1.config, selection=name) for name in ("cover", "top")}
    cover, top = (dataclasses.replace(stage1, config=config) for config in by.values())
    methods = [name for name in stage1.config.methods if name != "random"]
    margins_n = measure_margins(stage1) if stage1.job.dataset.task.one_class else None
    for share in options.shares:
        for method in ("random", *methods):
            yield method, share, select_kept_samples(cover, method, share)
        yield "no scores", share, select_without_scores(cover, share)
        if margins_n is not None:
            for cutoff in options.cutoffs:
                yield f"CCS, cutoff {cutoff:g}", share, select_by_ccs(stage1, margins_n, share, cutoff)
    for method in methods:
        yield f"{method} (cover)", DEFAULT_SHARE, select_kept_samples(cover, method, DEFAULT_SHARE)
        yield f"{method} (top)", DEFAULT_SHARE, select_kept_samples(top, method, DEFAULT_SHARE)


def select_without_scores(stage1: Stage1, share: float) -> Tensor:
    """Return the ids of a cover that only the errors weight."""
    request = make_request(stage1, "random", torch.zeros(len(stage1.run.worker_of_n)), share, "cover")
    return torch.from_numpy(list_kept(request.keep_highest(rank_samples(request))))


def retrain(stage1: Stage1, ids: Tensor) -> float:
    """Return the test metric of the model of a stage 2 on these samples, which is not stored."""
    return train_and_test(stage1.job_on(ids))


def train_and_test(job: Job) -> float:
    """Carry out all rounds of a job, and return the test metric of its model."""
    if job.config.ends_at_best:  # which needs evaluations and checkpoints
        with tempfile.TemporaryDirectory() as folder:
            return float(train(job, Path(folder, "stage2_retrained"))[f"test_{job.dataset.task.metric.name}"])
    fleet, protocol = job.make_fleet(), load_protocol(job.config)
    protocol.start(fleet, job)
    for _ in protocol.run(fleet, job):
        pass
    figures = fleet.evaluate(job.test_samples, torch.arange(len(job.dataset.test_targets_m)), protocol.model(fleet))
    return float(figures[job.dataset.task.metric.name][0])


def tabulate_results(results: dict[tuple[str, float], list[float]], metric: Metric, options: Options) -> Report:
    """Yield a table with a row for each selection."""
    scale, digits = (100, 1) if metric.is_share else (1, 3)
    means = {key: statistics.fmean(values) for key, values in results.items()}

    def subtract(key: tuple[str, float], other: tuple[str, float]) -> str:
        return cell([a - b for a, b in zip(results[key], results[other], strict=True)], scale, digits)

    yield f"test {metric.words} with all samples: {metric.format(means['all', 1])}"
    yield Table(["kept", "selection", f"test {metric.words}", "minus random", "minus all samples"])
    for share in options.shares:
        keys = [key for key in results if key[1] == share and not key[0].endswith(")")]
        of_ccs = sorted((key for key in keys if key[0].startswith("CCS")), key=means.__getitem__)
        for key in (key for key in keys if key not in of_ccs[:-1]):
            over_random = None if key[0] == "random" else subtract(key, ("random", share))
            yield [f"{100 * share:g} %", key[0], metric.format(means[key]), over_random, subtract(key, ("all", 1))]
    yield Table([f"{100 * DEFAULT_SHARE:g} % kept", "cover minus top", "cover minus all samples"])
    for key in [key for key in results if key[0].endswith(" (top)")]:
        by_cover = key[0].replace("(top)", "(cover)"), DEFAULT_SHARE
        yield [key[0].removesuffix(" (top)"), subtract(by_cover, key), subtract(by_cover, ("all", 1))]


if __name__ == "__main__":
    raise SystemExit(main())
