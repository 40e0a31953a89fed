"""Prune and correct wrong labels of CIFAR-10 under deep networks, by IF and by kfac.

    python -m benchmarks.pruning.deep_networks --images CIFAR --people_labels LABELS    the same command continues

The prunings are those of --train_ratio auto without --checked_labels, so that IF gets no help from kfac. The correction
is that of --checked_labels val. The part "rivals" needs pip install cleanlab, which gets the better of the model's own
probabilities and those of a cross-validated logistic regression on its features. Times are processor seconds.

Legend: m training samples, C classes.
"""

from __future__ import annotations

import dataclasses
import importlib
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import NamedTuple

import numpy as np
import torch
from sklearn.linear_model import LogisticRegression
from sklearn.model_selection import cross_val_predict
from sklearn.preprocessing import scale

from decentralized.attribution.if_variants import read_last_layer
from decentralized.benchmarks.harness import OwnOptions, Report, benchmark, option
from decentralized.benchmarks.image_subsets import link_subset, list_true_labels
from decentralized.benchmarks.pruning.against_chance import train_and_test
from decentralized.benchmarks.tables import Table
from decentralized.extras.checked.refit.checked_judgement import judge_by_checked
from decentralized.labels.checked_run import prepare_check
from decentralized.labels.label_check import judge_together
from decentralized.labels.model_outputs import collect_outputs
from decentralized.labels.sample_record import TRAIN
from decentralized.pruning.choosing.kept_samples import select_kept_samples
from decentralized.pruning.choosing.stored_harm import load_harm
from decentralized.scoring.stage1 import Stage1, open_stage1
from decentralized.storage.run_files import read_json, write_json
from decentralized.training.core.prepared_job import Job
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import AUTO
from decentralized.utils.statistics import auroc

Results = dict[str, float]


class Setting(NamedTuple):
    """Describe a training."""

    images: int
    flags: str
    has_people_labels: bool = False


PAIRS = "--flip_labels 0.2 --flip_kind pairs"
SETTINGS = {
    "clean": Setting(3000, "--model cnn_quick --epochs 8"),
    "pairs": Setting(5000, f"--model cnn_quick --epochs 8 {PAIRS}"),
    "memorized": Setting(3000, f"--model cnn_quick --epochs 20 --augment none {PAIRS}"),
    "people": Setting(5000, "--model cnn_quick --epochs 12", has_people_labels=True),
    "squeezenet": Setting(5000, f"--model squeezenet_bn --epochs 8 {PAIRS}"),
    "resnet18": Setting(4000, f"--model resnet18 --image_size 16 --epochs 15 {PAIRS}"),
    "pretrained": Setting(2000, f"--model timm:resnet18.a1_in1k --pretrained --image_size 64 {PAIRS}"),
}
FEW = 10  # test samples that the label check of a pruning reads; they have no bearing on the choice
FLAGS = "--checked_labels val --num_workers 4 --worker_weights samples --threads 1 --resume --quiet --no-plots"


def find_wrong(stage1: Stage1) -> np.ndarray:
    """Return which training labels [m] are wrong."""
    return stage1.job.dataset.targets_n[stage1.job.train_ids].numpy() != list_true_labels(stage1)


def measure_auroc(stage1: Stage1, method: str) -> float:
    """Return how well a method's lowest scores find the wrong labels."""
    return auroc(stage1.scores(method)[0][stage1.job.train_ids].numpy(), find_wrong(stage1))


def measure_pruning(stage1: Stage1, method: str) -> Results:
    """Return what ``auto`` leaves and loses, the accuracy after it, and the time of the scores and the test of harm."""
    data = stage1.job.dataset
    few_tests = {name: getattr(data, name)[:FEW] for name in ("test_inputs_m", "test_targets_m", "test_sources")}
    job = dataclasses.replace(stage1.job, dataset=dataclasses.replace(data, checks=None, **few_tests))
    unchecked = dataclasses.replace(stage1, job=job, folder=stage1.folder / "unchecked")
    start = time.process_time()
    load_harm(unchecked, method)
    detection = measure_auroc(unchecked, method)
    seconds = time.process_time() - start
    kept_ids = select_kept_samples(unchecked, method, AUTO)
    is_kept_m, is_wrong_m = torch.isin(job.train_ids, kept_ids).numpy(), find_wrong(stage1)
    accuracy = stage1.summary["test_accuracy"] if is_kept_m.all() else train_and_test(stage1.job_on(kept_ids))
    return {
        "AUROC": detection,
        "wrong labels": int((is_kept_m & is_wrong_m).sum()),
        "right samples lost": int((~is_kept_m & ~is_wrong_m).sum()),
        "accuracy": 100 * accuracy,
        "seconds": seconds,
    }


