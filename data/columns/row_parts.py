"""Say of each row of a table whether it is for training, validation or testing, and who owns it.

Legend: R rows, n training rows, m test rows, G owners.
"""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
import pandas as pd
import torch
from torch import Tensor

from decentralized.data.columns.description import Column
from decentralized.data.columns.encoding import spell_absent
from decentralized.data.columns.row_sources import Source
from decentralized.data.core.arrays import Owners
from decentralized.data.core.file_search import displayable, listed
from decentralized.data.core.holdout import split_groups, split_validation
from decentralized.data.labelling.sample_list import PART_COLUMNS, PARTS
from decentralized.data.tables.notation import name_alike, write_cells
from decentralized.data.tables.table_files import Table, plain_name, shortened
from decentralized.utils.errors import UsageError

TEST_SHARE = 0.2  # of the rows, where nothing says which are for testing
NOBODY = "unknown"  # the owner of rows that name none


def find_split(tables: Sequence[Table]) -> list[str]:
    """Return the first column that is called split or the like, and has nothing but names of parts."""
    for name in (name for name in tables[0].cells if plain_name(name) in PART_COLUMNS):
        words = {word.lower() for table in tables for word in write_cells(table.cells[name]).unique()} - {""}
        if words and words <= PARTS.keys():
            return [name]
    return []


def read_parts(sources: Sequence[Source], split: Sequence[Column]) -> np.ndarray:
    """Return the part of each row [R]: what its file is called, what the column ``split`` says, or train."""
    parts = []
    for source in sources:
        words = pd.Series(source.part, index=source.table.cells.index, dtype=object)
        if split and not source.part:
            words = write_cells(source.table.cells[split[0].name]).str.lower()
        if odd := sorted(set(words) - PARTS.keys() - {""}):
            raise UsageError(f"table: {shortened(odd[0])} in {split[0].name} is no part: write train, val or test")
        parts.append(words.map(PARTS | {"": "train"}).to_numpy(dtype=object))
    return np.concatenate(parts)


def draw_test_rows(part_R: np.ndarray, strata_R: Tensor, group_R: np.ndarray | None) -> tuple[np.ndarray, str]:
    """Return the parts with a fifth of each class for testing, always the same and in whole groups, and a note."""
    train = np.flatnonzero(part_R == "train")
    if group_R is None:
        _, drawn = split_validation(strata_R[train], TEST_SHARE, seed=0)
    else:
        _, drawn = split_groups(strata_R[train], torch.from_numpy(group_R[train]), TEST_SHARE, seed=0)
    part_R = part_R.copy()
    part_R[train[drawn.numpy()]] = "test"
    how = "at random" if group_R is None else "in whole groups"
    share = f"{len(drawn):,} of {len(part_R):,} rows"
    return part_R, f"there is no test set: {share} are drawn {how}, the same in every run"


def read_owners(column: Column, cells_R: pd.Series, is_test_R: np.ndarray) -> tuple[Owners, tuple[str, ...], list[str]]:
    """Return the owners of the training rows in alphabetical order, the name of each test row's owner, and notes."""
    name_R, rarer = name_alike(cells_R, spell_absent(column))
    notes = [f"spellings of {column.name} are taken for one owner: {listed(rarer, most=3)}"] * bool(rarer)
    if nameless := int((name_R == "").sum()):
        notes.append(f"{nameless:,} rows without {column.name} belong to an owner called {NOBODY}")
    name_R = name_R.map({name: displayable(name) or NOBODY for name in name_R.unique()})
    names_G = pd.Index(sorted(set(name_R[~is_test_R])), dtype=object)
    owner_R = torch.from_numpy(names_G.get_indexer(name_R).astype(np.int64))  # -1: an owner of test rows alone
    owners = Owners(owner_R[~is_test_R], tuple(names_G), test_owner_m=owner_R[is_test_R])
    return owners, tuple(name_R[is_test_R]), notes
