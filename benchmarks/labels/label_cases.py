"""Data sets of which the wrong labels are known, in training, validation and test samples alike.

Legend: n training and validation samples, m all samples (those n, then the test samples), C classes, F features.
"""

from __future__ import annotations

import csv
import dataclasses
import io
import lzma
import shutil
from dataclasses import dataclass
from pathlib import Path

import numpy as np
import torch
from torch import Tensor

from decentralized.data.core.arrays import Arrays
from decentralized.utils.files import read_bytes

CIFAR_IMAGES = 300  # of each class


@dataclass(frozen=True)
class Case:
    """The flags of a training, the option with the path of its data, and its wrong labels: ``uniform`` (any other
    class), ``similar`` (the class with the nearest mean), ``people`` (CIFAR-10N) or ``none``. ``most``: samples."""

    flags: str
    noise: str = "uniform"
    path: str = ""
    file: str = ""
    most: tuple[int, int] | None = None


DIGITS = Case("--model mlp")
FASHION = Case("--dataset_name fashionmnist --model mlp", path="fashion", most=(4000, 1000))
MINILM = "--protocol ridge --model hf:sentence-transformers/all-MiniLM-L6-v2 --trainable head"
BANKING = Case(f"--dataset_name text {MINILM}", path="banking77")
RESNET = "--protocol ridge --model timm:resnet18.a1_in1k --pretrained --image_size 96"
TABLES = {"heart": "disease", "soybean": "Class", "credit": "default", "churn": "Churn"}  # and their labels
CASES = {
    "cifar10n": Case(f"--dataset_name imagefolder {RESNET}", "people", "cifar10"),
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


def copy_cifar10n(images: Path, table: str, folder: Path) -> Path:
    """Copy images of CIFAR-10 into the folders of the labels that one person gave, with the true class in their names.
    ``table``: a CSV file, plain or packed with xz, with the columns file (train/CLASS/NUMBER.jpg) and one_person."""
    content = read_bytes(table, "--cifar10n")
    for row in csv.DictReader(io.StringIO((lzma.decompress(content) if table.endswith(".xz") else content).decode())):
        file = Path(row["file"])
        if int(file.stem) < CIFAR_IMAGES:
            (folder / row["one_person"]).mkdir(parents=True, exist_ok=True)
            shutil.copyfile(images / file, folder / row["one_person"] / f"{file.stem}_{file.parent.name}{file.suffix}")
    return folder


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
    if noise == "people":
        names = [Path(source).stem.partition("_")[2] for source in (*data.sources, *data.test_sources)]
        return data, np.array([data.task.names.index(name) for name in names])
    generator = np.random.default_rng(seed)
    other_m = (true_m + generator.integers(1, C, len(true_m))) % C
    if noise == "similar":
        means_CF = torch.stack([features_mF[true_m == c].mean(0) for c in range(C)])
        other_m = torch.cdist(means_CF, means_CF).fill_diagonal_(torch.inf).argmin(1).numpy()[true_m]
    count = 0 if noise == "none" else round(share * len(true_m))
    labels_m = torch.from_numpy(np.where(generator.permutation(len(true_m)) < count, other_m, true_m))
    return dataclasses.replace(data, targets_n=labels_m[:n], test_targets_m=labels_m[n:]), true_m
