"""Which measure finds the workers that harm the others, and how often does the verdict err?

    python -m benchmarks.scores.harmful_workers --runs 2                      all measures against retraining
    python -m benchmarks.scores.harmful_workers --study verdict --first 20    rates of the verdict, on unused seeds

With --cifar FOLDER (benchmarks/cifar_arrays.py), 4,000 images of CIFAR-10 replace the digits. Each run has its own
seed, and eight workers. Every number is stored, so the same command continues.

Legend: N workers.
"""

from __future__ import annotations

import dataclasses
import itertools
import warnings
from collections.abc import Iterable, Sequence
from functools import cached_property, partial
from pathlib import Path
from typing import Any

import numpy as np

from decentralized.benchmarks.cifar_arrays import register_images
from decentralized.benchmarks.harness import POSITIVE, OwnOptions, Report, benchmark, option
from decentralized.benchmarks.stored_results import load_result
from decentralized.benchmarks.tables import Table
from decentralized.scoring.stage1 import Stage1, open_stage1
from decentralized.scoring.worker_audit import average_over_others, measure_removals
from decentralized.scoring.worker_scores import judge_run
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.statistics import spearman

N = 8
DATA = {
    "digits": "--model mlp --epochs 15",
    "cifar": "--dataset_name cifar10_clean --model cnn_quick --epochs 8 --amp",
}
COMMON = f"--num_workers {N} --threads 1 --quiet --no-plots --no-compare_alone --resume"
MODES, ALPHAS = ("ring", "all"), (0.8, 0.1)
PLANTINGS = {"none": "", "flipped": "1:label_flip", "noise": "1:noise", "two": "2:label_flip"}
METHODS = {  # with their formulas
    "if": ("if", None),
    "dice_centred": ("dice", "centred"),
    "dice_published": ("dice", "published"),
    "delete": ("delete", None),
    "cascade": ("cascade", None),
}


class Options(OwnOptions):
    study: str = option("measures", "what to measure", names=("measures", "verdict"))
    cifar: str | None = option(None, "folder with cifar10.npz")
    first: int = option(0, "first run of each setting; the verdict was designed below 20, on CIFAR below 15")
    runs: int = option(1, "runs of each setting", POSITIVE)
    alphas: tuple[float, ...] = option(ALPHAS, "skews of the classes", choices=ALPHAS)
    plantings: tuple[str, ...] = option(tuple(PLANTINGS), "bad workers", names=PLANTINGS)
    stored: bool = option(False, "measure nothing, and tabulate what is stored")
    results_dir: str = option("results/benchmarks/harmful_workers", "folder of the runs and the numbers")


@dataclasses.dataclass
class Trial:
    """Name a run, which is trained when a number of it is first needed."""

    options: Options
    mode: str
    alpha: float
    planting: str
    seed: int

    @property
    def data(self) -> str:
        """Return the name of its data."""
        return "cifar" if self.options.cifar else "digits"

    @property
    def name(self) -> str:
        """Return the name of its folder."""
        return f"{self.data}-{self.mode}-{self.alpha}-{self.planting}-{self.seed}"

    @cached_property
    def stage1(self) -> Stage1:
        """Return the trained run."""
        flags = f"{DATA[self.data]} {COMMON} --mode {self.mode} --alpha {self.alpha} --seed {self.seed}".split()
        if bad_data := PLANTINGS[self.planting]:
            flags += ["--bad_data", bad_data]
        flags += ["--results_dir", self.options.results_dir, "--run_name", self.name]
        return open_stage1(parse(PruningConfig, flags, ""))

    def load(self, parts: Iterable[str]) -> dict[str, Any]:
        """Return these results as arrays. With --stored, those that were not measured are left out."""
        folder, results = Path(self.options.results_dir), {}
        for part in parts:
            name = f"{self.name}-{part}"
            if not self.options.stored or (folder / f"measured-{name}.json").is_file():
                results[part] = np.array(load_result(folder, name, partial(measure, self, part)))
        vars(self).pop("stage1", None)
        return results


