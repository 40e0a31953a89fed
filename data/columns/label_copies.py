"""Find the columns that hold labels too, and so are no inputs: checked ones, and those that cleaned.csv has added.

Legend: R rows.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace

import pandas as pd

from decentralized.data.annotations.class_names import match_spellings
from decentralized.data.tables.notation import spell_category, write_cells
from decentralized.data.tables.table_files import Table

# The columns that cleaned.csv adds, after corrected_LABEL. They share an ending, such as _2, if a name is taken.
ADDED = ("corrected_probability", "is_checked", "is_removed", "removal_reason")
MOST_FILLED = 0.6  # share of the rows that a column of checked labels has
LEAST_KNOWN = 0.8  # share of its cells that are classes of the label


def name_added_columns(names: Collection[str], label: str) -> list[str]:
    """Return free names for the corrected label and for the ADDED columns."""
    taken = {name.strip().lower() for name in names}
    wanted = ["corrected_class" if label.lower() == "probability" else f"corrected_{label}", *ADDED]
    ending, number = "", 1
    while taken & {f"{name}{ending}".lower() for name in wanted}:
        number += 1
        ending = f"_{number}"
    return [f"{name}{ending}" for name in wanted]


def find_added_columns(names: Sequence[str], label: str) -> list[str]:
    """Return the columns that cleaned.csv has added, and the labels that they correct, except the ``label`` itself."""
    added = []
    for k, name in enumerate(names[1:], start=1):
        match = re.fullmatch(rf"{ADDED[0]}(_\d+)?", name)
        ending = match and match[1] or ""
        if match and f"{ADDED[1]}{ending}" in names and names[k - 1].startswith("corrected_"):
            original = names[k - 1].removeprefix("corrected_").removesuffix(ending)
            added += [original, names[k - 1], *(f"{column}{ending}" for column in ADDED)]
    return [name for name in names if name in added and name != label]


def find_checked_columns(cells: pd.DataFrame, label: str) -> list[str]:
    """Return the columns that are mostly empty, and otherwise have the classes of the label."""
    labels = write_cells(cells[label]).unique()
    if 2 * len(labels) > len(cells):  # values, and no classes
        return []
    classes = {spell_category(str(cell)) for cell in labels}
    checked = []
    for name in cells.columns.drop(label):
        is_filled_R = cells[name].notna() & cells[name].ne("")
        if 0 < is_filled_R.mean() <= MOST_FILLED:
            counts = write_cells(cells[name][is_filled_R]).value_counts()
            is_class = [spell_category(str(cell)) in classes for cell in counts.index]
            if sum(is_class) > 1 and counts[is_class].sum() >= LEAST_KNOWN * counts.sum():
                checked.append(name)
    return checked


def suggest_checked_labels(names: Sequence[str]) -> list[str]:
    """Return a note on columns that seem to hold checked labels, for a run without that flag."""
    return [
        f"the column {name!r} has classes in some rows, and is not used as a label: if these are checked labels, add "
        f"--checked_labels {name!r}"
        for name in names[:1]
    ]


def fill_labels(table: Table, label: str, sources: Sequence[str], checked: Mapping[str, str]) -> Table:
    """Return a table in which the checked rows without a cheap label have the checked one, so that they are read."""
    cells_R = write_cells(table.cells[label])
    spellings, _ = match_spellings(set(cells_R), set(checked.values()))
    checked = {source: spellings.get(name, name) for source, name in checked.items()}
    filled_R = [cell or checked.get(source, "") for cell, source in zip(cells_R, sources, strict=True)]
    if filled_R == cells_R.tolist():
        return table
    return replace(table, cells=table.cells.assign(**{label: pd.Series(filled_R, cells_R.index, dtype=object)}))
