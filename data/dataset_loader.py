"""Load CIFAR-10, CIFAR-100, SVHN, TinyImageNet or another data set as tensors. Read next: utils/dirichlet.py.

A data set has a training set and a test set. It is decoded once, and then cached. The id of a training sample is its
row in ``inputs_n``. A run holds out --val_fraction of these samples for validation, and gives the rest to the workers.

The readers of the digits and of your own files are in data/readers/. To add a data set, write a reader
``(path, options) -> Arrays``, and add a line to ``utils.registry.DATASETS``.

Legend: n training samples, m test samples, C channels, H height, W width.
"""

from __future__ import annotations

import contextlib
import hashlib
import importlib.util
import json
import os
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import numpy as np
import torch
from torch import Tensor

from decentralized.data.cache import default_cache_dir, digest_of_files, read_cache, write_cache
from decentralized.data.core.arrays import FITTING, Arrays, Owners, ReadOptions
from decentralized.data.core.file_search import listed
from decentralized.data.core.given_form import Unscaled, keep_form
from decentralized.data.core.kinds import SampleKind, find_kind
from decentralized.data.core.transforms import resize
from decentralized.data.core.user_arrays import given
from decentralized.data.download_lock import guard_download
from decentralized.data.duplicates import find_copies, say_copies
from decentralized.data.fingerprint import describe_misfit, take_fingerprint
from decentralized.data.labelling.spellings import merge_spellings
from decentralized.data.readers import image_folders
from decentralized.data.readers.downloads import download_published, has_md5
from decentralized.data.readers.image_files import Reading, check_memory
from decentralized.data.readers.published import explain_file_errors, find_folder, say_unread_file
from decentralized.data.tasks.classification import Classification
from decentralized.utils.errors import MissingPackage, UsageError
from decentralized.utils.process.notes import Note, NoteKind
from decentralized.utils.registry import DATASETS, is_published_data, load, spell_dataset
from decentralized.utils.user_code import is_own

EMBEDDED = {"air": Path(__file__).parent / "air"}  # what the package brings along
CHANGE = "change what its reader returns (docs/manual/api.md, \"Your own data\")"
PACKAGED = {"elpv": ("elpv_dataset", "data")}  # an installed package, and the folder in it


def load_dataset(
    name: str,
    path: str | os.PathLike | None = None,
    *,
    cache_dir: str | os.PathLike | None = None,
    unscaled: Unscaled | None = None,
    **asked: Any,
) -> Dataset:
    """Load the data set ``name`` from the folder ``path``, and return it.

    - ``path``: the default is ./datasets/NAME. Data sets that are installed with the project need no path.
    - ``cache_dir``: the folder for decoded tensors. The default is decentralized-learning in $XDG_CACHE_HOME or
      ~/.cache.
    - ``unscaled``: do not standardize the inputs, and keep the form in which a program passed them.
    - ``asked``: fields of :class:`ReadOptions`, such as ``image_size`` and ``download``.

    Raises UsageError if the name is unknown, files are missing or damaged, or a download fails.
    """
    name, options = spell_dataset(name), ReadOptions(**asked)
    reader = load(DATASETS, name, "data set")
    if options.image_size is not None and options.image_size < 1:
        raise UsageError(f"--image_size must be at least 1 pixel, not {options.image_size}")
    path = Path(os.path.abspath(os.path.expanduser(path or _usual_folder(name))))
    try:
        path.lstat()
    except ValueError as error:  # a zero byte, or half a character
        raise UsageError(f"--dataset_path {str(path)!r} is not a valid path: {error}") from error
    except OSError:
        pass  # the reader says what is missing
    if is_published_data(name) and path.suffix.lower() == ".npz":
        raise UsageError(f"{path} holds arrays, and not the published files of {name}: omit --dataset_name.")
    # Digits and .npz files read faster than a cache; arrays of a program without files may change unseen.
    if name in ("digits", "arrays") or is_own(name) or (not isinstance(DATASETS[name], str) and not path.exists()):
        arrays = reader(path, options)
        if unscaled and (kept := keep_form(arrays, unscaled)):
            if options.image_size is not None:
                raise UsageError("--no-scale passes arrays unchanged, without resizing: remove --image_size.")
            arrays = replace(_decoded(name, kept, options), inputs_n=kept.inputs_n, test_inputs_m=kept.test_inputs_m)
        else:
            arrays = _decoded(name, arrays, options)
        return _dataset(name, arrays, take_fingerprint(arrays), bool(unscaled))
    with guard_download(path, cache_dir) if options.download else contextlib.nullcontext():
        arrays, fingerprint = _read_with_cache(name, path, options, cache_dir)
    return _dataset(name, arrays, fingerprint, bool(unscaled))


