"""Write a part of CIFAR-10's original images as a folder, so that a benchmark can time what a user would type.

cifar_arrays.py describes the archive. The part has its last images. Only training labels can be wrong.
"""

from __future__ import annotations

from pathlib import Path

import numpy as np
from PIL import Image

from decentralized.benchmarks.cifar_arrays import CHECKED
from decentralized.utils.errors import UsageError

LABELS = ("pairs", "worst", "one_person", "clean")  # confused on purpose, two of CIFAR-10N, and the true ones


def write_images(cifar: str, folder: Path, labeller: str, training_images: int, test_images: int) -> Path:
    """Write train/, val/ and test/ into ``folder``, unless it exists, and return it.

    ``labeller``: clean, one_person or worst. A file's name ends in its true class."""
    if folder.is_dir():
        return folder
    path = Path(cifar, "cifar10.npz")
    if not path.is_file():
        raise UsageError(f"--cifar must be a folder with {path.name}.")
    with np.load(path, allow_pickle=False) as archive:
        classes, images, true = archive["classes"], archive["x_train"], archive["y_train"]
        ids = range(len(true))
        given = true if labeller == "clean" else archive[labeller]
        test_true = archive["y_test"]
        parts = {
            "train": (ids[:-CHECKED][-training_images:], images, given, true),
            "val": (ids[-CHECKED:], images, true, true),
            "test": (range(len(test_true))[-test_images:], archive["x_test"], test_true, test_true),
        }
    draft = folder.with_name(f"{folder.name}.draft")
    for part, (part_ids, images, labels, true) in parts.items():
        for i in part_ids:
            file = draft / part / classes[labels[i]] / f"{i:05d}-{classes[true[i]]}.png"
            file.parent.mkdir(parents=True, exist_ok=True)
            Image.fromarray(images[i].transpose(1, 2, 0)).save(file)
    return draft.rename(folder)


def list_image_flags(cifar: str, results: Path, labels: str, training_images: int, test_images: int) -> list[str]:
    """Return the flags that train on the folder with these LABELS."""
    labeller = "clean" if labels == "pairs" else labels
    folder = results / "images" / f"{labeller}-{training_images}-{test_images}"
    write_images(cifar, folder, labeller, training_images, test_images)
    flips = "--flip_labels 0.2 --flip_kind pairs".split() if labels == "pairs" else []
    return ["--dataset_path", str(folder), *flips]
