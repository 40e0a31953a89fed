"""Compare the default pruning with all samples, its controls, and what a user would do instead.

    python -m benchmarks.pruning.by_influence --model mlp --flip_labels 0.2 --flip_kind pairs
    python -m benchmarks.pruning.by_influence --dataset_path DATA --rivals corrected     any flags of main_pruned.py

Workers are weighted by their samples. Differences are paired by seed, with 95 % t intervals. The same command
continues after an interruption. The rival cleanlab needs pip install cleanlab.

The rival corrected is --wrong_labels relabel with checked labels, and gives the refitted models too. With
--true_labels, each seed checks other training samples. Otherwise the validation set counts as checked.
"""

from __future__ import annotations

import dataclasses
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from typing import TypeVar

import numpy as np
import torch
from torch import Tensor

from decentralized.benchmarks.common import cell
from decentralized.benchmarks.harness import POSITIVE, FurtherOptions, Report, benchmark, loop_seeds, option
from decentralized.benchmarks.pruning.against_chance import SHARE, retrain, train_and_test
from decentralized.benchmarks.pruning.checked_rivals import (
    draw_checks,
    measure_correction,
    read_true_labels,
    relabel_without_checks,
)
from decentralized.benchmarks.pruning.cleanlab_filter import filter_samples
from decentralized.benchmarks.tables import Table
from decentralized.extras.checked.refit.refitted_models import refit_model
from decentralized.pruning.choosing.kept_samples import select_kept_samples
from decentralized.scoring.stage1 import Stage1, open_stage1
from decentralized.storage.run_files import read_json, write_json
from decentralized.storage.tensor_files import load_tensor
from decentralized.training.core.data_split import split_data
from decentralized.training.setup.build import build_on_split
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.digest import digest_tensors
from decentralized.utils.registry import AUTO, INFLUENCE, RANDOM_SCORES, Share

T = TypeVar("T")
METHODS = ("if", "dice", "delete")
RIVALS = ("corrected", "relabel", "checked_alone", "cleanlab", "same_classes", "fine_tuned")  # the last: the refit
DEFAULTS = "--worker_weights samples --pruning_algorithm if --train_ratio auto --resume --quiet --no-plots".split()
EPOCHS_ALONE = 100
SHARES = ("share of", "right labels")  # the results that are no accuracies


