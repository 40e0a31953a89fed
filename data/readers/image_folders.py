"""Data sets that are folders of images: your own, and TinyImageNet."""

from __future__ import annotations

import contextlib
import os
import re
import tempfile
import zipfile
from dataclasses import replace
from http.client import HTTPException
from pathlib import Path

from tqdm import tqdm

from decentralized.data.core.arrays import Arrays, ReadOptions
from decentralized.data.core.file_search import files_under
from decentralized.data.labelling.folder_layouts import labelled_files
from decentralized.data.labelling.sample_list import Kind, Sample
from decentralized.data.readers.downloads import download_published
from decentralized.data.readers.file_digests import digest_image_files
from decentralized.data.readers.image_files import find_pictures, picture_suffixes, read_pictures
from decentralized.data.readers.labelled_folder import arrays_of, read_folder
from decentralized.utils.decoding import read_decoded
from decentralized.utils.errors import MissingPackage, UsageError
from decentralized.utils.process.progress import say

TINY_IMAGENET_URL = "http://cs231n.stanford.edu/tiny-imagenet-200.zip"
TINY_IMAGENET_MD5 = "90528d7ca1a48142e341f4ef8d21d0de"
PUBLISHED_NAME = re.compile(r"cifar100?|svhn|mnist|tinyimagenet")


def imagefolder(path: Path, options: ReadOptions) -> Arrays:
    """Images in class folders, or labelled by ``path``/manifest.csv, a table or their names
    (:mod:`data.labelling.folder_layouts`)."""
    if may_hold_images_in_tables(path):
        from decentralized.extras.file_tables.image_tables import read_image_tables

        if in_tables := read_image_tables(path, options):
            return in_tables
    return read_folder(path, options, IMAGES)


def may_hold_images_in_tables(path: Path) -> bool:
    """Return whether a path has other files than images, and no images in folders."""
    if path.is_file():
        return True
    has_other_files = False
    for file in map(Path, files_under(path)):
        is_image = file.suffix.lower() in IMAGES.suffixes
        if is_image and file.parent != path:
            return False
        has_other_files |= not is_image
    return has_other_files


def read_exported(
    name: str, num_classes: int, path: Path, files: list[tuple[Path, str]], options: ReadOptions
) -> Arrays | None:
    """Read a copy of a published data set, in tables or images. Return None if its original ``files`` are to be read or
    downloaded instead."""
    if all(file.exists() for file, _ in files):
        return None
    try:
        copy = _read_hub_copy(name, num_classes, path, options)
        copy = copy or _read_image_copy(name, num_classes, path, files, options)
    except UsageError as error:
        if isinstance(error, MissingPackage) or not options.download:
            raise
        return None  # the folder holds other data
    if copy is None or not options.download:
        return copy
    # One folder often holds several data sets, and many have ten classes.
    named_sets = PUBLISHED_NAME.findall(re.sub(r"[-_]", "", copy.sources[0].lower()))
    if named_sets and name not in named_sets:
        return None
    say(f"{name}: nothing is downloaded, because {path} holds a copy; for the originals, set another --dataset_path")
    return copy


def _read_image_copy(
    name: str, num_classes: int, path: Path, files: list[tuple[Path, str]], options: ReadOptions
) -> Arrays | None:
    """Read a published data set that was saved as images; None without images, or beside one of its ``files``."""
    if any(file.exists() for file, _ in files):
        return None
    if not any(Path(file).suffix.lower() in IMAGES.suffixes for file in files_under(path)):
        return None
    fact = f"{name}: {path} contains images instead of the published files ({files[0][0].name}, ...)"
    labels = set()
    with contextlib.suppress(UsageError):
        labels = {sample.label for sample in labelled_files(path, IMAGES).samples}
    if len(labels) != num_classes:
        raise UsageError(f"{fact}, and not in {num_classes} classes: use --dataset_name imagefolder, or --download")
    arrays = read_folder(path, options, IMAGES)
    return replace(arrays, notes=(f"{fact}: they are read as with --dataset_name imagefolder", *arrays.notes))


def _read_hub_copy(name: str, num_classes: int, path: Path, options: ReadOptions) -> Arrays | None:
    """Read a published data set from the tables in which the Hugging Face hub serves it; None if there are none."""
    if not may_hold_images_in_tables(path):
        return None
    from decentralized.extras.file_tables.media_table import read_media_tables

    arrays = read_media_tables(path, options, IMAGES)
    if arrays is not None and arrays.task.num_outputs != num_classes:
        raise UsageError(
            f"{name}: the tables in {path} have {arrays.task.num_outputs} classes and not {num_classes}: use "
            "--dataset_name imagefolder"
        )
    return arrays


