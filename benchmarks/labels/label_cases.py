"""Data sets of which the wrong labels are known, in training, validation and test samples alike.

Legend: n training and validation samples, m all samples (those n, then the test samples), C classes, F features.
"""

from __future__ import annotations

import dataclasses
from dataclasses import dataclass

import numpy as np
import torch
from torch import Tensor

from decentralized.data.core.arrays import Arrays


@dataclass(frozen=True)
class Case:
    """The flags of a training, the option with the path of its data, and its wrong labels: ``uniform`` (any other
    class), ``similar`` (the class with the nearest mean) or ``none``. ``most``: samples."""

    flags: str
    noise: str = "uniform"
    path: str = ""
    file: str = ""
    most: tuple[int, int] | None = None


DIGITS = Case("--model mlp")
FASHION = Case("--dataset_name fashionmnist --model mlp", path="fashion", most=(4000, 1000))
MINILM = "--protocol ridge --model hf:sentence-transformers/all-MiniLM-L6-v2 --trainable head"
BANKING = Case(f"--dataset_name text {MINILM}", path="banking77")
TABLES = {"heart": "disease", "soybean": "Class", "credit": "default", "churn": "Churn"}  # and their labels
CASES = {
    "digits": DIGITS,
    "fashion": FASHION,
    "banking77": BANKING,
    **{
        name: Case(f"--dataset_name table --label_column {label}", path="tables", file=f"{name}.csv")
        for name, label in TABLES.items()
    },
    "digits-similar": dataclasses.replace(DIGITS, noise="similar"),
    "fashion-similar": dataclasses.replace(FASHION, noise="similar"),
    "banking77-similar": dataclasses.replace(BANKING, noise="similar"),
    "digits-cnn": Case("--model cnn"),
    "digits-skewed": Case("--model mlp --alpha 0.1"),
    "digits-alone": Case("--model mlp --protocol local"),
    "digits-clean": dataclasses.replace(DIGITS, noise="none"),
}


def take_samples(data: Arrays, most: tuple[int, int] | None, seed: int) -> Arrays:
    """Return a data set as a reader gives it, with so many training and test samples at most."""
    arrays = Arrays(**{field.name: getattr(data, field.name) for field in dataclasses.fields(Arrays)})
    if most is None:
        return arrays
    generator = np.random.default_rng(seed)
    counts = len(data.targets_n), len(data.test_targets_m)
    train, test = (generator.permutation(count)[:size] for count, size in zip(counts, most, strict=True))
    return Arrays(
        data.inputs_n[train], data.targets_n[train], data.test_inputs_m[test], data.test_targets_m[test], data.task
    )


def join_labels(data: Arrays) -> np.ndarray:
    """Return the labels [m]."""
    return torch.cat([data.targets_n, data.test_targets_m]).numpy()


def spoil_labels(data: Arrays, noise: str, share: float, features_mF: Tensor, seed: int) -> tuple[Arrays, np.ndarray]:
    """Return the data with wrong labels, and the true labels [m]."""
    true_m, C, n = join_labels(data), data.task.num_outputs, len(data.targets_n)
    generator = np.random.default_rng(seed)
    other_m = (true_m + generator.integers(1, C, len(true_m))) % C
    if noise == "similar":
        means_CF = torch.stack([features_mF[true_m == c].mean(0) for c in range(C)])
        other_m = torch.cdist(means_CF, means_CF).fill_diagonal_(torch.inf).argmin(1).numpy()[true_m]
    count = 0 if noise == "none" else round(share * len(true_m))
    labels_m = torch.from_numpy(np.where(generator.permutation(len(true_m)) < count, other_m, true_m))
    return dataclasses.replace(data, targets_n=labels_m[:n], test_targets_m=labels_m[n:]), true_m
