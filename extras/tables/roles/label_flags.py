"""Read several labels of each row from a table: from a column of 1 and 0 for each, or from cells with sets.

Legend: R rows, C labels.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable

import numpy as np
import pandas as pd

from decentralized.data.labelling.sample_list import Findings
from decentralized.data.tasks.multilabel import UNKNOWN
from decentralized.extras.annotations.label_lists import NONE
from decentralized.extras.tables.files import notation
from decentralized.extras.tables.files.nested_cells import NestedCell
from decentralized.utils.errors import UsageError
from decentralized.utils.wording import shortened

FLAGS = {"1": 1, "true": 1, "yes": 1, "0": 0, "false": 0, "no": 0, "-1": -1, "": UNKNOWN, "nan": UNKNOWN}


def read_flags(cells: pd.DataFrame, may_be_constant: bool = False) -> pd.DataFrame:
    """Return the columns that hold nothing but 1 and 0, and both of them, as 1, 0 and UNKNOWN. True and yes are 1, and
    so on; -1 is unknown beside 0, and else means 0. ``may_be_constant``: a column need not have both."""
    flags: dict[str, np.ndarray] = {}
    for name, column in cells.items():
        distinct = {cell: FLAGS.get(cell.lower().removesuffix(".0")) for cell in pd.unique(column)}
        values = set(distinct.values())
        has_both = 1 in values and bool(values & {0, -1})
        if None not in values and (has_both or may_be_constant):
            flags[str(name)] = column.map(distinct).to_numpy(int)
    has_zeros = any((flags_R == 0).any() for flags_R in flags.values())
    of_minus = UNKNOWN if has_zeros else 0
    return pd.DataFrame(
        {name: np.where(flags_R == -1, of_minus, flags_R) for name, flags_R in flags.items()}, index=cells.index
    )


def has_one_each(flags: pd.DataFrame) -> bool:
    """Return whether the columns are classes: each row has exactly one."""
    return bool(((flags == 1).sum(axis=1) == 1).all() and not (flags == UNKNOWN).to_numpy().any())


def list_findings(flags: pd.DataFrame) -> list[Findings | None]:
    """Return the labels of each row; None where nothing is known."""
    names = np.array(flags.columns, dtype=object)
    unused = frozenset(names[~(flags.to_numpy() == 1).any(0)])
    found: list[Findings | None] = []
    for flags_C in flags.to_numpy():
        unknown = frozenset(names[flags_C == UNKNOWN])
        found.append(None if len(unknown) == len(names) else Findings(frozenset(names[flags_C == 1]), unknown, unused))
    return found


def read_findings(cells: pd.DataFrame) -> list[Findings | None]:
    """Return the labels of each row, where the user says that each column is one. Raises UsageError of a column that
    has not only 1 and 0."""
    flags = read_flags(cells, may_be_constant=True)
    if odd := [str(name) for name in cells if name not in flags]:
        distinct = shortened(", ".join(cells[odd[0]].unique()[:4]))
        raise UsageError(
            f"--label_column names several columns, so each must have 1 and 0, but {odd[0]!r} has {distinct}"
        )
    return list_findings(flags)


def list_label_sets(cells: Iterable[str]) -> list[Findings | None]:
    """Return the labels in each cell of settled labels; None where it is empty."""
    label_sets: list[Findings | None] = []
    for cell in cells:
        names = frozenset(cell.value if isinstance(cell, NestedCell) else [cell])
        label_sets.append(Findings(names, frozenset()) if cell and cell.lower() not in notation.UNKNOWN else None)
    return label_sets


def name_rarest(findings: Iterable[Findings]) -> list[str]:
    """Return the rarest label of each sample, by which they are divided into parts."""
    findings = list(findings)
    counts = Counter(label for one in findings for label in one.labels)
    return [min(one.labels, key=lambda label: (counts[label], label), default=NONE) for one in findings]
