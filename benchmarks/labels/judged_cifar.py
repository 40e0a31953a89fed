"""Measure --check_with on people's mistakes in CIFAR, beside rivals on the same features.

    python -m benchmarks.labels.judged_cifar --cifar FOLDER    it needs pip install cleanlab ".[pretrained]"

benchmarks/cifar_arrays.py describes FOLDER. Each result is stored, so the same command continues.

Legend: n training samples, m all judged samples, C classes, F features.
"""

from __future__ import annotations

import importlib
import importlib.util
import time
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
import torch
from sklearn.linear_model import LogisticRegression
from sklearn.metrics import f1_score, log_loss
from sklearn.model_selection import GridSearchCV, KFold, cross_val_predict
from sklearn.preprocessing import scale

from decentralized.benchmarks.cifar_arrays import CHECKED, register_images
from decentralized.benchmarks.harness import OwnOptions, Report, benchmark, option
from decentralized.benchmarks.stored_results import load_result
from decentralized.benchmarks.tables import Table
from decentralized.extras.judge.judge_features import compute_features, open_network
from decentralized.extras.judge.pretrained_judge import check_with_network
from decentralized.labels.checked_run import prepare_check
from decentralized.labels.record_store import load_record
from decentralized.pruning.jobs.cleaned_run import retrain_cleaned
from decentralized.pruning.jobs.prune import prune
from decentralized.pruning.retraining import train_again
from decentralized.pruning.stage2.stage2_record import NewLabels, Origin, Stage2
from decentralized.scoring.stage1 import FinishedRun, open_finished_run, open_stage1
from decentralized.training.core.frozen_features import BATCH
from decentralized.utils.config.parser import make_config
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import AUTO

JUDGE = "hf:facebook/dinov2-small"
IMAGES = {"cifar10": (range(10_000, 20_000), 2000), "cifar100": (range(11_500), 1000)}  # to train on, and to test
RETRAINED = ("cifar10 worst", "cifar10 pairs")
SETS = (*RETRAINED, "cifar10 one_person", "cifar10 clean", "cifar100 one_person", "cifar100 clean")
PENALTIES = (1e-4, 1e-3, 1e-2, 1e-1, 1.0)  # scikit-learn's C
FILTERS = ("prune_by_noise_rate", "confident_learning", "low_self_confidence", "predicted_neq_given")
TIMED = 512  # images


