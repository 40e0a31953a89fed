"""Measure the brief label check of photographs.

    python -m benchmarks.labels.brief_check --cifar FOLDER    the same command continues

benchmarks/pack_cifar.py fills FOLDER. Every combination of the options is trained, and a row has the means over the
seeds. "Called" counts the training labels that are called wrong, and has the largest count of a seed.
Further flags are those of main_pruned.py.

Legend: n training samples.
"""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from itertools import product
from pathlib import Path

import numpy as np
from sklearn.metrics import precision_recall_fscore_support, roc_auc_score

from decentralized.benchmarks.cifar_folders import LABELS, list_image_flags
from decentralized.benchmarks.harness import POSITIVE, FurtherOptions, Report, benchmark, option
from decentralized.benchmarks.image_subsets import list_true_labels
from decentralized.benchmarks.stored_results import load_result
from decentralized.benchmarks.tables import Table
from decentralized.extras.checked.added_checks import trust_held_out_labels
from decentralized.labels.label_check import check_labels
from decentralized.labels.sample_record import SampleRecord
from decentralized.scoring.stage1 import open_stage1
from decentralized.utils.config.pruning_flags import PruningConfig

FLAGS = "--augment flip --pruning_algorithm if --threads 1 --resume --quiet"

Results = list[float]  # F1, precision, AUROC, labels called wrong, and labels left wrong


class Options(FurtherOptions):
    cifar: str = option("", "folder with cifar10.npz")
    models: tuple[str, ...] = option(("cnn_quick",), "networks")
    lengths: tuple[int, ...] = option((8, 3), "epochs of the trainings", POSITIVE)
    alphas: tuple[float, ...] = option((0.8,), "of the Dirichlet shards", POSITIVE)
    labels: tuple[str, ...] = option(LABELS, "of the training images", names=LABELS)
    seeds: tuple[int, ...] = option((101, 102, 103), "of the runs")
    checked: bool = option(False, "trust the validation labels, and correct by them")
    training_images: int = option(8000, "of all workers together", POSITIVE)
    test_images: int = option(3000, "of each run", POSITIVE)
    results_dir: str = option("results/benchmarks/brief_check", "where the trainings and the results are stored")


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Run what is missing, and print a row for each setting."""
    options.parse_further(PruningConfig, *FLAGS.split())  # refuses bad flags before any image is written
    results_dir = Path(options.results_dir)
    yield Table(["network", "epochs", "alpha", "labels", "F1", "precision", "AUROC", "called", "left wrong"])
    for model, epochs, alpha, labels in product(options.models, options.lengths, options.alphas, options.labels):
        flags = list_image_flags(options.cifar, results_dir, labels, options.training_images, options.test_images)
        flags += f"{FLAGS} --model {model} --epochs {epochs} --alpha {alpha}".split()
        flags += ["--results_dir", str(results_dir)]
        seeds = []
        for seed in options.seeds:
            name = f"{model}-{epochs}-{alpha}-{labels}-{seed}"
            config = options.parse_further(PruningConfig, *flags, "--seed", str(seed), "--run_name", name)
            measure = partial(measure_check, config, options.checked)
            seeds.append(load_result(results_dir, f"{name}-checked" if options.checked else name, measure))
        *scores, _, left_wrong = np.mean(seeds, axis=0)
        called = max(results[3] for results in seeds)
        yield [model, epochs, alpha, labels, *(f"{score:.3f}" for score in scores), called, round(left_wrong)]


def measure_check(config: PruningConfig, is_checked: bool) -> Results:
    """Train a run, unless it is finished, and check its labels."""
    stage1 = open_stage1(config)
    true_n = list_true_labels(stage1)
    job = trust_held_out_labels(stage1.job) if is_checked else stage1.job
    return score_check(check_labels(replace(stage1, job=job), has_test=False), true_n)


def score_check(check: SampleRecord, true_n: np.ndarray) -> Results:
    """Return how well a check finds the wrong training labels. Clean labels get zeros for the three scores."""
    judgement, n = check.judgement, len(true_n)
    is_wrong_n = check.labels_m[:n] != true_n
    is_called_n = judgement.is_wrong_m[:n]
    precision, _, f1, _ = precision_recall_fscore_support(is_wrong_n, is_called_n, average="binary", zero_division=0)
    auroc = roc_auc_score(is_wrong_n, judgement.suspicion_m[:n]) if is_wrong_n.any() else 0.0
    left_wrong = int((judgement.suggested_m[:n] != true_n).sum())
    return [float(f1), float(precision), float(auroc), int(is_called_n.sum()), left_wrong]


if __name__ == "__main__":
    raise SystemExit(main())
