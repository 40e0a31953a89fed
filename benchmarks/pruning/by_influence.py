"""Prune with --selection influence, and compare with all samples, random pruning, random scores and the cover.

    python -m benchmarks.pruning.by_influence --model mlp                          the digits
    python -m benchmarks.pruning.by_influence --dataset_path DATA --model mlp      any flags of main_pruned.py

Differences are paired by seed, with 95 % t intervals. They take the mean of IF, DICE and Delete.
"""

from __future__ import annotations

import dataclasses
from collections import defaultdict

import numpy as np
import torch

from decentralized.benchmarks.common import cell
from decentralized.benchmarks.harness import POSITIVE, FurtherOptions, Report, benchmark, option
from decentralized.benchmarks.pruning.against_chance import SHARE, retrain
from decentralized.benchmarks.scores.stages import open_stages, parse_temporary
from decentralized.benchmarks.tables import Table
from decentralized.pruning.kept_samples import select_kept_samples
from decentralized.training.scoring.stage1 import Stage1
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import RANDOM_SCORES
from decentralized.utils.stored.sentences import format_share

METHODS = ("if", "dice", "delete")
RIVALS = ("all", "random", "cover", RANDOM_SCORES)
COMMON = "common to if and delete"


class Options(FurtherOptions):
    shares: tuple[float, ...] = option((0.6,), "shares of the samples to keep", SHARE)
    runs: int = option(5, "seeds", POSITIVE)
    out: str = option("results/benchmarks/by_influence.json", "JSON file to write")


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Retrain on each choice of each seed, and tabulate the accuracies."""
    config = parse_temporary(options)
    results: dict[float, dict[str, list[float]]] = {share: defaultdict(list) for share in options.shares}
    for stage1 in open_stages(config, options.runs, config.seed):
        if not stage1.job.dataset.task.one_class:
            raise UsageError("--selection influence needs one class per sample: use other data.")
        for share in options.shares:
            for name, value in measure_choices(stage1, share).items():
                results[share][name].append(value)
        yield {"settings": config.changing_results(), "results": {str(share): results[share] for share in results}}

    columns = (*RIVALS, *METHODS, COMMON)
    yield Table(["kept", *columns, *(f"minus {rival}" for rival in RIVALS)])
    for share, values in results.items():
        by_scores = np.mean([values[method] for method in METHODS], axis=0)
        means = [f"{100 * np.mean(values[name]):.2f}" for name in columns]
        differences = [cell((by_scores - values[rival]).tolist(), 100, 1) for rival in RIVALS]
        yield [format_share(share), *means, *differences]


def measure_choices(stage1: Stage1, share: float) -> dict[str, float]:
    """Return the test accuracy of each choice, and the share of their kept samples that IF and Delete both keep."""
    kept = {"cover": select_kept_samples(select_by(stage1, "cover"), "if", share)}
    for method in ("random", RANDOM_SCORES, *METHODS):
        kept[method] = select_kept_samples(select_by(stage1, "influence"), method, share)
    accuracies = {name: retrain(stage1, ids) for name, ids in kept.items()}
    common = torch.isin(kept["if"], kept["delete"]).float().mean().item()
    return {"all": stage1.summary["test_accuracy"], **accuracies, COMMON: common}


def select_by(stage1: Stage1, selection: str) -> Stage1:
    """Return the same run with another ``--selection``."""
    return dataclasses.replace(stage1, config=dataclasses.replace(stage1.config, selection=selection))


if __name__ == "__main__":
    raise SystemExit(main())
