"""Offer CIFAR's original images, or a part of them, as a data set.

A folder has cifar10.npz and cifar100.npz in the archives' order. Their arrays are x_train and x_test (uint8
[n, 3, 32, 32]), y_train, y_test, classes, and CIFAR-N's labels one_person and worst.
benchmarks/pack_cifar.py writes them.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import numpy as np
import torch

from decentralized.data.core.arrays import Arrays, ReadOptions
from decentralized.data.core.holdout import split_validation
from decentralized.data.tasks.classification import Classification
from decentralized.utils.errors import UsageError
from decentralized.utils.random import derive_seed
from decentralized.utils.registry import DATASETS

CHECKED = 500  # the last training images validate, with their true labels
VAL_FRACTION = 0.01  # of the manual's command


def register_images(folder: str, name: str, trained: range, tested: range, checked: int = CHECKED) -> np.ndarray:
    """Register a data set such as cifar10_clean or cifar10_worst. Return the true labels of its training images."""
    dataset, labeller = name.split("_", 1)
    path = Path(folder, f"{dataset}.npz")
    if not path.is_file():
        raise UsageError(f"--cifar must be a folder with {path.name}.")
    archive = np.load(path, allow_pickle=False)
    ids = np.r_[trained, -checked:0]
    is_checked = ids < 0
    true = archive["y_train"][ids]
    labels = np.where(is_checked, true, archive[labeller][ids]) if labeller in archive else true
    arrays = Arrays(
        torch.from_numpy(archive["x_train"][ids]).contiguous(),
        torch.from_numpy(labels).long(),
        torch.from_numpy(archive["x_test"][tested]).contiguous(),
        torch.from_numpy(archive["y_test"][tested]).long(),
        Classification([str(c) for c in range(true.max() + 1)]),
        val_n=torch.from_numpy(is_checked),
    )
    DATASETS[name] = lambda *_: arrays
    return true[~is_checked]


@contextmanager
def register_archives() -> Iterator[None]:
    """Read the data sets cifar10 and cifar10n from the file that --dataset_path names."""
    usual_reader = DATASETS["cifar10"]
    DATASETS.update(cifar10=read_archive, cifar10n=read_worst_labels)
    try:
        yield
    finally:
        DATASETS["cifar10"] = usual_reader
        del DATASETS["cifar10n"]


def read_archive(path: Path, options: ReadOptions) -> Arrays:
    """Return what the reader of the downloaded data set returns."""
    with np.load(path, allow_pickle=False) as archive:
        images, test_images = (torch.from_numpy(archive[name]).contiguous() for name in ("x_train", "x_test"))
        labels, test_labels = (torch.from_numpy(archive[name]).long() for name in ("y_train", "y_test"))
        return Arrays(images, labels, test_images, test_labels, Classification(archive["classes"].tolist()))


def read_worst_labels(path: Path, options: ReadOptions) -> Arrays:
    """Return CIFAR-10N. The validation images are those of the manual's command, and keep their true labels."""
    arrays = read_archive(path, options)
    _, val_ids = split_validation(arrays.targets_n, VAL_FRACTION, derive_seed(0, "split"))
    is_checked = torch.isin(torch.arange(len(arrays.targets_n)), val_ids)
    with np.load(path, allow_pickle=False) as archive:
        labels = torch.where(is_checked, arrays.targets_n, torch.from_numpy(archive["worst"]).long())
    return replace(arrays, targets_n=labels, val_n=is_checked)
