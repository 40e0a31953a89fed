"""Which data set reads a folder or a file of which nothing but the path is given.

Published data sets are known by the names of their files. A folder with other files than images is left to an extra.
What several data sets could read is an error that names them.
"""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Mapping, Sequence
from pathlib import Path

from decentralized.data.core.earlier_runs import leave_out_runs
from decentralized.data.core.file_search import displayable, files_under, is_about
from decentralized.data.labelling.sample_list import Kind
from decentralized.data.readers.image_folders import IMAGES
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import say_once

IDX = ("train-images-idx3-ubyte.gz", "train-images-idx3-ubyte")
PUBLISHED = {  # files or folders, one of which is there
    "mnist": ("MNIST/raw", *IDX),
    "kmnist": ("KMNIST/raw", *IDX),
    "fashionmnist": ("FashionMNIST/raw", *IDX),
    "cifar10": ("cifar-10-batches-py",),
    "cifar100": ("cifar-100-python",),
    "svhn": ("train_32x32.mat",),
    "tinyimagenet": ("tiny-imagenet-200", "wnids.txt"),
    "air": ("pm10.csv.xz",),
}
ELPV = re.compile(rb"\S+\s+[\d.]+\s+(mono|poly)\s")  # how its labels.csv begins


def recognize(path: str, text_column: str | None = None, label_column: str | None = None) -> str:
    """Return the data set that reads the path, and say so in a line. ``text_column`` and ``label_column``: how the user
    calls the columns with texts and labels. Raises UsageError where there is none, or where there are several."""
    if not path:
        raise UsageError("--dataset_path is empty: give a folder or a file, or remove the flag")
    place = Path(os.path.abspath(os.path.expanduser(path)))
    try:
        there = place.exists()
    except (OSError, ValueError):  # a name that is too long, or has a zero byte
        there = False
    if not there:
        raise UsageError(f"--dataset_path {path}: this file or folder does not exist: check the path")
    found = _published(place) or _own_files(place, text_column, label_column)
    names, what = list(found), " and ".join(dict.fromkeys(found.values()))
    if len(names) > 1:
        choice = f"{', '.join(names[:-1])} or {names[-1]}"
        raise UsageError(f"--dataset_path {path} contains {what}: choose one with --dataset_name {choice}")
    if os.environ.get("RANK", "0") == "0":
        say_once(f"{displayable(path)} contains {what}: reading it with --dataset_name {names[0]}")
    return names[0]


def _published(place: Path) -> dict[str, str]:
    """Return the published data sets whose files are there."""
    found = [name for name, files in PUBLISHED.items() if any((place / file).exists() for file in files)]
    with contextlib.suppress(OSError), open(place / "labels.csv", "rb") as file:
        found += ["elpv"] if ELPV.match(file.read(500)) else []
    return dict.fromkeys(found, "a published data set" if len(found) == 1 else "files of published data sets")


def _own_files(place: Path, text_column: str | None, label_column: str | None) -> dict[str, str]:
    """Return the data sets that could read the user's own files, each with what it would read."""
    if place.suffix.lower() == ".npz" and place.is_file():
        return {"arrays": "arrays of NumPy"}
    files = [str(place)] if place.is_file() else sorted(file for file in files_under(place) if not is_about(file))
    files, _ = leave_out_runs(place, files)
    if place.is_dir() and files and all(get_ending(file) in IMAGES.suffixes for file in files):
        return count_kinds({IMAGES: files})
    from decentralized.extras.file_kinds import find_readers

    return find_readers(place, files, text_column, label_column)


def count_kinds(found: Mapping[Kind, Sequence[str]]) -> dict[str, str]:
    """Count what there is of each kind of files, by its data set."""
    return {kind.dataset: f"{len(own):,} {kind.one if len(own) == 1 else kind.many}" for kind, own in found.items()}


def get_ending(file: str) -> str:
    """Return the suffix of a file in lower case."""
    return os.path.splitext(file)[1].lower()
