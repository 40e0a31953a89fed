"""Draw the test set of arrays, so that copies, and the persons that a column names, stay on one side.

Arrays without such samples are drawn by the place of each sample.

Legend: k samples that are not given for testing, F numbers of a sample.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

import numpy as np
import pandas as pd
import torch
from torch import Tensor

from decentralized.data.core.chance_copies import number_copies, say_copied_rows
from decentralized.data.core.digests import digest_samples, separate_equal
from decentralized.data.core.holdout import draw_groups_by_name, draw_test_set, split_validation
from decentralized.data.core.sample_ties import Ties
from decentralized.data.labelling.sample_parts import TEST_SHARE

MOST_FEATURES = 100  # wider samples are not equal by chance


class Related(NamedTuple):
    """Say which samples stay together: those of one digest. ``group_k`` numbers groups that are drawn as a whole."""

    digest_k: np.ndarray
    notes: list[str]
    group_k: np.ndarray | None = None


RelateFrame = Callable[[pd.DataFrame, np.ndarray | None, np.ndarray | None], Related]  # (rows, classes, owners)


def relate_samples(
    inputs_k: Tensor, names: list[str] | None, class_k: np.ndarray | None, owner_k: np.ndarray | None,
    relate_frame: RelateFrame | None,
) -> Related | None:  # fmt: skip
    """Return which samples stay together, or None if each stands alone. ``names``: of the columns of a DataFrame."""
    if relate_frame and names and len(set(names)) == len(names):
        related = relate_frame(pd.DataFrame(inputs_k.double().numpy(), columns=names), class_k, owner_k)
    else:
        related = relate_arrays(inputs_k)
    return related if len(np.unique(related.digest_k)) < len(inputs_k) else None


def relate_arrays(inputs_k: Tensor) -> Related:
    """Return the copies among samples of any shape."""
    inputs_kF = inputs_k.reshape(len(inputs_k), -1)
    if inputs_kF.dtype == torch.bfloat16:  # which NumPy lacks
        inputs_kF = inputs_kF.float()
    digest_k = digest_samples(inputs_kF)
    if inputs_kF.shape[1] <= MOST_FEATURES:
        copy_k = number_copies(digest_k, inputs_kF.numpy().T)
        digest_k = np.where(np.bincount(copy_k)[copy_k] > 1, digest_k, separate_equal(digest_k))
    return Related(digest_k, say_copied_rows(len(digest_k) - len(np.unique(digest_k))))


def draw_test_samples(strata_k: Tensor, related: Related | None, ties: Ties | None) -> tuple[Tensor, Tensor]:
    """Return the sorted ids of the training and of the test samples."""
    is_test_k = np.zeros(len(strata_k), bool)
    if ties is not None:
        is_test_k = ties.draw_test(strata_k.numpy(), TEST_SHARE)
    elif related is None:
        return split_validation(strata_k, TEST_SHARE, seed=0)
    elif related.group_k is None:
        is_test_k[draw_test_set(strata_k.numpy(), related.digest_k, TEST_SHARE, None)] = True
    else:
        is_test_k[draw_groups_by_name(strata_k.numpy(), related.digest_k, TEST_SHARE, 0)] = True
    return torch.from_numpy(np.flatnonzero(~is_test_k)), torch.from_numpy(np.flatnonzero(is_test_k))
