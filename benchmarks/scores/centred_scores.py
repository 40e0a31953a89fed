"""Compare the centred DICE and Delete with the published ones, and with IF.

    python -m benchmarks.scores.centred_scores --cifar FOLDER

benchmarks/cifar_arrays.py describes FOLDER. Each result is stored, so the same command continues, and seeds can run
side by side. A pruning's time includes the label check and the test of harm, although the methods share them here.

Legend: n samples of the data set, m training samples, M groups, g samples of a group.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path

import numpy as np
import torch
from sklearn.datasets import load_diabetes

from decentralized.benchmarks.cifar_arrays import register_images
from decentralized.benchmarks.harness import POSITIVE, OwnOptions, Report, benchmark, option
from decentralized.benchmarks.stored_results import load_result
from decentralized.benchmarks.tables import Table
from decentralized.pruning.choosing.kept_samples import select_kept_samples
from decentralized.pruning.jobs.prune import prune
from decentralized.scoring.audit import measure_changes
from decentralized.scoring.retrain import draw_groups
from decentralized.scoring.stage1 import Stage1, open_stage1
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.registry import AUTO
from decentralized.utils.statistics import spearman

RANDOM = "--flip_labels 0.2"
PAIRS = f"{RANDOM} --flip_kind pairs"
CIFAR = "--dataset_name cifar10_clean --epochs 8 --augment flip"
PRUNED = "--train_ratio auto --stage2_from stage1 --no-control"
SETTINGS = {
    "mlp-pairs": f"--model mlp {PAIRS}",
    "mlp-random": f"--model mlp {RANDOM}",
    "cnn-pairs": f"--model cnn {PAIRS}",
    "cnn-random": f"--model cnn {RANDOM}",
    "cnn-pairs-adamw": f"--model cnn --optimizer adamw {PAIRS}",
    "cnn-random-bad_validation": f"--model cnn {RANDOM}",
    "regression": "--label_column target --audit",
    "mlp-clean": "--model mlp --audit --audit_groups 200",
    "cnn_smooth_stem-clean": "--model cnn_smooth_stem --batch_size 8 --lr 0.004 --wd 0.02 --epochs 20 --audit",
    "cnn_quick-pairs": f"{CIFAR} --model cnn_quick {PAIRS} {PRUNED}",
    "squeezenet_bn-pairs": f"{CIFAR} --model squeezenet_bn {PAIRS} {PRUNED}",
    "cnn_quick-random": f"{CIFAR} --model cnn_quick {RANDOM}",
    "squeezenet_bn-random": f"{CIFAR} --model squeezenet_bn {RANDOM}",
}
METHODS = ("dice-published", "dice-centred", "delete-published", "delete-centred", "if")
FIRST_IMAGE, TESTED = 30_000, range(6000, 10_000)  # no trial has used these
MOVED = 50  # of the regression's 250 training targets


class Options(OwnOptions):
    cifar: str = option("", "folder with cifar10.npz")
    settings: tuple[str, ...] = option(tuple(SETTINGS), "networks and labels", names=SETTINGS)
    methods: tuple[str, ...] = option(METHODS, "with their formulas", names=METHODS)
    run_seeds: tuple[int, ...] = option((71, 72, 73, 74), "of the runs")
    training_images: int = option(6000, "of CIFAR-10", POSITIVE)
    results_dir: str = option("results/benchmarks/centred_scores", "folder of the runs")


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Print a row for each setting, seed and quantity."""
    yield Table(["setting", "seed", "in %", *options.methods])
    for name in options.settings:
        for seed in options.run_seeds:
            results = measure_methods(options, name, seed)
            for quantity in results[0]:
                yield [name, seed, quantity, *(f"{100 * result[quantity]:.1f}" for result in results)]


def measure_methods(options: Options, name: str, seed: int) -> list[dict[str, float]]:
    """Train a stage 1, and return the quantities of each method."""
    folder = Path(options.results_dir, f"{name}-{seed}")
    flags = f"{SETTINGS[name]} --seed {seed} --pruning_algorithm dice --threads 1 --quiet --resume".split()
    flags += ["--results_dir", options.results_dir, "--run_name", folder.name]
    if name == "regression":
        flags += ["--dataset_path", str(write_regression(folder.parent))]
    if CIFAR in SETTINGS[name]:
        trained = range(FIRST_IMAGE, FIRST_IMAGE + options.training_images)
        register_images(options.cifar, "cifar10_clean", trained, TESTED)
    config = parse(PruningConfig, flags, "")
    training_seconds = load_result(folder, "stage1", partial(time_call, open_stage1, config))
    stage1 = open_stage1(config)
    if name.endswith("bad_validation"):
        spoil_validation(stage1)

    def measure(method: str, formula: str | None = None) -> dict[str, float]:
        run = replace(stage1, config=replace(stage1.config, pruning_algorithm=method, score_formula=formula))
        results = {}
        if config.is_continued:
            shared = load_result(folder, "shared", partial(time_call, select_kept_samples, stage1, "if", AUTO))
            start = time.process_time()
            results["accuracy"] = prune(run, method, AUTO)["stage2"]["test_accuracy"]
            results["time of stage 1"] = (shared + time.process_time() - start) / training_seconds
        return results | measure_ranks(run, method)

    return [load_result(folder, method, partial(measure, *method.split("-"))) for method in options.methods]


def measure_ranks(stage1: Stage1, method: str) -> dict[str, float]:
    """Return the share of wrong labels among as many lowest scores, and the audit's LDS, where the run has them."""
    scores_n, _ = stage1.scores(method)
    ids_m = stage1.job.train_ids
    results = {}
    if wrong_ids := stage1.job.corruption.get("flipped") if stage1.job.dataset.task.one_class else range(MOVED):
        lowest_ids = ids_m[scores_n[ids_m].argsort()[: len(wrong_ids)]]
        results["wrong among the lowest"] = float(np.isin(lowest_ids, wrong_ids).mean())
    if stage1.config.audit:
        groups_Mg = draw_groups(stage1)
        results["LDS"] = spearman(scores_n[groups_Mg].sum(1).numpy(), measure_changes(stage1, groups_Mg)[0])
    return results


def spoil_validation(stage1: Stage1) -> None:
    """Give every tenth validation sample another label, for the scores alone."""
    ids = stage1.job.val_ids[::10]
    labels_n = stage1.run.objective_samples.targets_n.clone()
    labels_n[ids] = (labels_n[ids] + 1 + torch.arange(len(ids)) % 9) % 10
    stage1.run.objective_samples = replace(stage1.run.objective_samples, targets_n=labels_n)


def write_regression(folder: Path) -> Path:
    """Write scikit-learn's diabetes table, with its first targets too high by 1.3 standard deviations."""
    table = load_diabetes(as_frame=True).frame
    table.loc[: MOVED - 1, "target"] += 100
    table["split"] = np.repeat(["train", "val", "test"], [250, 150, len(table) - 400])
    folder.mkdir(parents=True, exist_ok=True)
    table.to_csv(folder / "diabetes.csv", index=False)
    return folder / "diabetes.csv"


def time_call(function: Callable[..., object], *arguments: object) -> float:
    """Return the processor seconds of a call."""
    start = time.process_time()
    function(*arguments)
    return time.process_time() - start


if __name__ == "__main__":
    raise SystemExit(main())
