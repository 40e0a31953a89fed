"""Test samples that are training samples too: a model may know them by heart, so they make it look better than it is.

Legend: n train samples, m test samples, T tokens of a sample.
"""

from __future__ import annotations

import hashlib
from collections import Counter
from dataclasses import dataclass

import torch
from torch import Tensor

from decentralized.data.core.arrays import Arrays
from decentralized.data.core.file_search import listed
from decentralized.data.tasks.language import NOTHING, Language


@dataclass(frozen=True, eq=False)
class Copies:
    """The group of each sample of a data set: int64, counted from 0, and -1 for a sample without a copy.

    Train and test samples share the numbers. ``group_n`` and ``test_group_m`` include near copies of images; the exact
    groups hold equal samples alone.
    """

    group_n: Tensor
    test_group_m: Tensor
    exact_group_n: Tensor
    test_exact_group_m: Tensor


def find_copies(dataset: Arrays) -> Copies:
    """Find the groups of copies among all train and test samples."""
    n = len(dataset.inputs_n)
    digests = _digests(dataset.inputs_n, dataset.targets_n, dataset)
    digests += _digests(dataset.test_inputs_m, dataset.test_targets_m, dataset)
    copied = [digest for digest, count in Counter(digests).items() if digest and count > 1]
    numbers = {} if dataset.order_n is not None else {digest: number for number, digest in enumerate(copied)}
    groups = torch.tensor([numbers.get(digest, -1) for digest in digests], dtype=torch.int64)
    return Copies(groups[:n], groups[n:], groups[:n], groups[n:])


def say_copies(arrays: Arrays) -> tuple[str, ...]:
    """Return a note on test samples, and one on validation samples, that equal training samples to a network; no note
    where there are none. Each sample is looked at once. (Windows of time series are left out: of a value that stays the
    same all are equal.)"""
    if arrays.order_n is not None:
        return ()
    what = "images" if arrays.pictures else "texts" if arrays.vocabulary else "samples"
    of_train = _digests(arrays.inputs_n, arrays.targets_n, arrays)
    held = [False] * len(of_train) if arrays.val_n is None else arrays.val_n.tolist()
    parts = {
        "test": _digests(arrays.test_inputs_m, arrays.test_targets_m, arrays),
        "validation": [one for one, is_held in zip(of_train, held, strict=True) if is_held],
    }
    known = [b"" if is_held else one for one, is_held in zip(of_train, held, strict=True)]
    notes = []
    for part, tested in parts.items():
        copied = (set(tested) & set(known)) - {b""}
        if count := sum(one in copied for one in tested):
            places = [i for i, one in enumerate(known) if one in copied]
            names = listed([arrays.sources[i] for i in places], most=3) if arrays.sources else ""
            notes.append(
                f"{count:,} of {len(tested):,} {part} {what} {'is' if count == 1 else 'are'} also in the training set, "
                f"so {part} results may be too good{f' ({names})' if names else ''}"
            )
    return tuple(notes)


def _digests(inputs_n: Tensor, targets_n: Tensor, arrays: Arrays) -> list[bytes]:
    """Return what equal samples share; nothing (b'') of pieces of text that are less than half full: many texts have
    one ending."""
    told_n = torch.ones(len(inputs_n), dtype=torch.bool)
    if isinstance(arrays.task, Language):
        told_n = 2 * (targets_n != NOTHING).sum(1) > targets_n.shape[1]
    rows_n = inputs_n.contiguous().numpy()
    return [
        hashlib.blake2b(row.data, digest_size=16).digest() if told else b""
        for row, told in zip(rows_n, told_n.tolist(), strict=True)
    ]