def read_tinyimagenet(path: Path, options: ReadOptions) -> Arrays:
    """Read the unpacked archive of TinyImageNet, whose images may have been sorted into class folders."""
    root = path / "tiny-imagenet-200"
    root = root if root.is_dir() else path

    def incomplete(what: Path) -> UsageError:
        return UsageError(
            f"tinyimagenet: {what} is missing; {root} must contain the unpacked tiny-imagenet-200.zip (wnids.txt, "
            "train/<wnid>/images, val/images, val/val_annotations.txt); --download fetches it, and --dataset_name "
            "imagefolder reads any class folders"
        )

    if not (root / "wnids.txt").is_file():
        if from_hub := _read_hub_copy("tinyimagenet", 200, path, options):
            return from_hub
        raise incomplete(root / "wnids.txt")
    classes = sorted(row[0] for row in _rows(root / "wnids.txt", 1))
    if len(set(classes)) < max(1, len(classes)):
        raise UsageError(f"tinyimagenet: {root / 'wnids.txt'} must list each class once")
    samples, others = [], []
    for wnid in classes:
        folder = root / "train" / wnid / "images"
        pictures, rest = find_pictures(folder)
        pictures = pictures or find_pictures(folder.parent)[0]
        if not pictures:
            raise incomplete(folder)
        boxes = folder.parent / f"{wnid}_boxes.txt"  # lists every picture of the class: tells a half unpacked one
        named = {row[0] for row in _rows(boxes, 1)} if boxes.is_file() else set()
        if missing := named - {os.path.basename(picture) for picture in pictures}:
            raise incomplete(folder / min(missing))
        samples += [Sample(picture, wnid, "train") for picture in pictures]
        others += rest
    unsorted, rest = find_pictures(root / "val" / "images")
    files = {os.path.basename(file): Path(file) for file in find_pictures(root / "val")[0] + unsorted}
    sorted_into = {name: wnid for name, file in files.items() for wnid in file.parts[-3:-1] if wnid in classes}
    annotations = root / "val" / "val_annotations.txt"
    if not annotations.is_file() and (not files or len(sorted_into) < len(files)):
        raise incomplete(annotations)
    test = []
    for file_name, wnid, *_ in _rows(annotations, 2) if annotations.is_file() else map(list, sorted_into.items()):
        if wnid not in classes:
            raise UsageError(f"tinyimagenet: val_annotations.txt in {root / 'val'} has an unknown class: {wnid!r}")
        if file_name not in files:
            raise incomplete(root / "val" / "images" / file_name)
        if sorted_into.get(file_name, wnid) != wnid:
            raise UsageError(f"tinyimagenet: {annotations.name} gives {files[file_name]} the class {wnid}: move it")
        test.append(Sample(str(files[file_name]), wnid, "test"))
    if without := set(classes) - {sample.label for sample in test}:
        raise UsageError(
            f"tinyimagenet: there are no images of class {min(without)!r} in {root / 'val'}; restore the original files"
        )
    names = {wnid: wnid for wnid in classes}
    if (root / "words.txt").is_file():
        names |= {wnid: words.split(",")[0] for wnid, words, *_ in _rows(root / "words.txt", 2) if wnid in names}
    samples += test
    decoded = read_pictures([sample.file for sample in samples], options).whole()
    return arrays_of(path, samples, names, decoded, skipped=IMAGES.say_others(others + rest))


def _rows(file: Path, columns: int) -> list[list[str]]:
    """The rows of a text file of TinyImageNet, blank ones left out, in at least ``columns`` filled columns."""
    lines = read_decoded(file).splitlines()
    rows = [[cell.strip() for cell in line.split("\t")] for line in lines if line.strip()]
    for row in rows:
        if len(row) < columns or not all(row[:columns]):
            raise UsageError(
                f"tinyimagenet: a line of {file} has fewer than {columns} columns, {' '.join(row)[:40]!r}; restore the "
                "original file"
            )
    return rows


def fetch_tinyimagenet(path: Path, url: str, md5: str, progress: bool = True) -> None:
    """Download the archive unless it is in ``path``, and unpack it to ``path``/tiny-imagenet-200.

    The folder appears under its name only when everything is unpacked; an older, incomplete one is moved
    aside to incomplete-*. Raises UsageError when the download fails or is not the original archive.
    """
    archive = path / "tiny-imagenet-200.zip"
    is_users_archive = archive.exists()
    try:
        download_published("tinyimagenet", path, [(url, archive, md5)], progress)
        with tempfile.TemporaryDirectory(prefix="unpacking-", dir=path) as temporary:
            with zipfile.ZipFile(archive) as zipped:
                for member in tqdm(zipped.infolist(), "unpacking", unit="file", disable=not progress):
                    if not member.filename.startswith("tiny-imagenet-200/") or ".." in member.filename:
                        raise OSError(f"the archive contains an unexpected file, {member.filename!r}")
                    zipped.extract(member, temporary)
            target = path / "tiny-imagenet-200"
            if target.exists():
                target.rename(Path(tempfile.mkdtemp(prefix="incomplete-", dir=path)) / target.name)
            (Path(temporary) / target.name).rename(target)
        if not is_users_archive:
            archive.unlink()
    except (OSError, zipfile.BadZipFile, HTTPException) as error:
        raise UsageError(
            f"could not download tinyimagenet from {url}: {error}; check the network, "
            f"or unpack tiny-imagenet-200.zip into {path}"
        ) from error


IMAGES = Kind(
    "imagefolder", "image", "images", picture_suffixes(), read_pictures,
    "put them into train/<class>/ and test/<class>/, or add a table with the columns file and label",
    "convert them to PNG or JPEG", digest_image_files,
)  # fmt: skip
