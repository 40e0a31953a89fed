"""Measure how stable the scores are, and what their mean over four trainings gains. The same command continues.

    python -m benchmarks.pruning.stability --removals                           the digits
    python -m benchmarks.pruning.stability --data FOLDER --settings cifar10     FOLDER as for four_data_sets.py

All trainings of a setting have the same split and shards.

Legend: n samples of the data set, m training samples, S seeds, M groups of g samples.
"""

from __future__ import annotations

import contextlib
import itertools
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from statistics import fmean
from typing import NamedTuple

import numpy as np
import torch
from numpy.typing import ArrayLike
from scipy.stats import spearmanr
from torch import Tensor

from decentralized.benchmarks.harness import OwnOptions, Report, benchmark, option
from decentralized.benchmarks.learning.four_data_sets import offer_data_set
from decentralized.benchmarks.pruning.against_chance import retrain as train_on
from decentralized.benchmarks.stored_results import load_result
from decentralized.benchmarks.tables import Table
from decentralized.pruning.choosing.kept_samples import select_kept_samples
from decentralized.scoring import retrain
from decentralized.scoring.score_cache import load_scores
from decentralized.scoring.stage1 import Stage1, open_stage1
from decentralized.training.core.prepared_job import Job
from decentralized.training.protocols import load_protocol
from decentralized.training.setup.build import build
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig

METHODS = ("if", "dice", "delete", "kfac")
SEEDS = (range(1, 5), range(5, 9))  # of two means
REMOVED = 0.3  # of the samples, in each retraining of the LDS


class Setting(NamedTuple):
    """Describe the trainings. ``groups`` are retrained with so many other seeds, and ``pruned`` seeds of each mean."""

    flags: str
    groups: int
    repeats: int
    pruned: int


QUICK = "--model cnn_quick --epochs 5 --max_train 10000 --val_fraction 0.04 --amp"
SETTINGS = {
    "digits": Setting("--model mlp --epochs 15", 60, 4, 4),
    "cifar10": Setting(QUICK, 30, 1, 1),
}
REMOVALS = ("mlp_smooth --epochs 15", "mlp_smooth --epochs 3", "cnn_smooth --epochs 10")


class Options(OwnOptions):
    data: str = option("", "folder with cifar10.npz")
    settings: tuple[str, ...] = option(("digits",), "what to measure", names=SETTINGS, nargs="*")
    removals: bool = option(False, "also compare the removals of --audit with those of --drop_samples")
    results_dir: str = option("results/benchmarks/stability", "where the trainings and the results are stored")


