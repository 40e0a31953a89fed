"""Draw the test set of arrays, so that copies, and the persons that a column names, stay on one side.

Arrays without such samples are drawn by the place of each sample.

Legend: k samples that are not given for testing, F numbers of a sample.
"""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pandas as pd
import torch
from torch import Tensor

from decentralized.data.core.digests import digest_samples, separate_equal
from decentralized.data.core.holdout import split_validation
from decentralized.data.core.sample_ties import Ties
from decentralized.extras.tables.columns.description import Column
from decentralized.extras.tables.columns.related_rows import RelatedRows, number_copies, relate_rows, say_copied_rows
from decentralized.extras.tables.columns.row_digests import read_content
from decentralized.extras.tables.columns.row_parts import TEST_SHARE, draw_test_rows
from decentralized.extras.tables.files.table_files import Table

MOST_FEATURES = 100  # wider samples are not equal by chance
OWNER = "\nowner"  # a name that no other column has


def relate_samples(
    inputs_k: Tensor, names: list[str] | None, class_k: np.ndarray | None, owner_k: np.ndarray | None
) -> RelatedRows | None:
    """Return which samples stay together, or None if each stands alone. ``names``: of the columns of a DataFrame."""
    if names and len(set(names)) == len(names):
        related = _relate_frame(pd.DataFrame(inputs_k.double().numpy(), columns=names), class_k, owner_k)
    else:
        related = relate_arrays(inputs_k)
    return related if len(np.unique(related.digest_R)) < len(inputs_k) else None


def _relate_frame(frame: pd.DataFrame, class_k: np.ndarray | None, owner_k: np.ndarray | None) -> RelatedRows:
    """Return the persons and the copies among rows of numbers."""
    values = {name: frame[name].to_numpy() for name in frame}
    columns = [Column(name, "number") for name in frame]
    if owner_k is not None:
        frame[OWNER] = owner_k
        columns.append(Column(OWNER, "owner"))
    row_k = np.arange(len(frame))
    part_k = np.full(len(frame), "train", object)
    tables = [Table(Path(), frame, row_k, "")]
    content = read_content(tables, columns, values)
    return relate_rows(tables, columns, content, row_k, part_k, class_k, group=None, stated_features=())


def relate_arrays(inputs_k: Tensor) -> RelatedRows:
    """Return the copies among samples of any shape."""
    inputs_kF = inputs_k.reshape(len(inputs_k), -1)
    if inputs_kF.dtype == torch.bfloat16:  # which NumPy lacks
        inputs_kF = inputs_kF.float()
    digest_k = digest_samples(inputs_kF)
    if inputs_kF.shape[1] <= MOST_FEATURES:
        copy_k = number_copies(digest_k, inputs_kF.numpy().T)
        digest_k = np.where(np.bincount(copy_k)[copy_k] > 1, digest_k, separate_equal(digest_k))
    notes = say_copied_rows(len(digest_k) - len(np.unique(digest_k)))
    return RelatedRows(digest_k, group_R=None, name_R=None, column=None, person_columns=(), notes=notes)


def draw_test_samples(strata_k: Tensor, related: RelatedRows | None, ties: Ties | None) -> tuple[Tensor, Tensor]:
    """Return the sorted ids of the training and of the test samples."""
    if ties is not None:
        is_test_k = ties.draw_test(strata_k.numpy(), TEST_SHARE)
    elif related is not None:
        part_k = np.full(len(strata_k), "train", object)
        is_test_k = draw_test_rows(part_k, strata_k, related.group_R, related.digest_R)[0] == "test"
    else:
        return split_validation(strata_k, TEST_SHARE, seed=0)
    return torch.from_numpy(np.flatnonzero(~is_test_k)), torch.from_numpy(np.flatnonzero(is_test_k))
