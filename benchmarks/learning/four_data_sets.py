"""Train on the design's four data sets through main.py, with all defaults. The same command continues.

    python -m benchmarks.learning.four_data_sets --data FOLDER
    python -m benchmarks.learning.four_data_sets --data FOLDER --sets cifar100 --flags="--model cnn_quick" --seed 1

FOLDER has cifar10.npz and cifar100.npz (benchmarks/cifar_arrays.py), SVHN's train_32x32.mat and test_32x32.mat, and
tiny-imagenet-200/. They may be parts or copies: only here are they read under the published names, without a checksum.
A time is that of the whole command on one thread, from reading the data to the figures.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any
from unittest import mock

import torch
from scipy.io import loadmat

from decentralized import main as training_command
from decentralized.benchmarks.cifar_arrays import read_archive
from decentralized.benchmarks.harness import OwnOptions, Report, benchmark, option
from decentralized.benchmarks.stored_results import load_result
from decentralized.benchmarks.tables import Table
from decentralized.data.core.arrays import Arrays, ReadOptions
from decentralized.data.tasks.classification import Classification
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import read_metrics, read_result
from decentralized.utils.digest import digest_json
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import DATASETS

FILES = {
    "svhn": "train_32x32.mat", "cifar10": "cifar10.npz", "cifar100": "cifar100.npz",
    "tinyimagenet": "tiny-imagenet-200",
}  # fmt: skip
# A reader that is registered by a name of the project counts as that of a published data set.
READERS = {
    name: f"decentralized.benchmarks.learning.four_data_sets:read_{name}" for name in ("svhn", "cifar10", "cifar100")
}


class Options(OwnOptions):
    data: str = option("", "folder with the data sets")
    sets: tuple[str, ...] = option(tuple(FILES), "what to train on", names=FILES)
    flags: str = option("", "further flags of main.py")
    seed: int = option(201, "which has chosen no default")
    results_dir: str = option("results/benchmarks/four_data_sets", "where the trainings and the results are stored")


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Measure what is missing, and print a row for each data set."""
    yield Table(["data", "network", "epochs", "validation loss", "validation accuracy", "test accuracy", "minutes"])
    for name in options.sets:
        run_name = f"{name}-{digest_json([options.flags, options.seed])[:8]}"
        row = load_result(Path(options.results_dir), run_name, partial(train, options, name, run_name))
        accuracies = (f"{100 * row[part]:.1f}" for part in ("validation", "test"))
        yield [name, row["model"], row["epochs"], f"{row['loss']:.3f}", *accuracies, f"{row['seconds'] / 60:.1f}"]


def train(options: Options, name: str, run_name: str) -> dict[str, Any]:
    """Run main.py, and return what its row shows."""
    words = f"--seed {options.seed} --threads 1 --overwrite {options.flags}".split()
    words += ["--results_dir", options.results_dir, "--run_name", run_name]
    with offer_data_set(options.data, name) as data_flags:
        start = time.process_time()
        if training_command.main([*data_flags, *words]):
            raise UsageError(f"the training on {name} has failed.")
        seconds = time.process_time() - start
    stage1 = RunFolder(Path(options.results_dir, run_name)).stage1
    config, last = stage1.read_setup()["config"], read_metrics(stage1.path)[-1]
    return {
        "model": config["model"], "epochs": config["epochs"], "seconds": seconds, "loss": last["consensus_val_loss"],
        "validation": last["consensus_val_accuracy"], "test": read_result(stage1.path)["test_accuracy"],
    }  # fmt: skip


@contextmanager
def offer_data_set(folder: str, name: str) -> Iterator[list[str]]:
    """Yield the flags that read one of the four data sets from the folder."""
    if not Path(folder, FILES[name]).exists():
        raise UsageError(f"--data must be a folder with {FILES[name]}.")
    with mock.patch.dict(DATASETS, READERS):
        yield ["--dataset_name", name, "--dataset_path", folder]


def read_cifar10(folder: Path, options: ReadOptions) -> Arrays:
    """Return CIFAR-10."""
    return read_archive(folder / FILES["cifar10"], options)


def read_cifar100(folder: Path, options: ReadOptions) -> Arrays:
    """Return CIFAR-100."""
    return read_archive(folder / FILES["cifar100"], options)


def read_svhn(folder: Path, options: ReadOptions) -> Arrays:
    """Return SVHN. Its files give the digit 0 the label 10."""
    tensors = []
    for part in ("train", "test"):
        arrays = loadmat(folder / f"{part}_32x32.mat")
        tensors.append(torch.from_numpy(arrays["X"]).permute(3, 2, 0, 1).contiguous())
        tensors.append(torch.from_numpy(arrays["y"][:, 0]).long() % 10)
    images, labels, test_images, test_labels = tensors
    return Arrays(images, labels, test_images, test_labels, Classification("0123456789"))


if __name__ == "__main__":
    raise SystemExit(main())