@dataclass(frozen=True)
class Study:
    """Hold the runs of one setting."""

    folder: Path
    flags: str
    data_flags: list[str]

    def open(self, seed: int, mode: str = "ring") -> Stage1:
        """Return a run, and train it if it is missing."""
        words = f"{self.flags} --split_seed 0 --seed {seed} --mode {mode} --threads 1 --resume --quiet".split()
        words += [*self.data_flags, "--results_dir", str(self.folder), "--run_name", f"{mode}-{seed}"]
        return open_stage1(parse(PruningConfig, words, ""))

    def score(self, method: str, seed: int, mode: str = "ring", half: int | None = None) -> np.ndarray:
        """Return the scores [n] by all validation samples or by a half. Samples without a score have NaN."""

        def compute() -> list[float]:
            stage1 = self.open(seed, mode)
            scores_n = load_scores(stage1, method, None if half is None else (half, 2))[0]
            return scores_n.where(stage1.run.worker_of_n >= 0, torch.nan).tolist()

        return np.array(load_result(self.folder, f"{method}-{mode}-{seed}-{half}", compute), float)

    def average(self, method: str, seeds: range) -> np.ndarray:
        """Return the mean scores [n] of these seeds."""
        return np.mean([self.score(method, seed) for seed in seeds], axis=0)


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Measure what is missing, and print the tables of each setting."""
    for name in options.settings:
        setting = SETTINGS[name]
        with offer_data(options, name) as data_flags:
            study = Study(Path(options.results_dir, name), f"{setting.flags} --train_ratio 0.5", data_flags)
            yield from tabulate_causes(study, name)
            yield from tabulate_gains(study, setting)
    if options.removals:
        yield from tabulate_removals(Path(options.results_dir))


def offer_data(options: Options, name: str) -> contextlib.AbstractContextManager[list[str]]:
    """Return the context with the flags that read the data of a setting."""
    return offer_data_set(options.data, name) if name == "cifar10" else contextlib.nullcontext([])


def correlate(first: ArrayLike, second: ArrayLike) -> float:
    """Return the rank correlation where both are known."""
    return float(spearmanr(first, second, nan_policy="omit").statistic)


def tabulate_causes(study: Study, name: str) -> Report:
    """Yield the rank correlation of the scores, and of their magnitudes, when one thing changes."""
    yield Table([name, "seed", "validation half", "graph", "graph and seed", "means of four"])
    for method in METHODS:
        score = partial(study.score, method)
        causes = [
            [(score(a), score(b)) for a, b in itertools.combinations([*SEEDS[0], *SEEDS[1]], 2)],
            [(score(seed, half=0), score(seed, half=1)) for seed in SEEDS[0][:2]],
            [(score(seed), score(seed, "all")) for seed in SEEDS[0][:2]],
            [(score(other), score(seed, "all")) for seed in SEEDS[0][:2] for other in SEEDS[1]],
            [(study.average(method, SEEDS[0]), study.average(method, SEEDS[1]))],
        ]
        signed = [fmean(correlate(a, b) for a, b in pairs) for pairs in causes]
        sizes = [fmean(correlate(abs(a), abs(b)) for a, b in pairs) for pairs in causes]
        yield [method, *(f"{x:.2f} ({size:.2f})" for x, size in zip(signed, sizes, strict=True))]


def tabulate_gains(study: Study, setting: Setting) -> Report:
    """Yield the LDS and the test accuracy after a pruning, by the scores of one training and by the mean of four."""
    job = study.open(SEEDS[0][0]).job
    generator = np.random.default_rng(0)
    size = round(REMOVED * len(job.train_ids))
    groups_Mg = np.array([generator.choice(job.train_ids, size, replace=False) for _ in range(setting.groups)])
    losses_M = np.zeros(setting.groups)
    for repeat in range(setting.repeats):
        other = retrain.reseed_job(job, repeat)
        for k, ids_g in enumerate(groups_Mg):
            losses_M[k] += load_result(study.folder, f"loss-{repeat}-{k}", partial(measure_without, other, ids_g))

    yield Table(["half kept", "LDS of one", "of the mean", "accuracy by one", "by the mean"])
    for method in METHODS:
        singles = {seed: study.score(method, seed) for seeds in SEEDS for seed in seeds}
        means = {seed: study.average(method, seeds) for seeds in SEEDS for seed in seeds}
        lds, accuracies = [], []
        for kind, scores in ("one", singles), ("mean", means):
            lds.append(fmean(correlate(scores_n[groups_Mg].sum(1), losses_M) for scores_n in scores.values()))
            pruned = [seed for seeds in SEEDS for seed in seeds[: setting.pruned]]
            measures = {f"pruned-{method}-{kind}-{seed}": partial(prune, study, seed, scores[seed]) for seed in pruned}
            accuracies.append(fmean(load_result(study.folder, key, measure) for key, measure in measures.items()))
        yield [method, *(f"{x:.2f}" for x in lds), *(f"{100 * x:.1f}" for x in accuracies)]


def measure_without(job: Job, ids_g: np.ndarray | Tensor) -> float:
    """Return the objective after a training in which these samples have no weight."""
    weights_1n = retrain.mask_samples(job.sample_weights_n, [ids_g.tolist()])
    return retrain.retrain(job, load_protocol(job.config).rounds(job), weights_1n, "nodes").item()


def prune(study: Study, seed: int, scores_n: np.ndarray) -> float:
    """Return the test accuracy after a pruning by these scores. As those of EL2N, they get no test for harm."""
    stage1 = study.open(seed)
    scores = torch.from_numpy(np.nan_to_num(scores_n))
    return train_on(stage1, select_kept_samples(stage1, "el2n", stage1.config.train_ratio, scores))


def tabulate_removals(folder: Path) -> Report:
    """Yield the LDS of cascade and of IF on the digits, as a mean over two seeds."""
    yield Table(["3 % removed", "method", "LDS in --audit", "LDS with --drop_samples"])
    for model in REMOVALS:
        study = Study(folder / model.replace(" --epochs ", "-"), f"--model {model} --audit --audit_fraction 0.03", [])
        runs = {k: load_result(study.folder, f"changes-{k}", partial(remove_groups, study, k)) for k in SEEDS[0][:2]}
        for method in "cascade", "if":
            sums = [study.score(method, seed)[run["groups"]].sum(1) for seed, run in runs.items()]
            ways = ([run[way] for run in runs.values()] for way in ("masked", "dropped"))
            yield [model, method, *(f"{fmean(map(correlate, sums, losses)):.2f}" for losses in ways)]


def remove_groups(study: Study, seed: int) -> dict[str, list]:
    """Return the groups of an audit, and the objective without each: with no weight, and through --drop_samples."""
    stage1 = study.open(seed)
    groups_Mg = retrain.draw_groups(stage1)
    dropped = []
    for ids_g in groups_Mg:
        path = study.folder / "dropped.txt"
        np.savetxt(path, ids_g, "%d")
        job = replace(build(replace(stage1.config, drop_samples=str(path))), objective=stage1.job.objective)
        dropped.append(measure_without(job, np.empty(0, int)))
    masked = [measure_without(stage1.job, ids_g) for ids_g in groups_Mg]
    return {"groups": groups_Mg.tolist(), "masked": masked, "dropped": dropped}


if __name__ == "__main__":
    raise SystemExit(main())
