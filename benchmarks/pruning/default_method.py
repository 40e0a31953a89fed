"""Compare the candidates for the default method of a pruning, on the default networks. The same command continues.

    python -m benchmarks.pruning.default_method --settings digits_clean digits_pairs digits_short
    python -m benchmarks.pruning.default_method --cifar FOLDER

"converged" is IF at the optimum of the last layer, which IF assumes. It shows whether an unconverged layer does harm.
"""

from __future__ import annotations

import contextlib
import copy
import dataclasses
import shutil
from functools import partial
from pathlib import Path
from statistics import fmean
from typing import Any
from unittest import mock

import torch
from torch import Tensor
from torch.nn import functional as F

from decentralized import main_pruned
from decentralized.attribution.if_variants import compute_gradient_ratio, read_last_layer
from decentralized.attribution.trajectory import LastLayer
from decentralized.benchmarks.cifar_arrays import register_images
from decentralized.benchmarks.harness import OwnOptions, Report, benchmark, option
from decentralized.benchmarks.stored_results import load_result
from decentralized.benchmarks.tables import Table
from decentralized.scoring.recorded_run import RecordedRun
from decentralized.scoring.stage1 import open_stage1
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig

PAIRS = "--flip_labels 0.2 --flip_kind pairs --train_ratio 0.8"
CIFAR = "--dataset_name cifar10_clean --model cnn_quick --augment flip"
SETTINGS = {  # the flags, and the number of seeds
    "digits_clean": ("--train_ratio 0.5", 5),
    "digits_pairs": (PAIRS, 5),
    "digits_short": (f"{PAIRS} --epochs 10", 5),
    "digits_shorter": (f"{PAIRS} --epochs 4", 5),
    "digits_short_clean": ("--train_ratio 0.5 --epochs 4", 5),
    "digits_smooth": (f"{PAIRS} --model cnn_smooth_stem", 5),
    "cifar_pairs": (f"{CIFAR} {PAIRS}", 3),
    "cifar_clean": (f"{CIFAR} --train_ratio 0.5", 3),
}
METHODS = {"IF": "if", "converged": "if", "kfac": "kfac"}
FIRST_SEED = 201
READ_LAST_LAYER = RecordedRun.last_layer


class Options(OwnOptions):
    cifar: str = option("", "folder with cifar10.npz (benchmarks/cifar_arrays.py)")
    settings: tuple[str, ...] = option(tuple(SETTINGS), "what to measure", names=SETTINGS)
    results_dir: str = option("results/benchmarks/default_method", "where the results are stored")


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Measure what is missing, and print the mean test accuracies."""
    folder = Path(options.results_dir)
    if options.cifar:
        register_images(options.cifar, "cifar10_clean", range(3000), range(2000))
    yield Table(["setting", "gradient ratio", "all samples", *METHODS])
    for name in options.settings:
        flags, count = SETTINGS[name]
        seeds = range(FIRST_SEED, FIRST_SEED + count)
        results = [load_result(folder, f"{name}-{seed}", partial(prune, flags, seed, folder)) for seed in seeds]
        ratio, *accuracies = map(fmean, zip(*results, strict=True))
        yield [name, f"{ratio:.2f}", *(f"{100 * accuracy:.1f}" for accuracy in accuracies)]


def prune(flags: str, seed: int, folder: Path) -> list[float]:
    """Return the gradient ratio of stage 1, its test accuracy, and the test accuracy after each pruning."""
    words = [*flags.split(), "--seed", str(seed), "--results_dir", str(folder / "runs")]
    words += "--no-control --threads 1 --quiet --no-plots".split()
    shutil.rmtree(folder / "runs", ignore_errors=True)
    stage1 = open_stage1(parse(PruningConfig, [*words, "--run_name", "IF"], ""))
    layer = read_last_layer(stage1.run, "consensus")
    ratio = compute_gradient_ratio(layer.head, layer.train_features, layer.train_residuals, stage1.run.weight_decay)
    results = [ratio, stage1.summary["test_accuracy"]]

    shutil.copytree(folder / "runs" / "IF", folder / "runs" / "converged")  # so that it computes its own scores
    for name, method in METHODS.items():
        is_converged = name == "converged"
        run_name = name if is_converged else "IF"
        config = parse(PruningConfig, [*words, "--run_name", run_name, "--pruning_algorithm", method], "")
        with mock.patch.object(RecordedRun, "last_layer", fit_last_layer) if is_converged else contextlib.nullcontext():
            results.append(main_pruned.run(config)["comparison"]["stage2"]["test_accuracy"])
    return results


def fit_last_layer(run: RecordedRun, weights_N: Tensor) -> LastLayer:
    """Return the last layer at the minimum of its training loss with the run's weight decay."""
    layer = READ_LAST_LAYER(run, weights_N)
    head = copy.deepcopy(layer.head).requires_grad_()
    solver = torch.optim.LBFGS(head.parameters(), max_iter=500, line_search_fn="strong_wolfe")

    def compute_loss() -> Any:
        solver.zero_grad()
        decay = sum(parameter.square().sum() for parameter in head.parameters())
        loss = F.cross_entropy(head(layer.train_features), layer.train_targets) + run.weight_decay / 2 * decay
        loss.backward()
        return loss

    with torch.enable_grad():
        solver.step(compute_loss)
    head.requires_grad_(False)
    train_nC, val_vC = head(layer.train_features).double(), head(layer.val_features).double()
    task, objective = run.job.samples.task, run.objective_samples.task
    return dataclasses.replace(
        layer, head=head, fits={}, train_residuals=task.residuals(train_nC, layer.train_targets),
        val_residuals=objective.residuals(val_vC, layer.val_targets),
        val_weights=objective.weigh(val_vC, layer.val_targets),
    )  # fmt: skip


if __name__ == "__main__":
    raise SystemExit(main())