# ---- the data sets of the experiment ---------------------------------------------------------------------------------


def cifar10(path: Path, options: ReadOptions) -> Arrays:
    """CIFAR-10, the python version: ``path`` is cifar-10-batches-py, or the folder above it."""
    return _cifar("CIFAR10", 10, path, options)


def cifar100(path: Path, options: ReadOptions) -> Arrays:
    """CIFAR-100 with its 100 fine labels: ``path`` is cifar-100-python, or the folder above it."""
    return _cifar("CIFAR100", 100, path, options)


def _cifar(class_name: str, num_classes: int, path: Path, options: ReadOptions) -> Arrays:
    # torchvision unpickles the batches, after it has compared their MD5 sums with the official ones.
    from decentralized.utils.torchvision_shim import torchvision

    source = getattr(torchvision.datasets, class_name)
    listed = [*source.train_list, *source.test_list, (source.meta["filename"], source.meta["md5"])]
    folder = find_folder(path, source.meta["filename"], source.base_folder)
    files = [(folder / file_name, md5) for file_name, md5 in listed]
    if exported := image_folders.read_exported(class_name.lower(), num_classes, path, files, options):
        return exported
    with explain_file_errors(class_name.lower(), files, options.download):
        if options.download and not all(has_md5(*file) for file in files):  # torchvision overlooks the names' file
            folder = folder if folder.name == source.base_folder else folder / source.base_folder
            archive = folder.parent / source.filename
            download_published(class_name.lower(), path, [(source.url, archive, source.tgz_md5)], options.progress)
            torchvision.datasets.utils.extract_archive(archive)
        in_any_folder = type(class_name, (source,), {"base_folder": ""})
        train, test = (in_any_folder(folder, train=train) for train in (True, False))
    # back from the HWC view that torchvision makes to the planes of the file
    images = [torch.from_numpy(np.ascontiguousarray(split.data.transpose(0, 3, 1, 2))) for split in (train, test)]
    labels = [torch.tensor(split.targets) for split in (train, test)]
    notes = say_unread_file(class_name.lower(), path, files)
    return Arrays(images[0], labels[0], images[1], labels[1], Classification(train.classes), notes=notes)


def svhn(path: Path, options: ReadOptions) -> Arrays:
    """Street View House Numbers, 32x32 crops: train_32x32.mat and test_32x32.mat in ``path``."""
    from decentralized.utils.torchvision_shim import torchvision

    source = torchvision.datasets.SVHN
    folder = find_folder(path, "train_32x32.mat")
    splits = [source.split_list[split] for split in ("train", "test")]
    files = [(folder / name, md5) for _, name, md5 in splits]
    if exported := image_folders.read_exported("svhn", 10, path, files, options):
        return exported
    with explain_file_errors("svhn", files, options.download):
        if options.download:
            download_published("svhn", path, [(url, folder / name, md5) for url, name, md5 in splits], options.progress)
        train, test = (source(folder, split=split) for split in ("train", "test"))
    images = [torch.from_numpy(np.ascontiguousarray(split.data)) for split in (train, test)]
    labels = [torch.from_numpy(split.labels) for split in (train, test)]
    notes = say_unread_file("svhn", path, files)
    return Arrays(images[0], labels[0], images[1], labels[1], Classification("0123456789"), notes=notes)


