"""Measure --check_with where images are similar: bursts, augmented copies, the digits, and a fixed camera.

    python -m benchmarks.labels.similar_frames --cifar FOLDER    it needs pip install cleanlab ".[pretrained]"

A fifth of the scenes has a wrong label in all frames (similar_sets.py). Nothing is checked by hand. cleanlab gets the
same features, and the true labels choose its penalty. Each result is stored, so the same command continues.

Legend: m images, n training images, s scenes, C classes, F features.
"""

from __future__ import annotations

import importlib
import importlib.util
import shutil
import time
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from multiprocessing import get_context
from pathlib import Path

import numpy as np
import torch
from sklearn.linear_model import LogisticRegression
from sklearn.model_selection import KFold, cross_val_predict
from sklearn.preprocessing import scale

from decentralized.benchmarks.common import peak_memory
from decentralized.benchmarks.harness import OwnOptions, Report, benchmark, option
from decentralized.benchmarks.labels.similar_sets import CLASSES, make_scenes, spoil_labels
from decentralized.benchmarks.stored_results import load_result
from decentralized.benchmarks.tables import Table
from decentralized.data.core.arrays import Arrays
from decentralized.data.tasks.classification import Classification
from decentralized.extras.judge.judge_features import compute_features
from decentralized.extras.judge.pretrained_judge import check_with_network
from decentralized.labels.checked_run import prepare_check
from decentralized.labels.similar_images import group_similar_images
from decentralized.scoring.stage1 import open_finished_run
from decentralized.utils.config.parser import make_config
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import DATASETS

JUDGES = ("hf:facebook/dinov2-small", "timm:resnet18.a1_in1k")
SETS = [(kind, 200, frames) for kind in ("bursts", "augmented") for frames in (1, 2, 5, 20)]
SETS += [("digits", 900, 1), ("camera", 600, 1)]
CHECKS = ("judge", "rival")
HELD_OUT = 0.1  # share of the images, each for validation and for testing
PENALTIES = (0.001, 0.01)  # scikit-learn's C


