"""Make a small folder of links from a large folder of images, such as CIFAR-10."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pandas as pd

from decentralized.scoring.stage1 import Stage1
from decentralized.utils.errors import UsageError

VALIDATION, TEST = 50, 200  # of each class


def link_subset(images: str, results: Path, count: int, people_labels: str = "", tests: int | None = TEST) -> Path:
    """Return a folder with the first ``count`` training images, and with val/ and test/, whose labels are true.

    ``people_labels``: a table whose column worst_of_three has the training labels, and whose column file
    names each image as train/CLASS/NAME.
    ``tests``: of each class. With None all images of test/ test, and unused training images validate.
    """
    root = Path(images).resolve()
    if not images or not (root / "train").is_dir() or not (root / "test").is_dir():
        raise UsageError("--images must be a folder with train/ and test/, and a folder for each class in these.")
    folder = results / "images" / (f"{count}-people" if people_labels else str(count))
    labels = pd.read_csv(people_labels, index_col="file").worst_of_three.to_dict() if people_labels else {}
    classes = sorted(path.name for path in (root / "train").iterdir())
    for name in classes:
        train, test = (sorted((root / part / name).iterdir()) for part in ("train", "test"))
        used = count // len(classes)
        if tests is None:
            parts = {"train": train[:used], "val": train[used:][:VALIDATION], "test": test}
        else:
            parts = {"train": train[:used], "val": test[:VALIDATION], "test": test[VALIDATION:][:tests]}
        for part, files in parts.items():
            for file in files:
                label = labels.get(file.relative_to(root).as_posix(), name) if part == "train" else name
                link = folder / part / label / f"{file.stem}-{name}{file.suffix}"
                if not link.is_symlink():
                    link.parent.mkdir(parents=True, exist_ok=True)
                    link.symlink_to(file)
    return folder


def list_true_labels(stage1: Stage1) -> np.ndarray:
    """Return the class [m] that each training image has in its name."""
    data = stage1.job.dataset
    names = [Path(data.sources[i]).stem.partition("-")[2] for i in stage1.job.train_ids.tolist()]
    return np.array([data.task.names.index(name) for name in names])