def tinyimagenet(path: Path, options: ReadOptions) -> Arrays:
    """TinyImageNet-200, in ``path`` or ``path``/tiny-imagenet-200; the val folder,
    whose labels are public, is the test set. Names are the first word of words.txt where it is there."""
    if options.download:
        try:
            return image_folders.read_tinyimagenet(path, options)
        except MissingPackage:
            raise
        except UsageError:
            image_folders.fetch_tinyimagenet(
                path, image_folders.TINY_IMAGENET_URL, image_folders.TINY_IMAGENET_MD5, options.progress
            )
    return image_folders.read_tinyimagenet(path, options)


# ---- from a reader's arrays to a data set ----------------------------------------------------------------------------


@dataclass(frozen=True, eq=False, kw_only=True)
class Dataset(Arrays):
    """A whole data set in memory. Mean and deviation are those of the train inputs, by channel (pictures: of pixels
    scaled to [0, 1]) or by feature (sequences), float32; the deviation of a constant one is 1. Of the
    columns of a table they are the median and the interquartile range. ``fingerprint``:
    counts and digests of what was loaded, before any corruption. ``fitting_flags``: the values of flags under
    which nearly all texts or clips would be whole."""

    name: str
    mean_C: Tensor
    std_C: Tensor
    fingerprint: dict[str, Any]
    fitting_flags: dict[str, int] = field(default_factory=dict)

    @property
    def kind(self) -> type[SampleKind]:
        """Return what the samples are: images, sequences or tokens."""
        return find_kind(self.inputs_n.shape[1:], self.reading)


def _usual_folder(name: str) -> Path:
    """Where a data set lies unless somebody says otherwise."""
    if name in PACKAGED:
        package, folder = PACKAGED[name]
        found = importlib.util.find_spec(package)  # imports nothing
        if found is not None and found.submodule_search_locations:
            return Path(found.submodule_search_locations[0]) / folder
    return EMBEDDED.get(name, Path("datasets") / name)


def _read_with_cache(
    name: str, path: Path, options: ReadOptions, cache_dir: str | os.PathLike | None
) -> tuple[Arrays, dict[str, Any]]:
    """Return decoded data and their fingerprint. They come from the cache, unless their files have changed."""
    shape = {key: value for key, value in vars(options).items() if key not in ("download", "progress")}
    key = hashlib.sha256(json.dumps([name, str(path), shape]).encode()).hexdigest()[:16]
    cache_file = Path(os.path.expanduser(cache_dir or default_cache_dir())) / f"{name}-{key}.safetensors"
    files = digest_of_files(path) + (digest_of_files(Path(options.columns).expanduser()) if options.columns else "")
    found = read_cache(cache_file, files)
    if found is not None:
        arrays, written = found
        fingerprint = take_fingerprint(arrays)
        if fingerprint == written:
            return arrays, fingerprint
        del found, arrays  # they lie in the file, and Windows replaces none that is in use
    reader = load(DATASETS, name, "data set")
    arrays = _decoded(name, reader(path, options), options)
    fingerprint = take_fingerprint(arrays)
    write_cache(cache_file, arrays, fingerprint, digest_of_files(path) if options.download else files)
    return arrays, fingerprint