def measure_rivals(stage1: Stage1) -> Results:
    """Return the AUROC of DICE and Delete, at fewer steps than their defaults, and that of cleanlab."""
    rate_labels = importlib.import_module("cleanlab.rank").get_label_quality_scores
    layer = read_last_layer(stage1.run, "consensus")
    labels_m = layer.train_targets.numpy()
    own_mC = layer.head(layer.train_features).detach().softmax(1).numpy()
    regression = LogisticRegression(C=0.01, max_iter=300)
    held_out_mC = cross_val_predict(regression, scale(layer.train_features.double()), labels_m, method="predict_proba")
    cleanlab = max(auroc(rate_labels(labels_m, p_mC), find_wrong(stage1)) for p_mC in (own_mC, held_out_mC))
    cheaper = dataclasses.replace(
        stage1, config=dataclasses.replace(stage1.config, dice_rounds=1, delete_checkpoints=2)
    )
    return {"DICE": measure_auroc(cheaper, "dice"), "Delete": measure_auroc(cheaper, "delete"), "cleanlab": cleanlab}


def measure_correction(stage1: Stage1) -> Results:
    """Return the wrong labels after a correction, with and without the demand for further evidence."""
    run, job = prepare_check(stage1.read_finished_run()), stage1.job
    true_m = list_true_labels(stage1)
    given_m = job.dataset.targets_n[job.train_ids].numpy()
    outputs = collect_outputs(run, has_test=False)
    check = judge_together(run, False, outputs)
    arguments = outputs, check.labels_m, check.part_m == TRAIN
    with_both = dataclasses.replace(run, job=add_cheap_labels(job, true_m, given_m))
    labels = {
        "corrected": check.judgement.suggested_m,
        "without evidence": judge_by_checked(run, *arguments)[0].suggested_m,
        "both labels": judge_by_checked(with_both, *arguments)[0].suggested_m,
    }
    labels["both labels and evidence"] = np.where(check.judgement.is_wrong_m, labels["both labels"], check.labels_m)
    return {name: int((suggested[: len(true_m)] != true_m).sum()) for name, suggested in labels.items()}


def add_cheap_labels(job: Job, true_m: np.ndarray, given_m: np.ndarray) -> Job:
    """Give each validation sample the cheap label of a random training sample of its true class."""
    data, generator = job.dataset, np.random.default_rng(job.config.seed)
    assert data.checks is not None
    drawn = {i: generator.choice(given_m[true_m == int(data.targets_n[i])]) for i in job.val_ids.tolist()}
    cheap_labels = {data.sources[i]: data.task.names[label] for i, label in drawn.items()}
    checks = dataclasses.replace(data.checks, cheap_labels=cheap_labels)
    return dataclasses.replace(job, dataset=dataclasses.replace(data, checks=checks), corruption={})


PARTS: dict[str, Callable[[Stage1], Results]] = {
    "if": partial(measure_pruning, method="if"),
    "kfac": partial(measure_pruning, method="kfac"),
    "rivals": measure_rivals,
    "corrected": measure_correction,
}


class Options(OwnOptions):
    images: str = option("", "folder of CIFAR-10 with train/ and test/")
    people_labels: str = option("", "CSV file of CIFAR-10N with the columns file and worst_of_three")
    settings: tuple[str, ...] = option(tuple(SETTINGS), "trainings", names=SETTINGS)
    parts: tuple[str, ...] = option(tuple(PARTS), "measurements", names=PARTS)
    seeds: tuple[int, ...] = option((11,), "of the trainings and the confused classes")
    results_dir: str = option("results/benchmarks/deep_networks", "where the trainings and the results are stored")


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Measure what is missing, and print all results."""
    yield Table(["setting", "seed", "part", "results"])
    for seed in options.seeds:
        for name in options.settings:
            stage1 = open_setting(options, name, seed)
            given = {"wrong labels": find_wrong(stage1).sum(), "accuracy": 100 * stage1.summary["test_accuracy"]}
            yield [name, seed, "all samples", format_results(given)]
            for part in options.parts:
                path = stage1.folder / f"measured-{part}.json"
                if not path.is_file():
                    write_json(path, PARTS[part](stage1))
                yield [name, seed, part, format_results(read_json(path))]


def open_setting(options: Options, name: str, seed: int) -> Stage1:
    """Return the finished training of a setting."""
    setting = SETTINGS[name]
    if setting.has_people_labels and not options.people_labels:
        raise UsageError(f"the setting {name} needs --people_labels.")
    labels = options.people_labels if setting.has_people_labels else ""
    folder = link_subset(options.images, Path(options.results_dir), setting.images, labels)
    words = f"{FLAGS} {setting.flags} --seed {seed} --run_name {name}-{seed}".split()
    words += ["--dataset_path", str(folder), "--results_dir", options.results_dir]
    return open_stage1(parse(PruningConfig, words, ""))


def format_results(results: Results) -> str:
    """Return named numbers in a line. JSON stores an undefined one as null."""
    return ", ".join(f"{name} {value:.4g}" for name, value in results.items() if value is not None)


if __name__ == "__main__":
    raise SystemExit(main())
