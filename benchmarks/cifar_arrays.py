"""Offer a part of CIFAR's original images as a data set.

A folder has cifar10.npz and cifar100.npz in the archives' order. Their arrays are x_train and x_test (uint8
[n, 3, 32, 32]), y_train, y_test, and CIFAR-N's labels one_person and worst.
"""

from __future__ import annotations

from pathlib import Path

import numpy as np
import torch

from decentralized.data.core.arrays import Arrays
from decentralized.data.tasks.classification import Classification
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import DATASETS

CHECKED = 500  # the last training images validate, with their true labels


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