def _decoded(name: str, arrays: Arrays, options: ReadOptions) -> Arrays:
    """What a reader gave, checked and resized."""
    own = name == "arrays" or not isinstance(DATASETS.get(name), str)  # they come from the user's script
    if own:
        arrays = given(arrays)
    if wrong := describe_misfit(arrays):
        raise UsageError(f"{name}: {wrong}; " + (CHANGE if own else "put the original files there"))
    if not options.may_have_one_class:  # a team settles its classes together
        arrays = merge_spellings(arrays)
    if not arrays.sources:
        arrays = replace(arrays, sources=tuple(f"train {i}" for i in range(len(arrays.targets_n))))
    m = len(arrays.test_targets_m)
    if len(arrays.test_sources) != m:  # also where a program has shortened the test set of another reader
        arrays = replace(arrays, test_sources=tuple(f"test {i}" for i in range(m)))
    if len(arrays.test_owners) != m:
        arrays = replace(arrays, test_owners=_name_test_owners(arrays.owners, m) if arrays.owners else ())
    if arrays.task.kind == Classification.kind and arrays.task.num_outputs == 1:
        alone = (
            f"all samples have the same class ({arrays.task.names[0]}), so there is nothing to learn: add samples of "
            "other classes"
        )
        arrays = replace(arrays, notes=(*arrays.notes, Note(alone, NoteKind.ONE_CLASS)))
    if arrays.task.one_class and not options.may_have_one_class:  # other owners may train the class
        arrays = _note_untrained_classes(arrays)
    if arrays.pictures and not arrays.reading:
        arrays = replace(arrays, reading=Reading(fit=options.image_fit or "stretch", ground=255).record())
    if arrays.digest_n is not None and len(arrays.digest_n) != len(arrays.targets_n):  # a program has shortened it
        arrays = replace(arrays, digest_n=None)
    if options.image_size is None:
        return _note_copies(arrays, options)
    if not arrays.pictures:
        raise UsageError(f"--image_size applies only to images, and {name} has none: remove the flag")
    if options.is_left_small(*arrays.inputs_n.shape[2:]):
        return _note_copies(arrays, options)
    count, size = len(arrays.inputs_n) + len(arrays.test_inputs_m), options.image_size
    check_memory(count, arrays.channels, size, size)
    fit = arrays.reading.get("fit", "crop")
    inputs_n, test_inputs_m = (resize(part, size, fit) for part in (arrays.inputs_n, arrays.test_inputs_m))
    return _note_copies(replace(arrays, inputs_n=inputs_n, test_inputs_m=test_inputs_m), options)


def _note_untrained_classes(arrays: Arrays) -> Arrays:
    """Return the data with a note on the classes that only test samples have."""
    untrained = arrays.test_targets_m[~torch.isin(arrays.test_targets_m, arrays.targets_n)]
    if not len(untrained):
        return arrays
    names = listed([arrays.task.names[label] for label in untrained.unique().tolist()], most=10)
    note = (
        f"{len(untrained):,} of {len(arrays.test_targets_m):,} test samples have a class without training samples "
        f"({names}), and will count as mistakes: check that both parts name their classes alike"
    )
    return replace(arrays, notes=(*arrays.notes, note))


def _note_copies(arrays: Arrays, options: ReadOptions) -> Arrays:
    """Return the data with their groups of copies, which the cache keeps too, and with notes on them."""
    arrays = replace(arrays, copies=find_copies(replace(arrays, copies=None), options.progress))
    return replace(arrays, notes=(*arrays.notes, *say_copies(arrays)))


def _name_test_owners(owners: Owners, m: int) -> tuple[str, ...]:
    """Return the name of the owner of each test sample; '' where ``owners`` does not tell it."""
    if owners.test_owner_m is None or len(owners.test_owner_m) != m:
        return ("",) * m
    names = dict(enumerate(map(str, owners.names)))
    return tuple(names.get(g, "") for g in torch.as_tensor(owners.test_owner_m).tolist())


def _dataset(name: str, arrays: Arrays, fingerprint: dict[str, Any], is_unscaled: bool = False) -> Dataset:
    fitting_flags = arrays.reading.get(FITTING, {})
    arrays = replace(arrays, reading={key: value for key, value in arrays.reading.items() if key != FITTING})
    mean_C, std_C = find_kind(arrays.inputs_n.shape[1:]).measure_scaling(arrays.inputs_n)
    if is_unscaled:
        reading = {key: value for key, value in arrays.reading.items() if key != "is_robust"}
        arrays = replace(arrays, reading=reading | {"is_unscaled": True})
        mean_C, std_C = torch.zeros_like(mean_C), torch.ones_like(std_C)
    elif arrays.reading.get("is_robust"):
        from decentralized.extras.tables.columns.encoding import find_scaling

        mean_C, std_C = find_scaling(arrays.reading)
    return Dataset(
        **vars(arrays), name=name, mean_C=mean_C, std_C=std_C, fingerprint=fingerprint, fitting_flags=fitting_flags
    )