class Options(OwnOptions):
    cifar: str = option("", "folder with cifar10.npz and cifar100.npz")
    sets: tuple[str, ...] = option(SETS, "the labels to check", names=SETS)
    seed: int = option(61, "of the runs")
    results_dir: str = option("results/benchmarks/judged_cifar", "folder of the runs")


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Print what each check finds, what stage 2 gains, and what the check costs."""
    if not Path(options.cifar, "cifar10.npz").is_file() or not importlib.util.find_spec("cleanlab"):
        raise UsageError("this benchmark needs --cifar FOLDER, and pip install cleanlab.")
    load = partial(load_result, Path(options.results_dir))

    yield Table(["labels", "check", "F1", "changed in %", "wrong afterwards in %"])
    for name in options.sets:
        for measure in (measure_judge, measure_rivals):
            results: Any = load(f"{measure.__name__} {name} {options.seed}", partial(measure, options, name))
            for check, (f1, changed, wrong) in results.items():
                yield [name, check, f"{f1:.3f}", f"{100 * changed:.2f}", f"{100 * wrong:.1f}"]

    yield Table(["labels", "model", "accuracy"])
    for name in [name for name in options.sets if name in RETRAINED]:
        results = load(f"stages {name} {options.seed}", partial(measure_stages, options, name))
        for model, accuracy in results.items():
            yield [name, model, f"{100 * accuracy:.1f}"]
    yield f"the check takes {load('time', partial(measure_time, options)):.2f} times as long as a plain loop"


def open_run(options: Options, name: str, **flags: Any) -> tuple[FinishedRun, np.ndarray]:
    """Return a finished stage 1 on these labels, and the true labels [n] of its training samples."""
    dataset, labeller = name.split()
    trained, tests = IMAGES[dataset]
    key = f"{dataset}_{labeller}"
    true_n = register_images(options.cifar, key, trained, range(tests))

    # The judge does not read stage 1, so only a run that is retrained needs a good one.
    flags |= {"model": "cnn_quick", "epochs": 8} if name in RETRAINED else {"model": "linear", "epochs": 1}
    if labeller == "pairs":
        flags |= {"flip_labels": 0.2, "flip_kind": "pairs"}
    flags |= {"dataset_name": key, "seed": options.seed, "augment": "flip", "check_with": JUDGE, "threads": 1}
    flags |= {"results_dir": options.results_dir, "run_name": f"{key}_{options.seed}", "resume": True, "control": False}
    flags |= {"wrong_labels": "relabel", "stage2_from": "stage1"}
    return open_finished_run(make_config(PruningConfig, flags)), true_n


def compare_labels(given_n: np.ndarray, corrected_n: np.ndarray, true_n: np.ndarray) -> tuple[float, float, float]:
    """Return the F1 of the changes, their share, and the share of the labels that are wrong afterwards."""
    is_changed_n = corrected_n != given_n
    f1 = f1_score(given_n != true_n, is_changed_n, zero_division=0)
    return float(f1), float(is_changed_n.mean()), float(np.mean(corrected_n != true_n))


def measure_judge(options: Options, name: str) -> dict[str, tuple[float, float, float]]:
    """Check the labels without the checked images, and with them."""
    results = {}
    for check, flags in ("judge, unchecked", {}), ("judge", {"checked_labels": "val"}):
        run, true_n = open_run(options, name, **flags)
        record = load_record(run)
        n = len(true_n)
        results[check] = compare_labels(record.labels_m[:n], record.judgement.suggested_m[:n], true_n)
    return results


def measure_rivals(options: Options, name: str) -> dict[str, tuple[float, float, float]]:
    """Correct by a classifier of the checked images, and by cleanlab. The true labels choose cleanlab's filter."""
    run, true_n = open_run(options, name)
    n = len(true_n)
    features_mF = scale(compute_features(run.job, JUDGE).double().numpy()).astype(np.float32)[: n + CHECKED]
    labels_m = run.job.dataset.targets_n.numpy()
    folds = KFold(5, shuffle=True, random_state=options.seed)
    alone = GridSearchCV(LogisticRegression(max_iter=300), {"C": PENALTIES}, cv=folds)
    alone.fit(features_mF[n:], labels_m[n:])

    def measure_loss(penalty: float) -> float:
        fitted, held_out = next(folds.split(labels_m))
        model = LogisticRegression(C=penalty).fit(features_mF[fitted], labels_m[fitted])
        return log_loss(labels_m[held_out], model.predict_proba(features_mF[held_out]))

    model = LogisticRegression(C=min(PENALTIES[:-1], key=measure_loss))
    probabilities_mC = cross_val_predict(model, features_mF, labels_m, cv=folds, method="predict_proba")
    find_label_issues = importlib.import_module("cleanlab.filter").find_label_issues
    by_filter = []
    for filter_by in FILTERS:
        is_issue_m = find_label_issues(labels_m, probabilities_mC, filter_by=filter_by, n_jobs=1)
        corrected_m = np.where(is_issue_m, probabilities_mC.argmax(1), labels_m)
        by_filter.append(compare_labels(labels_m[:n], corrected_m[:n], true_n))
    return {
        "cleanlab, best F1": max(by_filter, key=lambda result: (result[0], -result[2])),
        "cleanlab, fewest wrong": min(by_filter, key=lambda result: result[2]),
        "checked images alone": compare_labels(labels_m[:n], alone.predict(features_mF[:n]), true_n),
    }


def measure_stages(options: Options, name: str) -> dict[str, float]:
    """Return the test accuracy of each way to continue stage 1."""
    run, true_n = open_run(options, name, checked_labels="val")
    corrected = retrain_cleaned(run, load_record(run), "relabel")
    dropped = retrain_cleaned(run, load_record(run), "drop")
    pruning = replace(run.config, wrong_labels=None, pruning_algorithm="if", train_ratio=AUTO)
    pruned = prune(open_stage1(pruning), "if", AUTO, reuse=True)
    true_labels = NewLabels(run.job.train_ids, torch.from_numpy(true_n).long())
    summaries = {
        "stage 1": run.summary,
        "stage 1, refitted": corrected["refits"]["stage1"],
        "the judge removes": dropped["stage2"],
        "auto by IF and the judge": pruned["stage2"],
        "the judge corrects": corrected["stage2"],
        "the same, refitted": corrected["refits"]["stage2"],
        "true labels": train_again(run, Stage2(Origin("relabel", 1.0, "true"), None, true_labels))[0],
    }
    accuracies = {model: summary["test_accuracy"] for model, summary in summaries.items()}
    return accuracies | {"the judge itself": corrected["judge_accuracy"]}


def measure_time(options: Options) -> float:
    """Return the processor time of a first check over that of a plain loop. Both take turns on some batches, which
    stand for all images. The rest of the check is timed whole."""
    run, _ = open_run(options, options.sets[0], checked_labels="val")
    start = time.process_time()
    m = len(check_with_network(prepare_check(run), JUDGE).ids_m)
    rest = time.process_time() - start

    network = open_network(JUDGE, run.job.dataset)
    body: Any = network.body
    own = plain = 0.0
    for ids in torch.arange(TIMED).split(BATCH):
        start = time.process_time()
        list(network.compute_features(network.samples, ids))
        own += time.process_time() - start
        start = time.process_time()
        images = run.job.dataset.inputs_n[ids] / 255
        body.network.base_model(torch.nn.functional.interpolate(images, body.processor.size, mode="bicubic"))
        plain += time.process_time() - start
    return (own + rest * TIMED / m) / plain


if __name__ == "__main__":
    raise SystemExit(main())
