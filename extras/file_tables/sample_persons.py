"""Find the persons of images, clips and texts, as in a table of features (extras/tables/columns/related_rows.py).

The *details* of samples are the further columns of their table, as text: those that hold no content, label or part.

Legend: k samples.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from pathlib import Path

import numpy as np
import pandas as pd
import torch

from decentralized.data.core.arrays import Arrays, ReadOptions
from decentralized.data.core.sample_ties import Ties
from decentralized.data.labelling.sample_list import Kind
from decentralized.extras.file_tables.manifest import read_manifest
from decentralized.extras.tables.columns.description import LEFT_OUT, Column
from decentralized.extras.tables.columns.persons import find_persons, number_groups
from decentralized.extras.tables.columns.related_rows import OFTEN_REPEATED, choose_persons, share_digests
from decentralized.extras.tables.columns.row_digests import digest_groups, read_as_categories, read_content
from decentralized.extras.tables.files.table_files import Table
from decentralized.extras.tables.roles.column_roles import check_column_flags, find_name
from decentralized.utils.errors import UsageError, name_flag

LONGEST_CHAIN = 0.1  # share of the samples; a common short text would otherwise link most persons


def tie_samples(
    ties: Ties,
    details: pd.DataFrame | None,
    part_k: Sequence[str] | np.ndarray,
    needed: Collection[Sequence[object] | np.ndarray],
    options: ReadOptions,
) -> Ties:
    """Return the ties of copies with those of persons or groups, if the details name any.

    ``part_k``: val or test where the user has said so. ``needed``: the classes and the owners [k], which the training
    must keep. Given test samples at the end need no digest."""
    if details is None and options.group_column:
        raise UsageError(f"{name_flag('group_column')} needs a table with that column and a row for each sample.")
    if details is None:
        return ties
    check_column_flags(list(details), options, "group_column")
    table = Table(Path(), details.reset_index(drop=True), np.arange(len(details)), ",")
    digest_k = np.concatenate([ties.digest_k, np.arange(len(details) - len(ties.digest_k))])
    is_free_k = ~np.isin(np.array(part_k, dtype=object), ("val", "test"))

    # 1. Read whom each sample is about.
    column = find_name(list(details), [options.group_column])
    if column is None and options.separate_tests:
        column = _find_subject(table, digest_k, options.recorded_reading)
    if column is None:
        return ties
    name_k: np.ndarray | None = read_as_categories([table], Column(column, "group"))
    if name_k is not None and not options.group_column:
        name_k = choose_persons(name_k, is_free_k, [np.asarray(values_k) for values_k in needed])
    if name_k is None:
        return ties
    person_k = number_groups(name_k)

    # 2. Give related samples one digest. A few repeats must not move all other samples.
    are_repeated = pd.Series(person_k).duplicated().mean() >= OFTEN_REPEATED
    has_groups = bool(options.group_column or (is_free_k.all() and are_repeated))
    copy_k = pd.factorize(digest_k if ties.copy_k is None else ties.copy_k)[0]
    if has_groups:
        own_k = digest_groups(name_k, digest_k)
    else:
        own_k = pd.Series(digest_k).groupby(person_k).transform("min").to_numpy()
    linked_k = share_digests(own_k, [copy_k])
    is_chained = _count_largest(linked_k) > max(LONGEST_CHAIN * len(own_k), 2 * _count_largest(own_k))
    return Ties(np.array(own_k if is_chained else linked_k), None, person_k, column, has_groups)


def _find_subject(table: Table, digest_k: np.ndarray, recorded: Sequence[str]) -> str | None:
    """Return the column that says whom each sample is about, if there is one."""
    columns = [Column(name, LEFT_OUT) for name, cells in table.cells.items() if not cells.is_unique]
    content = read_content([table], columns, {})
    _, original_k = np.unique(digest_k, return_index=True)  # without copies
    return find_persons([table], content.columns, content.values, original_k, recorded).subject if columns else None


def _count_largest(digest_k: np.ndarray) -> int:
    return int(np.unique(digest_k, return_counts=True)[1].max())


def read_tied_manifest(path: Path, options: ReadOptions, kind: Kind) -> Arrays:
    """Return the samples of a manifest with the persons that its further columns name."""
    arrays, details = read_manifest(path, options, kind)
    n, m = len(arrays.targets_n), len(arrays.test_targets_m)
    part_k = ["train"] * n + ["test"] * m
    needed = [arrays.task.strata(torch.cat([arrays.targets_n, arrays.test_targets_m])).numpy()]
    if arrays.owners is not None:
        needed.append(np.concatenate([arrays.owners.owner_n.numpy(), np.full(m, -1)]))
    digest_n = np.arange(n) if arrays.digest_n is None else arrays.digest_n.numpy()
    return tie_samples(Ties(digest_n), details, part_k, needed, options).add_to(arrays, np.arange(n + m))
