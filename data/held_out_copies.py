"""Keep exact copies of test and validation samples out of the training. The held-out samples stay as they are.

Legend: n training and validation samples, m test samples, s = n + m, k some of them, F numbers of a sample.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TypeVar

import numpy as np
import torch
from torch import Tensor

from decentralized.data.core.arrays import Arrays
from decentralized.data.core.chance_copies import FEWEST_DISTINCT, number_copies, number_copies_with_target
from decentralized.data.core.digests import digest_samples, mix_digests
from decentralized.data.duplicates import find_copies, name_originals, name_samples, say_shared_copies
from decentralized.utils.errors import UsageError, name_flag
from decentralized.utils.process.notes import NoteKind, get_kind

A = TypeVar("A", bound=Arrays)

MOST_PIXELS, MOST_NUMBERS = 100, 1000  # larger samples are not equal by chance


def leave_out_copies(data: A, train_ids: Tensor, val_ids: Tensor) -> tuple[A, Tensor, Tensor]:
    """Return the data with a note, and the ids for training and for validation without the copies.

    Raise UsageError if nothing is left to train on."""
    n = len(data.targets_n)
    has_groups = data.group_n is not None  # other draws keep copies on one side themselves
    is_held_s = np.zeros(n + len(data.test_targets_m), bool)
    is_held_s[n:] = data.has_given_test or data.digest_n is None or has_groups
    is_held_s[val_ids.numpy()] = data.val_n is not None or has_groups
    if not is_held_s.any():
        return data, train_ids, val_ids
    original_s = number_originals(data, is_held_s)
    is_copy_n = torch.from_numpy(np.isin(original_s[:n], original_s[is_held_s]))
    count = int(is_copy_n[train_ids].sum())
    if not count:
        return data, train_ids, val_ids

    keep = name_flag("no-separate_tests")
    if count == len(train_ids):
        raise UsageError(
            f"all {count:,} training samples are also test or validation samples: hold out others, or pass {keep}."
        )
    names = name_originals(data, is_copy_n & torch.isin(torch.arange(n), train_ids))
    note = f"copies of test or validation {name_samples(data)} are not trained on ({keep} keeps them): {count:,}{names}"
    train_ids = train_ids[~is_copy_n[train_ids]]
    is_tested_n = torch.from_numpy(np.isin(original_s[:n], original_s[n:]))
    if data.val_n is None and not is_tested_n[val_ids].all():  # test samples must not choose the model either
        val_ids = val_ids[~is_tested_n[val_ids]]
    notes = [*(other for other in data.notes if get_kind(other) != NoteKind.SHARED_COPIES), note]
    if data.copies is not None:
        notes += say_shared_copies(data, data.copies, train_ids)
    return replace(data, notes=tuple(notes)), train_ids, val_ids


def number_originals(data: Arrays, is_held_s: np.ndarray) -> np.ndarray:
    """Return a number [s] that a held-out sample shares only with its exact copies."""
    copies = find_copies(data)
    alone_s = np.arange(len(is_held_s))
    equal_s = torch.cat([copies.exact_group_n, copies.test_exact_group_m]).numpy()
    equal_s = np.where(equal_s < 0, -1 - alone_s, equal_s)
    if data.content_s is not None and len(data.content_s) == len(alone_s):
        equal_s = mix_digests(equal_s, data.content_s.numpy())
    if not np.isin(equal_s[~is_held_s], equal_s[is_held_s]).any() or len(np.unique(equal_s)) < FEWEST_DISTINCT:
        return alone_s
    if data.content_s is not None or data.inputs_n[0].numel() > (MOST_PIXELS if data.pictures else MOST_NUMBERS):
        return equal_s
    inputs_sF = torch.cat([data.inputs_n, data.test_inputs_m]).flatten(1)
    if data.task.kind == "regression":
        values_sC = torch.cat([data.targets_n, data.test_targets_m])[:, 0]
        return number_copies_with_target(equal_s, inputs_sF.numpy().T, digest_samples(values_sC))
    return number_copies(equal_s, inputs_sF.numpy().T)