class Options(FurtherOptions):
    shares: tuple[float, ...] = option((0.6,), "shares of the samples to keep, beside auto", SHARE, nargs="*")
    scores: tuple[str, ...] = option((*METHODS, RANDOM_SCORES, "random"), "methods that prune", names=INFLUENCE)
    rivals: tuple[str, ...] = option((), "what a user would do instead", names=RIVALS)
    true_labels: str = option("", "the column of the true labels")
    checked: int = option(200, "with --true_labels: training samples that are checked, and validate", POSITIVE)
    runs: int = option(5, "seeds", POSITIVE)
    out: str = option("results/benchmarks/by_influence.json", "JSON file to write")


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Train on each choice of each seed, and tabulate the accuracies."""
    config = options.parse_further(PruningConfig, *DEFAULTS, "--results_dir", "results/benchmarks/by_influence")
    results: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    true_labels = read_true_labels(config, options.true_labels) if options.true_labels else None
    for seed in loop_seeds(options.runs, config.seed):
        checked = config.checked_labels
        if true_labels:
            checked = draw_checks(config, true_labels, options.checked, seed)
        elif {"corrected", "fine_tuned"} & set(options.rivals):
            checked = checked or "val"
        stage1 = open_stage1(dataclasses.replace(config, seed=seed, run_name=None, checked_labels=checked))
        for share, name, value in measure_choices(stage1, options, true_labels):
            results[share][name].append(value)
            yield {"settings": config.changing_results(), "results": results}

    controls = ("all", RANDOM_SCORES, "refitted")
    yield Table(["kept", "choice", "mean in %", *(f"minus {control}" for control in controls)])
    for share, values in results.items():
        for name, values_S in values.items():
            row = [share, name, f"{100 * np.mean(values_S):.1f}"]
            for control in controls:
                is_compared = control in values and name not in (control, "all") and not name.startswith(SHARES)
                row.append(cell(np.subtract(values_S, values[control]).tolist(), 100, 1) if is_compared else "")
            yield row


def measure_choices(
    stage1: Stage1, options: Options, true_labels: Mapping[str, str] | None = None
) -> Iterator[tuple[str, str, float]]:
    """Yield the share, the name and the test accuracy of each choice."""
    shares: list[Share] = [AUTO, *options.shares]
    for share in shares:
        yield str(share), "all", stage1.summary["test_accuracy"]
        for method in options.scores:
            yield str(share), method, measure_kept(stage1, select_kept_samples(stage1, method, share))
    sound_ids = select_kept_samples(stage1, "if", AUTO)
    yield AUTO, "share of if", len(sound_ids) / len(stage1.job.train_ids)
    for rival in options.rivals:
        if rival == "corrected":
            correct = partial(measure_correction, stage1.read_finished_run(), true_labels)
            yield from ((AUTO, *result) for result in load_accuracy(stage1, rival, correct).items())
        else:
            yield AUTO, rival, measure_rival(stage1, rival, sound_ids)


def measure_rival(stage1: Stage1, rival: str, sound_ids: Tensor) -> float:
    """Return the test accuracy of one of RIVALS."""
    if rival == "same_classes":
        return measure_kept(stage1, draw_same_classes(stage1, sound_ids))
    if rival == "cleanlab":
        path = stage1.folder / "influence" / "cleanlab.safetensors"
        return measure_kept(stage1, load_tensor(path, "ids", partial(filter_samples, stage1)))
    if rival == "relabel":
        return load_accuracy(stage1, rival, partial(relabel_without_checks, stage1.read_finished_run()))
    return load_accuracy(stage1, rival, partial(train_on_checked, stage1, is_fine_tuning=rival == "fine_tuned"))


def measure_kept(stage1: Stage1, ids: Tensor) -> float:
    """Return the test accuracy after a training on these samples."""
    if len(ids) == len(stage1.job.train_ids):
        return stage1.summary["test_accuracy"]
    return load_accuracy(stage1, digest_tensors({"ids": ids}), partial(retrain, stage1, ids))


def load_accuracy(stage1: Stage1, name: str, train: Callable[[], T]) -> T:
    """Return a stored accuracy, or train and store it."""
    path = stage1.folder / "accuracies.json"
    accuracies = read_json(path) if path.is_file() else {}
    if name not in accuracies:
        accuracies[name] = train()
        write_json(path, accuracies)
    return accuracies[name]


def draw_same_classes(stage1: Stage1, ids: Tensor) -> Tensor:
    """Return random training samples, as many of each label as these have."""
    labels_n, train_ids = stage1.job.dataset.targets_n, stage1.job.train_ids
    shuffled = train_ids[stage1.scores("random")[0][train_ids].argsort(stable=True)]
    drawn = [shuffled[labels_n[shuffled] == label][:count] for label, count in enumerate(labels_n[ids].bincount())]
    return torch.cat(drawn).sort().values


def train_on_checked(stage1: Stage1, is_fine_tuning: bool) -> float:
    """Return the test accuracy after the validation samples have refitted stage 1, or have trained a new network."""
    if is_fine_tuning:
        return refit_model(stage1.read_finished_run()).results["test_accuracy"]
    config = dataclasses.replace(stage1.config, num_workers=1, epochs=EPOCHS_ALONE, warmup_step=0)
    split = dataclasses.replace(split_data(stage1.config), shards=[stage1.job.val_ids])
    job = build_on_split(config, split, stage1.job.execution)
    job = dataclasses.replace(job, samples=stage1.job.samples, test_samples=stage1.job.test_samples)  # scaled alike
    return train_and_test(job)


if __name__ == "__main__":
    raise SystemExit(main())