def measure(trial: Trial, part: str) -> Any:
    """Return a result of a run. A measure has a number for each worker, of which the lowest is the most suspicious."""
    stage1 = trial.stage1
    job = stage1.job
    if part == "planted":
        return job.corruption.get("bad_workers", [])
    if part == "truth":
        return measure_removals(stage1, range(N)).tolist()
    if part == "named":
        return list_named(stage1)
    if part == "loss":
        final_ND = stage1.run.final()
        losses_n = stage1.run.sample_losses(final_ND.mean(0).expand_as(final_ND))
        return [-float(losses_n[shard].mean()) for shard in job.shards]
    method, formula = METHODS[part]
    variant = dataclasses.replace(stage1, config=dataclasses.replace(stage1.config, score_formula=formula))
    scores_n, _ = variant.scores(method)
    return [float(scores_n[shard].sum()) for shard in job.shards]


def list_named(stage1: Stage1) -> list[int]:
    """Return the workers that the verdict names; none in a run that gets no verdict because it only guesses."""
    return [] if stage1.summary.get("is_guessing") else np.flatnonzero(judge_run(stage1).is_harmful_N).tolist()


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Print the table of a study."""
    if options.cifar:
        register_images(options.cifar, "cifar10_clean", range(4000), range(2000))
    settings = list(itertools.product(MODES, ALPHAS, PLANTINGS))
    trials = [
        Trial(options, mode, alpha, planting, seed=run * len(settings) + place)
        for run in range(options.first, options.first + options.runs)
        for place, (mode, alpha, planting) in enumerate(settings)
        if alpha in options.alphas and planting in options.plantings
    ]
    studies = {"measures": compare_measures, "verdict": count_verdicts}
    with warnings.catch_warnings(action="ignore"):  # of scores that are unreliable for single samples
        yield studies[options.study](trials)


def compare_measures(trials: Sequence[Trial]) -> Table:
    """Return a row for each measure and for the truth. A measure accuses a worker whose sum is negative."""
    measures = (*METHODS, "loss", "truth")
    results = [(trial.planting, trial.load(("planted", *measures))) for trial in trials]
    for _, result in results:
        if "truth" in result:
            result["truth"] = average_over_others(result["truth"], range(N))
    rows = []
    for name in measures:
        measured = [(planting, result) for planting, result in results if name in result]
        row = [name]
        for kinds in ("flipped", "two"), ("noise",):
            row.append(count(are_lowest(one[name], one["planted"]) for planting, one in measured if planting in kinds))
        accusations = (bool((np.delete(one[name], one["planted"].astype(int)) < 0).any()) for _, one in measured)
        row.append("-" if name == "loss" else count(accusations))
        correlations = [spearman(one[name], one["truth"]) for _, one in measured if "truth" in one]
        row.append(f"{np.mean(correlations):.2f} ({len(correlations)} runs)" if correlations else "-")
        rows.append(row)
    head = ["measure", "flipped workers are lowest", "noisy worker is lowest", "a clean worker is negative"]
    return Table([*head, "rank correlation with the truth"], rows)


def count_verdicts(trials: Sequence[Trial]) -> Table:
    """Return how many of the planted workers the verdict names, and in how many runs it names a clean one."""
    rows = []
    for setting, results in load_by_setting(trials, ("planted", "named")).items():
        found = count(k in result["named"] for result in results for k in result["planted"])
        accused = count(bool(set(result["named"]) - set(result["planted"])) for result in results)
        rows.append([*setting, found, accused])
    return Table(["alpha", "planting", "planted workers named", "runs that name a clean worker"], rows)


def load_by_setting(trials: Sequence[Trial], parts: Sequence[str]) -> dict[tuple[float, str], list[dict[str, Any]]]:
    """Return the complete results by alpha and planting, of both graphs together."""
    results: dict[tuple[float, str], list[dict[str, Any]]] = {}
    for trial in trials:
        if len(result := trial.load(parts)) == len(parts):
            results.setdefault((trial.alpha, trial.planting), []).append(result)
    return results


def are_lowest(values_N: np.ndarray, workers: np.ndarray) -> bool:
    """Return whether these workers have the lowest values."""
    return set(np.argsort(values_N)[: len(workers)]) == set(workers)


def count(cases: Iterable[bool]) -> str:
    """Return in how many cases something holds."""
    outcomes = list(cases)
    return f"{sum(outcomes)} of {len(outcomes)}" if outcomes else "-"


if __name__ == "__main__":
    raise SystemExit(main())
