"""Find the samples of a data set that are copies of each other, and say where copies make a test too easy.

Equal samples of every kind are found by their digests, and near copies of images by :mod:`data.core.near_copies`.

Legend: n train samples, m test samples, k = n + m samples, T tokens of a sample.
"""

from __future__ import annotations

import numpy as np
import torch
from torch import Tensor

from decentralized.data.core.arrays import Arrays, Copies
from decentralized.data.core.digests import digest_samples
from decentralized.data.core.file_search import listed
from decentralized.data.core.near_copies import NEIGHBOURS, group_images
from decentralized.data.tasks.task import NOTHING
from decentralized.utils.process.notes import Note, NoteKind

FEW_CROWDED = 0.05  # share of the test images in crowds that is not worth a note


def find_copies(dataset: Arrays, progress: bool = False) -> Copies:
    """Find the groups of copies among all train and test samples. A loaded data set has them already.

    Windows of time series have none: all windows of a value that stays the same are equal.
    """
    n, m = len(dataset.inputs_n), len(dataset.test_inputs_m)
    known = dataset.copies
    if known is not None and (len(known.group_n), len(known.test_group_m)) == (n, m):
        return known
    if dataset.order_n is not None:
        none_k = torch.full((n + m,), -1)
        return Copies(none_k[:n], none_k[n:], none_k[:n], none_k[n:])

    parts = [dataset.inputs_n, dataset.test_inputs_m]
    digest_k = np.concatenate([digest_samples(part) for part in parts])
    if dataset.task.per_position:  # many texts end alike, so a piece that is mostly empty is no copy
        targets_kT = torch.cat([dataset.targets_n, dataset.test_targets_m])
        is_full_k = 2 * (targets_kT != NOTHING).sum(1) > targets_kT.shape[1]
        digest_k = np.where(is_full_k.numpy(), digest_k, np.arange(n + m))
    exact_k = _number_groups(digest_k)
    group_k = _number_groups(group_images(parts, digest_k, progress).group_k) if has_images(dataset) else exact_k
    return Copies(group_k[:n], group_k[n:], exact_k[:n], exact_k[n:])


def has_images(dataset: Arrays) -> bool:
    """Return whether the samples are images of bytes; ``--no-scale`` may keep other arrays of four dimensions."""
    return dataset.pictures and dataset.inputs_n.dtype == torch.uint8


def _number_groups(key_k: np.ndarray) -> Tensor:
    """Number the keys that occur more than once, in the order of their first samples. All others get -1."""
    _, first_ids, place_k, counts = np.unique(key_k, return_index=True, return_inverse=True, return_counts=True)
    number_k = np.searchsorted(np.sort(first_ids[counts > 1]), first_ids[place_k])
    return torch.from_numpy(np.where(counts[place_k] > 1, number_k, -1))


def name_samples(dataset: Arrays) -> str:
    """Return what messages call the samples."""
    if dataset.pictures:
        return "images"
    return "texts" if dataset.vocabulary else "samples"


def say_copies(arrays: Arrays) -> tuple[str, ...]:
    """Return notes on the copies that make test or validation results too good."""
    return (*say_shared_copies(arrays, find_copies(arrays)), *_say_crowds(arrays))


def say_shared_copies(arrays: Arrays, copies: Copies, train_ids: Tensor | None = None) -> list[str]:
    """Return notes on test samples, and on given validation samples, that have a copy in the training set.
    ``train_ids``: the samples that a run trains on, if it takes only some."""
    is_val_n = torch.zeros(len(copies.group_n), dtype=torch.bool) if arrays.val_n is None else arrays.val_n
    is_unused_n = is_val_n if train_ids is None else ~torch.isin(torch.arange(len(is_val_n)), train_ids)
    exact_n = copies.exact_group_n.masked_fill(is_unused_n, -1)
    group_n = copies.group_n.masked_fill(is_unused_n, -1)
    held_parts = {
        "test": (copies.test_exact_group_m, copies.test_group_m),
        "validation": (copies.exact_group_n[is_val_n], copies.group_n[is_val_n]),
    }
    notes = []
    for part, (held_exact, held_group) in held_parts.items():
        is_equal = (held_exact >= 0) & torch.isin(held_exact, exact_n)
        is_near = (held_group >= 0) & torch.isin(held_group, group_n) & ~is_equal
        held = f"{len(held_group):,} {part} {name_samples(arrays)}"
        doubt = f"{part} results may be too good"
        if count := int(is_equal.sum()):
            verb = "is" if count == 1 else "are"
            names = name_originals(arrays, torch.isin(exact_n, held_exact[is_equal]))
            notes.append(f"{count:,} of {held} {verb} also in the training set, so {doubt}{names}")
        if count := int(is_near.sum()):
            verb = "has" if count == 1 else "have"
            names = name_originals(arrays, torch.isin(group_n, held_group[is_near]))
            notes.append(f"{count:,} of {held} {verb} a near duplicate in the training set, so {doubt}{names}")
    return [Note(note, NoteKind.SHARED_COPIES) for note in notes]


def name_originals(arrays: Arrays, is_copied_n: Tensor) -> str:
    """Return the first names of these training samples, in brackets; nothing where samples have no names."""
    if not arrays.sources:
        return ""
    names = [arrays.sources[i] for i in is_copied_n.nonzero().flatten().tolist()]
    return f" ({listed(names, most=3, separator='; ')})"  # the name of a table's row has a comma


def _say_crowds(arrays: Arrays) -> list[str]:
    """Return a note on test images that are nearly equal to so many others that they form no group."""
    if not has_images(arrays) or len(arrays.inputs_n) + len(arrays.test_inputs_m) <= NEIGHBOURS:
        return []
    is_crowded_m = group_images([arrays.inputs_n, arrays.test_inputs_m]).is_crowded_k[len(arrays.inputs_n) :]
    if is_crowded_m.sum() <= FEW_CROWDED * len(is_crowded_m):
        return []
    return [
        f"{is_crowded_m.sum():,} of {len(is_crowded_m):,} test images are nearly equal to many other images, so near "
        "duplicates may be on both sides and test results may be too good: if these are frames of videos, put whole "
        "videos into train/ and test/"
    ]
