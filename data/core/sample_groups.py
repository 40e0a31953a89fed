"""Say which part and which group the user has given each sample.

Legend: n training and validation samples, m test samples, s = n + m.
"""

from __future__ import annotations

import numpy as np

from decentralized.data.core.arrays import Arrays
from decentralized.utils.process.notes import NoteKind, get_kind


def list_given_parts(data: Arrays) -> np.ndarray:
    """Return val or test for each sample [s] that the user has held out, and '' for the others."""
    kinds = set(map(get_kind, data.notes))
    is_of_program = data.given_inputs is not None  # whose drawn test set has no note
    is_drawn = NoteKind.DRAWN_TEST in kinds or (is_of_program and not data.has_given_test)
    given_part = "val" if NoteKind.VALIDATION_AS_TEST in kinds else "test"
    test_part = "" if is_drawn else given_part
    is_val_n = np.zeros(len(data.targets_n), bool) if data.val_n is None else data.val_n.numpy()
    return np.concatenate([np.where(is_val_n, "val", ""), np.full(len(data.test_targets_m), test_part)]).astype(object)


def list_groups(data: Arrays) -> np.ndarray:
    """Return the group of each sample [s], counted from 0. A sample without a known group is one of its own."""
    n, m = len(data.targets_n), len(data.test_targets_m)
    if data.group_n is None:
        return np.arange(n + m)
    group_m = -1 - np.arange(m)
    if data.test_group_m is not None and len(data.test_group_m) == m:
        group_m = data.test_group_m.numpy()
    return np.unique(np.concatenate([data.group_n.numpy(), group_m]), return_inverse=True)[1]
