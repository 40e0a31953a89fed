"""Audit both formulas of DICE and Delete on the digits, from short to long trainings.

    python -m benchmarks.scores.formula_by_training

Each cell has the published formula and then the centred one, as means over the seeds. The first table has the LDS on
clean labels. The second has the accuracy after pruning confused labels. Each result is stored, so the same command
continues.

Legend: n samples of the data set, M groups, g samples of a group.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from itertools import product
from pathlib import Path

import numpy as np

from decentralized.benchmarks.harness import OwnOptions, Report, benchmark, option
from decentralized.benchmarks.stored_results import load_result
from decentralized.benchmarks.tables import Table
from decentralized.pruning.jobs.prune import prune
from decentralized.scoring import retrain
from decentralized.scoring.stage1 import Stage1, open_stage1
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.statistics import spearman

SETTINGS = {
    "mlp-1": "--model mlp --epochs 1",
    "mlp-6-gentle": "--model mlp --epochs 6 --momentum 0.5 --num_workers 6",
    "mlp-20-gentle": "--model mlp --epochs 20 --lr 0.005",
    "mlp-3": "--model mlp --epochs 3",
    "mlp-5": "--model mlp --epochs 5",
    "mlp-8": "--model mlp --epochs 8",
    "mlp-12": "--model mlp --epochs 12",
    "mlp-20": "--model mlp --epochs 20",
    "cnn-3": "--model cnn --epochs 3",
    "adamw-10-gentle": "--model mlp --optimizer adamw --lr 0.001 --epochs 10",
    "adamw-3": "--model mlp --optimizer adamw --lr 0.01 --epochs 3",
    "adamw-10": "--model mlp --optimizer adamw --lr 0.01 --epochs 10",
}
METHODS, FORMULAS, OBJECTIVES = ("dice", "delete"), ("published", "centred"), ("loss", "error")
PRUNED = "--flip_labels 0.2 --flip_kind pairs --pruning_algorithm dice --train_ratio 0.8 --no-control"

Results = dict[str, float]


class Options(OwnOptions):
    settings: tuple[str, ...] = option(tuple(SETTINGS), "networks, with their epochs", names=SETTINGS)
    run_seeds: tuple[int, ...] = option((81, 82, 83), "of the runs")
    results_dir: str = option("results/benchmarks/formula_by_training", "folder of the runs")


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Print two tables with a row for each setting."""
    columns = [f"{method}, {objective}" for objective, method in product(OBJECTIVES, METHODS)]
    yield Table(["LDS", "steps", *columns])
    for name in options.settings:
        means = average_seeds(options, name, "--audit", audit_formulas)
        yield [name, f"{means['steps']:.0f}", *format_pairs(means, columns, ".2f")]
    yield Table(["accuracy in %", "all samples", *METHODS])
    for name in options.settings:
        means = average_seeds(options, name, PRUNED, prune_by_formulas)
        yield [name, f"{means['all samples']:.1f}", *format_pairs(means, METHODS, ".1f")]


def average_seeds(options: Options, name: str, job_flags: str, measure: Callable[[PruningConfig], Results]) -> Results:
    """Return the means of a measurement over the seeds."""
    results = []
    for seed in options.run_seeds:
        folder = Path(options.results_dir, f"{measure.__name__}-{name}-{seed}")
        flags = f"{SETTINGS[name]} {job_flags} --seed {seed} --threads 1 --quiet --resume --no-plots".split()
        flags += ["--results_dir", options.results_dir, "--run_name", folder.name]
        config = parse(PruningConfig, flags, "")
        results.append(load_result(folder, "formulas", partial(measure, config)))
    return {key: float(np.mean([result[key] for result in results])) for key in results[0]}


def format_pairs(means: Results, columns: Sequence[str], spec: str) -> list[str]:
    """Return a cell with both formulas for each column."""
    return [", ".join(format(means[f"{column}, {formula}"], spec) for formula in FORMULAS) for column in columns]


def audit_formulas(config: PruningConfig) -> Results:
    """Return the LDS of each method, objective and formula. All share one set of retrainings."""
    stage1 = open_stage1(config)
    changes = measure_objectives(stage1)
    groups_Mg = retrain.draw_groups(stage1)
    results: Results = {"steps": stage1.run.num_steps}
    for objective, formula in product(OBJECTIVES, FORMULAS):
        variant = open_stage1(replace(config, objective=objective, score_formula=formula))
        for method in METHODS:
            predicted_M = variant.scores(method)[0][groups_Mg].sum(1).numpy()
            results[f"{method}, {objective}, {formula}"] = spearman(predicted_M, np.array(changes[objective]))
    return results


def measure_objectives(stage1: Stage1) -> dict[str, list[float]]:
    """Retrain without each group of the audit, and return both objectives [M]."""
    job, config = stage1.job, stage1.config
    masks_Mn = retrain.mask_samples(job.sample_weights_n, retrain.draw_groups(stage1).tolist())
    values: dict[str, list[float]] = {objective: [] for objective in OBJECTIVES}
    for part_Mn in masks_Mn.split(retrain.choose_fleet_size(job, len(masks_Mn), config.memory_gb * 1e9)):
        fleet = retrain.train_replicas(job, stage1.run.rounds, part_Mn)
        for objective in OBJECTIVES:
            values[objective] += retrain.compute_objective(replace(job, objective=objective), fleet, "nodes").tolist()
    return values


def prune_by_formulas(config: PruningConfig) -> Results:
    """Return the test accuracy in percent on all samples, and after pruning by each method and formula."""
    stage1 = open_stage1(config)
    results = {"all samples": 100 * stage1.summary["test_accuracy"]}
    for method, formula in product(METHODS, FORMULAS):
        variant = replace(stage1, config=replace(stage1.config, pruning_algorithm=method, score_formula=formula))
        comparison = prune(variant, method, config.train_ratio)
        results[f"{method}, {formula}"] = 100 * comparison["stage2"]["test_accuracy"]
    return results


if __name__ == "__main__":
    raise SystemExit(main())
