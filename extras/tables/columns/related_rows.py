"""Find the rows of a table that must stay on one side of a drawn split: those of one person or group, and copies.

Such rows get one digest, and a draw never divides the rows of a digest (data/core/holdout.py).

Legend: R rows with a label, k rows, G groups.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass

import numpy as np
import pandas as pd
from scipy.sparse import coo_array
from scipy.sparse.csgraph import connected_components

from decentralized.data.core.chance_copies import number_copies, number_copies_with_target, say_copied_rows
from decentralized.extras.tables.columns.description import Column
from decentralized.extras.tables.columns.guesses import FEWEST_PERSONS
from decentralized.extras.tables.columns.persons import Persons, find_persons, number_groups
from decentralized.extras.tables.columns.row_digests import RowContent, digest_groups, digest_rows, read_as_categories
from decentralized.extras.tables.files.table_files import Table

OFTEN_REPEATED = 0.1  # share of the rows that repeat a person, from which on persons are drawn instead of rows


@dataclass(frozen=True)
class RelatedRows:
    """Say which rows stay together.

    ``group_R`` numbers the groups, if these are drawn instead of rows. ``name_R`` has the group or the person of each
    row ('': none) as ``column`` names it. ``persons``: all columns that name persons."""

    digest_R: np.ndarray
    group_R: np.ndarray | None
    name_R: np.ndarray | None
    column: str | None
    persons: Persons
    notes: list[str]
    copy_R: np.ndarray | None = None  # a number that only copies share


def relate_rows(
    tables: Sequence[Table],
    columns: Sequence[Column],
    content: RowContent,
    kept_R: np.ndarray,
    part_R: np.ndarray,
    class_R: np.ndarray | None,
    group: str | None,
    stated_features: Collection[str],
    recorded: Sequence[str] = (),
) -> RelatedRows:
    """Return which of the kept rows stay together. ``part_R``: as the tables give it. ``group``: the user's column of
    groups. A column among the ``stated_features`` is an ordinary input, and keeps no rows together."""
    by_name = {column.name: column for column in columns}
    digest_R, content_R = (digests[kept_R] for digests in digest_rows(tables, columns, content))

    # 1. Find the copies, and then the persons. Copies would make a row number look like a person who returns.
    copy_R = number_copies(content_R, (values_R[kept_R] for values_R in content.describing.values()))
    _, original_k = np.unique(copy_R, return_index=True)
    persons = find_persons(tables, content.columns, content.values, kept_R[original_k], recorded, stated_features)

    exact_R = copy_R
    for target in (column for column in columns if column.kind == "value"):
        target_R = pd.factorize(read_as_categories(tables, target)[kept_R])[0]
        described = (values_R[kept_R] for values_R in content.describing.values())
        exact_R = number_copies_with_target(content_R, described, target_R)

    # 2. Read whom each row is about.
    column = group if group in by_name else persons.subject
    name_R = None if column is None else read_as_categories(tables, by_name[column])[kept_R]
    if name_R is not None and column != group:
        owners = [read_as_categories(tables, one)[kept_R] for one in columns if one.kind == "owner"]
        name_R = choose_persons(name_R, part_R == "train", [*owners, *([] if class_R is None else [class_R])])

    # 3. Give related rows one digest.
    notes = []
    group_R = None
    links = [copy_R]
    if name_R is not None and column == group:
        group_R = number_groups(name_R)
    elif name_R is not None and column not in stated_features:
        person_R = number_groups(name_R)
        links.append(person_R)
        notes.append(f"rows with the same {column} stay on one side of a drawn split")
        # A few repeats must not move all other rows. And groups would let --checked_labels change a given split.
        if (part_R == "train").all() and pd.Series(person_R).duplicated().mean() >= OFTEN_REPEATED:
            group_R = person_R
    if name_R is not None and group_R is not None:
        digest_R = digest_groups(name_R, digest_R)
    else:  # a copy takes the digest that its original had alone
        digest_R = np.where(np.bincount(copy_R)[copy_R] > 1, content_R, digest_R)
    notes += say_copied_rows(len(kept_R) - len(original_k))
    is_all_given = {"val", "test"} <= set(part_R)
    digest_R = share_digests(digest_R, links)
    return RelatedRows(digest_R, group_R, name_R, column, persons, [] if is_all_given else notes, exact_R)


def choose_persons(name_R: np.ndarray, is_free_R: np.ndarray, needed: Sequence[np.ndarray]) -> np.ndarray | None:
    """Return the person of each row ('': none), or None if no person repeats, or whole persons cannot be held out.

    ``is_free_R``: the rows to draw from. ``needed``: the owners and the classes [R], which the training must keep."""
    sizes = pd.Series(name_R).value_counts()
    name_R = np.where(np.isin(name_R, sizes.index[sizes > len(name_R) / 2]), "", name_R)  # such as 0 or 'anonymous'
    person_R = number_groups(name_R)
    if np.bincount(person_R).max() == 1 or len(np.unique(person_R[is_free_R])) <= FEWEST_PERSONS:
        return None
    for needed_R in needed:
        has_one_person_R = pd.Series(person_R).groupby(needed_R).transform("nunique") == 1
        if has_one_person_R.mean() > 0.5:
            return None
    return name_R


def share_digests(digest_k: np.ndarray, links: Sequence[np.ndarray]) -> np.ndarray:
    """Give rows the smallest digest among those that they are linked to, by a digest or by a number [k] of ``links``.
    Links that would chain over half of the rows do not count, because nothing could be held out."""
    count = len(digest_k)
    for link_k in reversed(links):
        own_k = pd.factorize(digest_k)[0]
        graph = coo_array((np.ones(count), (own_k, count + link_k)), shape=(2 * count, 2 * count))
        unit_k = connected_components(graph, directed=False)[1][own_k]
        if np.bincount(unit_k).max() <= max(count / 2, np.bincount(own_k).max()):
            digest_k = pd.Series(digest_k).groupby(unit_k).transform("min").to_numpy()
    return digest_k