class Options(OwnOptions):
    cifar: str = option("", "folder with cifar10.npz")
    judges: tuple[str, ...] = option(JUDGES, "pretrained networks")
    seed: int = option(72, "of the images")
    draws: int = option(4, "of the wrong labels; the rival gets the first")
    results_dir: str = option("results/benchmarks/similar_frames", "folder of the runs")


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Print the recall of wrong labels, and the share of the labels that are wrong afterwards."""
    if not Path(options.cifar, "cifar10.npz").is_file() or not importlib.util.find_spec("cleanlab"):
        raise UsageError("this benchmark needs --cifar FOLDER, and pip install cleanlab.")
    load = partial(load_result, Path(options.results_dir))

    yield Table(["judge", "images", "frames", "recall, wrong in %", "cleanlab", "largest group"])
    for judge in options.judges:
        for kind, scenes, frames in SETS:
            name = f"{Path(judge).name.removeprefix('timm:')} {kind} {frames} {options.seed}"
            measure = partial(measure_checks, options, judge, kind, scenes, frames)
            results = [load(f"{name} {draw}", partial(measure, draw)) for draw in range(options.draws)]
            cells = [np.mean([one[check] for one in results if check in one], 0) for check in CHECKS]
            largest = results[0]["largest"]
            yield [judge, kind, frames, *(f"{recall:.2f}, {100 * wrong:.1f}" for recall, wrong in cells), largest]

    yield Table(["images", "seconds of grouping", "MiB beside the features"])
    for count in 12_500, 25_000, 50_000:
        yield [f"{count:,}", *map(round, load(f"cost {count}", partial(measure_cost_alone, count)))]


def measure_checks(options: Options, judge: str, kind: str, scenes: int, frames: int, draw: int) -> dict:
    """Return the results of the judge, and with the first draw those of its rival."""
    images_sf, true_s = make_scenes(options.cifar, kind, scenes, frames, options.seed)
    order_m = np.random.default_rng(options.seed).permutation(scenes * frames)
    images_m = torch.from_numpy(images_sf).flatten(0, 1)[order_m]
    true_m = true_s.repeat(frames)[order_m]
    given_m = spoil_labels(true_s, options.seed + draw).repeat(frames)[order_m]
    held_out = round(HELD_OUT * len(order_m))
    n = len(order_m) - 2 * held_out
    inputs, labels = (part.split([n + held_out, held_out]) for part in (images_m, torch.from_numpy(given_m)))
    task, val_n = Classification([str(c) for c in range(CLASSES)]), torch.arange(n + held_out) >= n
    dataset = f"{kind}_{frames}_{draw}"
    DATASETS[dataset] = lambda *_: Arrays(inputs[0], labels[0], inputs[1], labels[1], task, val_n=val_n)

    def compare(corrected_n: np.ndarray) -> tuple[float, float]:
        is_wrong_n = given_m[:n] != true_m[:n]
        return float((corrected_n != given_m[:n])[is_wrong_n].mean()), float((corrected_n != true_m[:n]).mean())

    flags = {"dataset_name": dataset, "model": "linear", "epochs": 1, "num_workers": 2, "partition": "iid"}
    flags |= {"wrong_labels": "relabel", "threads": 1, "quiet": True}
    flags |= {"results_dir": options.results_dir, "run_name": "run"}
    shutil.rmtree(Path(options.results_dir, "run"), ignore_errors=True)
    run = open_finished_run(make_config(PruningConfig, flags))
    record = check_with_network(prepare_check(run), judge)
    by_id_n = record.ids_m[:n].argsort()
    results: dict = {"judge": compare(record.judgement.suggested_m[by_id_n])}
    if draw == 0:
        features_nF = compute_features(run.job, judge)[by_id_n]
        results["largest"] = int(np.bincount(group_similar_images(features_nF, given_m[:n]).group_m).max())
        rivals = [compare(correct_by_cleanlab(features_nF, given_m[:n], penalty)) for penalty in PENALTIES]
        results["rival"] = min(rivals, key=lambda rival: rival[1])
    del DATASETS[dataset]
    return results


def correct_by_cleanlab(features_nF: torch.Tensor, labels_n: np.ndarray, penalty: float) -> np.ndarray:
    """Return the labels that cleanlab suggests, by cross-validation over single images."""
    model, folds = LogisticRegression(C=penalty), KFold(5, shuffle=True, random_state=0)
    scaled_nF = scale(features_nF.double().numpy())
    probabilities_nC = cross_val_predict(model, scaled_nF, labels_n, cv=folds, method="predict_proba")
    is_issue_n = importlib.import_module("cleanlab.filter").find_label_issues(labels_n, probabilities_nC, n_jobs=1)
    return np.where(is_issue_n, probabilities_nC.argmax(1), labels_n)


def measure_cost_alone(count: int) -> tuple[float, float]:
    """Return :func:`measure_cost` of a fresh process, whose peak memory is its own."""
    with ProcessPoolExecutor(1, get_context("spawn")) as pool:
        return pool.submit(measure_cost, count).result()


def measure_cost(count: int) -> tuple[float, float]:
    """Return the processor seconds and the peak MiB of grouping so many made-up frames, five of each scene."""
    generator = torch.Generator().manual_seed(0)
    features_mF = torch.randn(count // 5, 384, generator=generator).repeat_interleave(5, 0)
    for piece_bF in features_mF.split(1000):
        piece_bF += 0.3 * torch.randn(piece_bF.shape, generator=generator)
    start, before = time.process_time(), peak_memory(features_mF.device)
    group_similar_images(features_mF, np.arange(count) // 5 % CLASSES)
    return time.process_time() - start, peak_memory(features_mF.device) - before


if __name__ == "__main__":
    raise SystemExit(main())
