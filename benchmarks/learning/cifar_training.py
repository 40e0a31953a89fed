"""Train once on a part of CIFAR's original images, and store the result under the flags that gave it."""

from __future__ import annotations

import shutil
import time
from functools import partial
from pathlib import Path
from typing import NamedTuple
from unittest import mock

from decentralized.benchmarks.cifar_arrays import register_images
from decentralized.benchmarks.learning.from_random_weights import THIN
from decentralized.benchmarks.stored_results import load_result
from decentralized.storage.run_files import read_metrics, read_result
from decentralized.training.runner import train_seeds
from decentralized.utils.args import Config
from decentralized.utils.config.parser import parse
from decentralized.utils.digest import digest_json
from decentralized.utils.registry import DATASETS, NETWORKS

VALIDATION_IMAGES = 2000  # the last training images
TEST_IMAGES = 2000


class Training(NamedTuple):
    """Describe a training. The model thin is ResNet18 at a quarter of its width."""

    flags: str
    images: int = 5000


class Accuracies(NamedTuple):
    """Hold the accuracies of the averaged model, and the processor seconds of its training."""

    validation: float
    test: float
    seconds: float


def load_training(cifar: str, results: Path, training: Training) -> Accuracies:
    """Return the stored result of a training, or train."""
    name = digest_json([sorted(map(str.strip, training.flags.split("--"))), *training[1:]])[:12]
    return Accuracies(*load_result(results, name, partial(train_once, cifar, results, name, training)))


def train_once(cifar: str, results: Path, name: str, training: Training) -> Accuracies:
    """Train, and delete the run's folder."""
    words = training.flags.replace("--model thin", "--model resnet18").split()
    words += "--eval_every 100000 --threads 1 --overwrite --quiet --no-plots".split()
    words += ["--results_dir", str(results), "--run_name", name]
    with mock.patch.dict(DATASETS), mock.patch.dict(NETWORKS, THIN if "--model thin" in training.flags else {}):
        config = parse(Config, [*words, *offer_images(cifar, results, training)], "")
        start = time.process_time()
        _, [run_dir] = train_seeds(config)
        seconds = time.process_time() - start
    validation = read_metrics(run_dir)[-1]["consensus_val_accuracy"]
    test = read_result(run_dir)["test_accuracy"]
    shutil.rmtree(results / name)
    return Accuracies(validation, test, seconds)


def offer_images(cifar: str, results: Path, training: Training) -> list[str]:
    """Return the flags that read the images. Arrays get the name of the published data set, and so its augmentation."""
    subset = "cifar10_clean"
    register_images(cifar, subset, range(training.images), range(TEST_IMAGES), VALIDATION_IMAGES)
    DATASETS["cifar10"] = DATASETS[subset]
    unused_path = results / f"{subset}{training.images}"  # by which a command tells the subsets apart
    return ["--dataset_name", "cifar10", "--dataset_path", str(unused_path)]
