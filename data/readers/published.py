"""Read the digits and the data sets in MNIST's format, and explain what goes wrong with published files.

The order of the samples, and so their ids, is that of the original files.

For CIFAR, ``--dataset_path`` names the folder of the batches, under any name, or the folder above it. With
``--dataset_name``, CIFAR and SVHN are also found one folder deeper, or by the path of one of their files. If their
folder holds images in the right number of classes, it is read as an image folder. The images in the folder ``val`` of
TinyImageNet may be sorted into class folders, and then need no ``val_annotations.txt``. Its training images need no
subfolder ``images/``.
"""

from __future__ import annotations

import gzip
import importlib.util
import math
import os
import shutil
import tempfile
import zlib
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cache
from http.client import HTTPException
from pathlib import Path

import numpy as np
import torch

from decentralized.data.core.arrays import Arrays, ReadOptions
from decentralized.data.core.holdout import split_validation
from decentralized.data.readers.downloads import download_from_any, has_md5
from decentralized.data.tasks.classification import Classification
from decentralized.utils.errors import UsageError
from decentralized.utils.process.notes import Note, NoteKind

NO_CERTIFICATES = (  # the Python of python.org has none on macOS
    "Python may lack root certificates: run 'pip install certifi', and set SSL_CERT_FILE to the path that "
    "'python -m certifi' prints"
)
ARCHIVES = {"cifar10": "cifar-10-python.tar.gz", "cifar100": "cifar-100-python.tar.gz"}


@cache
def _read_digits() -> tuple[torch.Tensor, torch.Tensor]:
    """Read the images and labels of scikit-learn's digits: from its file, since the package takes longer to load
    than a short training."""
    spec = importlib.util.find_spec("sklearn")
    if spec and spec.origin and (path := Path(spec.origin).parent / "datasets/data/digits.csv.gz").is_file():
        table = np.loadtxt(path, delimiter=",")
        pixels, labels = table[:, :-1], table[:, -1]
    else:
        from sklearn.datasets import load_digits

        pixels, labels = load_digits(return_X_y=True)
    images = torch.from_numpy(pixels.reshape(-1, 8, 8) * (255 / 16)).round().to(torch.uint8)  # values are 0..16
    return images[:, None], torch.from_numpy(labels).long()


def digits(path: Path, options: ReadOptions) -> Arrays:
    """The 1,797 8x8 digits inside scikit-learn; a fixed stratified 20 % are the test set."""
    images, labels = _read_digits()
    train, test = split_validation(labels, 0.2, seed=0)
    named, tested = (tuple(f"load_digits {i}" for i in part.tolist()) for part in (train, test))
    task = Classification("0123456789")
    return Arrays(images[train], labels[train], images[test], labels[test], task, sources=named, test_sources=tested)


# ------------------------------------------------------------------- sets that torchvision reads


def mnist(path: Path, options: ReadOptions) -> Arrays:
    """MNIST: handwritten digits."""
    return _idx("MNIST", path, options.download)


def fashionmnist(path: Path, options: ReadOptions) -> Arrays:
    """Fashion-MNIST: articles of clothing."""
    return _idx("FashionMNIST", path, options.download)


def kmnist(path: Path, options: ReadOptions) -> Arrays:
    """Kuzushiji-MNIST: cursive Japanese characters."""
    return _idx("KMNIST", path, options.download)


