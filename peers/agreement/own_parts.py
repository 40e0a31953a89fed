"""Choose the test and validation samples of an owner, where the draw of an ordinary run does not suit it.

An ordinary run holds out one sample of each class at least. That would take most samples of a small owner, so its
classes do not count. And in a team's next run, samples stay in the parts that they had.

Legend: n training and validation samples, m test samples, s = n + m: all of them, in this order.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

import numpy as np
import torch
from torch import Tensor

from decentralized.data.core.arrays import Arrays, Copies
from decentralized.data.core.digests import digest_samples
from decentralized.data.core.holdout import choose_strata, draw_by_content, validation_split
from decentralized.data.core.sample_groups import list_groups
from decentralized.data.duplicates import find_copies, say_shared_copies
from decentralized.data.labelling.sample_parts import TEST_SHARE
from decentralized.data.tasks.classification import Classification
from decentralized.utils.process.notes import Note, NoteKind, get_kind
from decentralized.utils.wording import count_noun


@dataclass(frozen=True)
class OldParts:
    """Say what the team's previous run did with today's samples, which are named by their sources. ``learned``: its
    training and validation samples. ``folder``: of that run."""

    folder: str
    learned: list[str]
    tested: list[str]
    notes: list[str]


def divide_samples(
    arrays: Arrays, old_parts: OldParts | None, digest_s: np.ndarray | None = None, group_s: np.ndarray | None = None
) -> tuple[Arrays, np.ndarray]:
    """Return the samples with their final test set, and the place [s] that each of them had before. A test set that the
    data name stays as it is. ``digest_s`` and ``group_s``: of the rows of a table."""
    n, m = len(arrays.targets_n), len(arrays.test_targets_m)
    if old_parts is not None:
        arrays = replace(arrays, notes=(*arrays.notes, *old_parts.notes))
    if not any(get_kind(note) == NoteKind.DRAWN_TEST for note in arrays.notes):
        return arrays, np.arange(n + m)

    if digest_s is None and arrays.digest_n is not None and arrays.test_digest_m is not None:  # persons are named
        digest_s = torch.cat([arrays.digest_n, arrays.test_digest_m]).numpy()
        group_s = None if arrays.group_n is None else list_groups(arrays)
    if digest_s is not None:
        unit_s = digest_s  # the samples of a unit stay on one side, and so do the rows that share a digest
    else:
        assert arrays.digest_n is not None
        digest_s = np.concatenate([arrays.digest_n.numpy(), digest_samples(arrays.test_inputs_m)])
        unit_s = number_copies(arrays)
    is_free_s = np.ones(n + m, bool)  # not named as a validation sample
    if arrays.val_n is not None:
        is_free_s[:n] = ~arrays.val_n.numpy()

    was_test_s = np.arange(n + m) >= n
    is_test_s = was_test_s.copy()
    targets_s = torch.cat([arrays.targets_n, arrays.test_targets_m])
    if group_s is None and has_too_many_classes(arrays, targets_s, TEST_SHARE):
        no_classes = np.zeros(is_free_s.sum(), np.int64)
        is_test_s[is_free_s] = draw_by_content(no_classes, digest_s[is_free_s], TEST_SHARE, 0, unit_s[is_free_s])
    if old_parts is not None:
        is_test_s = keep_old_parts(arrays, is_test_s, old_parts, unit_s, is_free_s)
    if np.array_equal(is_test_s, was_test_s):
        return arrays, np.arange(n + m)
    order_s = np.argsort(is_test_s, kind="stable")
    return move_samples(arrays, order_s, int(is_test_s.sum()), digest_s, group_s), order_s


def has_too_many_classes(arrays: Arrays, targets_k: Tensor, share: float) -> bool:
    """Return whether one sample of each class is more than this share of the samples."""
    return len(choose_strata(arrays.task, targets_k).unique()) > share * len(targets_k)


def number_copies(arrays: Arrays) -> np.ndarray:
    """Return a number for each sample [s], which its copies share."""
    copies = find_copies(arrays)
    group_s = torch.cat([copies.group_n, copies.test_group_m]).numpy()
    return np.where(group_s < 0, -1 - np.arange(len(group_s)), group_s)


def keep_old_parts(
    arrays: Arrays, is_drawn_s: np.ndarray, old_parts: OldParts, unit_s: np.ndarray, is_free_s: np.ndarray
) -> np.ndarray:
    """Return which samples [s] are for testing: the old test samples, and those of the new ones that are drawn. A new
    sample follows the old ones of its unit."""
    sources = (*arrays.sources, *arrays.test_sources)

    def find_units(old_sources: list[str]) -> np.ndarray:
        wanted = set(old_sources)
        return np.isin(unit_s, unit_s[[source in wanted for source in sources]])

    may_be_test_s = is_free_s & ~find_units(old_parts.learned)
    is_test_s = may_be_test_s & (is_drawn_s | find_units(old_parts.tested))
    if not is_test_s.any():
        is_test_s = may_be_test_s & (unit_s == unit_s[may_be_test_s.argmax()])
    has_both_parts = is_test_s.any() and len(np.unique(unit_s[~is_test_s])) > 1
    return is_test_s if has_both_parts else is_drawn_s


def move_samples(
    arrays: Arrays, order_s: np.ndarray, m: int, digest_s: np.ndarray, group_s: np.ndarray | None
) -> Arrays:
    """Return the samples in this order, the last m of them for testing."""
    ids_n, ids_m = order_s[:-m], order_s[-m:]

    def divide(of_training: Tensor, of_test: Tensor) -> tuple[Tensor, Tensor]:
        values_s = torch.cat([of_training, of_test])
        return values_s[ids_n], values_s[ids_m]

    inputs_n, test_inputs_m = divide(arrays.inputs_n, arrays.test_inputs_m)
    targets_n, test_targets_m = divide(arrays.targets_n, arrays.test_targets_m)
    sources = (*arrays.sources, *arrays.test_sources)
    is_val_n = None
    if arrays.val_n is not None:
        is_val_n, _ = divide(arrays.val_n, torch.zeros(len(arrays.test_targets_m), dtype=torch.bool))
    copies = arrays.copies
    if copies is not None:
        copies = Copies(
            *divide(copies.group_n, copies.test_group_m), *divide(copies.exact_group_n, copies.test_exact_group_m)
        )
    moved = replace(
        arrays,
        inputs_n=inputs_n,
        targets_n=targets_n,
        test_inputs_m=test_inputs_m,
        test_targets_m=test_targets_m,
        sources=tuple(sources[i] for i in ids_n),
        test_sources=tuple(sources[i] for i in ids_m),
        val_n=is_val_n,
        digest_n=torch.from_numpy(digest_s[ids_n]),
        group_n=None if group_s is None else torch.from_numpy(group_s[ids_n]),
        test_group_m=None if group_s is None else torch.from_numpy(group_s[ids_m]),
        test_digest_m=None,
        content_s=None if arrays.content_s is None else arrays.content_s[order_s],
        copies=copies,
        owners=None,
        test_owners=(),
    )
    drawn = f"{m:,} of {count_noun(len(order_s), 'sample')} are held out as the test set, the same in every run"
    notes = [note for note in arrays.notes if get_kind(note) not in (NoteKind.DRAWN_TEST, NoteKind.SHARED_COPIES)]
    notes.append(Note(drawn, NoteKind.DRAWN_TEST))
    if copies is not None:
        notes += say_shared_copies(moved, copies)
    return replace(moved, notes=tuple(notes))


def draw_validation_set(arrays: Arrays, fraction: float, seed: int) -> tuple[Tensor, Tensor]:
    """Return the ids for training and for validation."""
    if has_too_many_classes(arrays, arrays.targets_n, fraction):
        arrays = replace(arrays, task=Classification(["any"]), targets_n=torch.zeros(len(arrays.targets_n)).long())
    return validation_split(arrays, fraction, seed)
