"""Grow the kept samples, and compare with a cover, with random pruning and with all samples.

    python -m benchmarks.pruning.against_cover                     the digits, with the defaults of main.py
    python -m benchmarks.pruning.against_cover --dataset_path DATA --model mlp    any flags of main_pruned.py
    python -m benchmarks.pruning.against_cover --model_B mlp       also train another network on the same samples

Differences are paired by seed, with 95 % t intervals. The method is ``if`` unless --pruning_algorithm names another.
--stage2_epochs applies to --model_B alone.
"""

from __future__ import annotations

import dataclasses
import statistics
from collections import defaultdict

import torch
from torch import Tensor

from decentralized.benchmarks.common import cell
from decentralized.benchmarks.harness import POSITIVE, FurtherOptions, Report, benchmark, option
from decentralized.benchmarks.pruning.against_chance import SHARE, retrain, train_and_test
from decentralized.benchmarks.scores.stages import open_stages, parse_temporary
from decentralized.benchmarks.tables import Table
from decentralized.pruning.choosing.kept_samples import select_kept_samples
from decentralized.pruning.stage2.stage2_settings import configure_stage2
from decentralized.scoring.stage1 import Stage1
from decentralized.storage.run_result import Metric
from decentralized.training.setup.build import build

ALL = "all"
SELECTIONS = ("random", "cover", "grow")

Results = dict[str, list[float]]  # a value for each seed, under ALL or the name that name_result gives


class Options(FurtherOptions):
    shares: tuple[float, ...] = option((0.1,), "shares of the samples to keep", SHARE)
    runs: int = option(5, "seeds", POSITIVE)
    out: str = option("results/benchmarks/growing.json", "JSON file to write")


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Retrain on each selection of each seed, and tabulate the differences."""
    config = parse_temporary(options, "--pruning_algorithm", "if")
    method = str(config.prunes_by)
    results: Results = defaultdict(list)
    results_of_model_b: Results = defaultdict(list)
    flipped_counts: Results = defaultdict(list)
    for stage1 in open_stages(config, options.runs, config.seed):
        metric = Metric.of(stage1.summary)
        for name, ids in choose_samples(stage1, method, options.shares).items():
            results[name].append(stage1.summary[f"test_{metric.name}"] if name == ALL else retrain(stage1, ids))
            if config.model_B:
                results_of_model_b[name].append(train_model_b(stage1, ids))
            if flipped := stage1.job.corruption.get("flipped"):
                flipped_counts[name].append(int(torch.isin(ids, torch.tensor(flipped)).sum()))

    yield from tabulate_results(results, config.model, metric, options.shares)
    if config.model_B:
        yield from tabulate_results(results_of_model_b, config.model_B, metric, options.shares)
    if flipped_counts:
        rows = [[name, f"{statistics.fmean(counts):.1f}"] for name, counts in flipped_counts.items()]
        yield Table(["selection", "flipped labels kept"], rows)
    yield {
        "settings": config.changing_results(),
        "method": method,
        "metric": vars(metric),
        "shares": options.shares,
        "results": results,
        "model_B": results_of_model_b,
        "flipped": flipped_counts,
    }


def name_result(selection: str, share: float) -> str:
    """Return the key of a selection's results."""
    return f"{selection}, {share:g}"


def choose_samples(stage1: Stage1, method: str, shares: tuple[float, ...]) -> dict[str, Tensor]:
    """Return the ids of all samples, and of those that each selection keeps at each share."""
    kept = {ALL: stage1.job.train_ids}
    for share in shares:
        kept[name_result("random", share)] = select_kept_samples(stage1, "random", share)
        for selection in ("cover", "grow"):
            selecting = dataclasses.replace(stage1, config=dataclasses.replace(stage1.config, selection=selection))
            kept[name_result(selection, share)] = select_kept_samples(selecting, method, share)
    return kept


def train_model_b(stage1: Stage1, ids: Tensor) -> float:
    """Return the test metric of ``--model_B`` after a stage 2 on these samples."""
    return train_and_test(build(configure_stage2(stage1, 1.0, None), kept_ids=ids))


def tabulate_results(results: Results, network: str, metric: Metric, shares: tuple[float, ...]) -> Report:
    """Yield a table with a row for each share."""
    scale, digits = (100, 1) if metric.is_share else (1, 3)

    def format_mean(name: str) -> str:
        return metric.format(statistics.fmean(results[name]))

    def format_difference(name: str, other: str) -> str:
        return cell([a - b for a, b in zip(results[name], results[other], strict=True)], scale, digits)

    yield f"{network}, test {metric.words} with all samples: {format_mean(ALL)}"
    yield Table(["kept", "random", "cover", "grown", "grown minus random", "minus cover", "minus all samples"])
    for share in shares:
        random, cover, grown = (name_result(selection, share) for selection in SELECTIONS)
        means = [format_mean(name) for name in (random, cover, grown)]
        yield [f"{100 * share:g} %", *means, *(format_difference(grown, other) for other in (random, cover, ALL))]


if __name__ == "__main__":
    raise SystemExit(main())