def _idx(class_name: str, path: Path, download: bool) -> Arrays:
    """Idx files in ``path``/``class_name``/raw or in ``path`` itself, gzipped or unpacked.

    torchvision reads unpacked files and checks that they exist, no more. So all files must be as long as their
    headers tell. Gzipped ones, which carry a checksum, are preferred; they are unpacked into a temporary folder,
    because the user's may be read-only. (Their MD5 sums are not asked for: distributions compress the same
    files anew.)
    """
    from decentralized.utils.torchvision_shim import torchvision

    source, utils = getattr(torchvision.datasets, class_name), torchvision.datasets.utils
    raw = path / class_name / "raw"
    files = [(raw / file_name, md5) for file_name, md5 in source.resources]
    names = [file.name for file, _ in files]

    def is_whole(file: Path, md5: str) -> bool:
        return any(_whole_idx(folder, file.name) for folder in (raw, path))

    with tempfile.TemporaryDirectory() as root, explain_file_errors(class_name.lower(), files, download, is_whole):
        places = ([_whole_idx(folder, name) for name in names] for folder in (raw, path))
        found = next((place for place in places if all(place)), [])
        if not found and download:
            for file, md5 in files:
                download_from_any([mirror + file.name for mirror in source.mirrors], file, md5, progress=True)
                found.append(file)
        read_from = Path(root) / class_name / "raw"
        read_from.mkdir(parents=True)
        for file in found:
            if file.suffix == ".gz":
                utils.extract_archive(file, read_from)
            else:
                shutil.copyfile(file, read_from / file.name)
        train, test = (source(root, train=train) for train in (True, False))
    images = [split.data[:, None] for split in (train, test)]
    return Arrays(images[0], train.targets, images[1], test.targets, Classification(source.classes))


def _whole_idx(folder: Path, name: str) -> Path | None:
    """The file ``name`` (NAME.gz) of the folder, or else the unpacked NAME, if it is whole."""
    return next((file for file in (folder / name, folder / name[:-3]) if _is_whole_idx(file)), None)


def _is_whole_idx(file: Path) -> bool:
    """Whether an idx file, gzipped or not, holds bytes and is as long as the dimensions in its header tell."""
    if not file.is_file():
        return False
    try:
        with (gzip.open if file.suffix == ".gz" else open)(file, "rb") as handle:
            content = handle.read()  # to the end, where gzip compares its checksum
    except (OSError, EOFError, zlib.error):
        return False
    dims = 3 if "-images-" in file.name else 1
    start = 4 + 4 * dims
    if len(content) < start or content[:4] != bytes((0, 0, 8, dims)):  # 8: unsigned bytes
        return False
    return len(content) == start + math.prod(np.frombuffer(content, ">u4", dims, offset=4).tolist())


def find_folder(path: Path, file_name: str, usual: str = "") -> Path:
    """Return the folder with a published file: the ``usual`` one in ``path``, ``path`` itself, or one a level deeper.
    A path to a file stands for its folder. If the file is nowhere, return where it belongs."""
    path = path.parent if path.is_file() else path
    folders = [path / usual, path, *(inner / usual for inner in sorted(path.glob("*/")))]
    expected = path if path.name == usual else path / usual
    return next((folder for folder in folders if os.path.isfile(folder / file_name)), expected)


def say_unread_file(name: str, path: Path, files: list[tuple[Path, str]]) -> tuple[Note, ...]:
    """Return the note that stops a new run if ``path`` is a file, but none of the published ``files``."""
    if not path.is_file() or path in dict(files) or path.name == ARCHIVES.get(name):
        return ()
    fact = f"{name}: {path} is not read, because it is none of the usual files ({files[0][0].name}, ...)"
    return (Note(f"{fact}: name their folder, or save your own samples as a .npz file", NoteKind.UNCLEAR),)


@contextmanager
def explain_file_errors(
    name: str,
    files: list[tuple[Path, str]],
    download: bool,
    is_whole: Callable[[Path, str], bool] = has_md5,
) -> Iterator[None]:
    """What torchvision raises when it reads or downloads becomes one line that names the bad files."""
    try:
        yield
    except (OSError, RuntimeError, ValueError, HTTPException) as error:
        folder, cause = files[0][0].parent, " ".join(str(error).split())
        bad = ", ".join(file.name for file, md5 in files if not is_whole(file, md5))
        if not bad:
            raise UsageError(f"{name}: cannot read the files in {folder}: {cause}") from error
        if download:
            remedy = NO_CERTIFICATES if "CERTIFICATE_VERIFY_FAILED" in cause else "check the network"
            raise UsageError(f"could not download {name}: {cause}; {remedy}, or put {bad} into {folder}") from error
        if name in ARCHIVES and not folder.exists() and (archive := folder.parent / ARCHIVES[name]).is_file():
            raise UsageError(f"{name}: {archive} is still packed: unpack it, or add --download") from error
        raise UsageError(
            f"{name}: missing or damaged in {folder}: {bad}; fetch the files with --download, restore them, or set "
            "another folder with --dataset_path"
        ) from error
