"""Turn the columns to predict into targets: classes, a value, or findings.

Legend: R rows, C findings.
"""

from __future__ import annotations

import unicodedata
from collections.abc import Sequence
from dataclasses import replace

import numpy as np
import pandas as pd
import torch
from torch import Tensor

from decentralized.data.core.file_search import displayable
from decentralized.data.labelling.label_targets import encode_findings
from decentralized.data.labelling.spellings import check_shared_classes, match_spellings
from decentralized.data.tasks.classification import Classification
from decentralized.data.tasks.regression import Regression
from decentralized.data.tasks.task import Task
from decentralized.extras.annotations.missing_labels import is_na_a_class, list_missing_labels
from decentralized.extras.tables.columns.cell_counts import FEW
from decentralized.extras.tables.columns.description import Choice, Column
from decentralized.extras.tables.columns.encoding import read_values, spell_absent
from decentralized.extras.tables.columns.row_sources import Source
from decentralized.extras.tables.files.notation import parse_amounts, read_categories, write_cells
from decentralized.extras.tables.files.table_files import Table
from decentralized.extras.tables.roles.label_flags import list_label_sets, read_findings
from decentralized.extras.tables.roles.table_parts import list_row_parts
from decentralized.utils.errors import UsageError
from decentralized.utils.wording import shortened


def read_labels(tables: Sequence[Table], columns: Sequence[Column]) -> tuple[np.ndarray, list[str]]:
    """Return the label of each row [R], None or NaN where it has none, and notes on cells that are not taken as they
    are written."""
    column, notes = columns[0], []
    if column.kind == "finding" and len(columns) == 1:
        label_sets = list_label_sets(cell for table in tables for cell in write_cells(table.cells[column.name]))
        return pd.Series(label_sets, dtype=object).to_numpy(), []
    if column.kind == "finding":
        cells = pd.concat([table.cells[[one.name for one in columns]].apply(write_cells) for table in tables])
        cells = pd.DataFrame({one.name: read_categories(cells[one.name], spell_absent(one)) for one in columns})
        return pd.Series(read_findings(cells), dtype=object).to_numpy(), []
    cells_R = pd.concat([write_cells(table.cells[column.name]) for table in tables], ignore_index=True)
    if column.kind == "value":
        found = [read_values(table, columns) for table in tables]
        labels_R = np.concatenate([values[column.name] for values, _ in found])
        if bounds := [cell for cell in cells_R.unique() if cell[:1] in tuple("<>≤≥~") or cell.endswith("+")]:
            notes.append(f"bounds in {column.name}, such as {shortened(bounds[0])}, are read as their number")
    else:
        is_text = all(table.types.get(column.name) in ("text", "category") for table in tables)
        labels_R = name_classes(cells_R, column, is_text)
    if words := cells_R[pd.isna(labels_R) & (cells_R != "")].value_counts().to_dict():
        shown = ", ".join(f"{shortened(word)} ({count:,})" for word, count in list(words.items())[:3])
        remedy = ": --missing_values= makes them classes" if column.kind == "classes" else ""
        notes.append(f"cells of {column.name} that count as missing are {shown}{remedy}")
    return labels_R, notes


def keep_na_class(choice: Choice, label: str, sources: Sequence[Source]) -> Choice:
    """Return the choice for a column of labels or owners, under which NA is not missing if it is one of these."""
    trained: set[str] = set()
    for source in sources:
        is_train_R = list_row_parts(source.table, source.part) == "train"
        trained.update(write_cells(source.table.cells[label])[is_train_R])
    if choice.absent is not None or not is_na_a_class(trained):
        return choice
    return replace(choice, absent=tuple(sorted(list_missing_labels(trained))))


def name_classes(cells_R: pd.Series, column: Column, is_text: bool) -> np.ndarray:
    """Return the class of each row, or NaN. Cells compare as values, unless their file declares them as text."""
    keys_R = read_categories(cells_R, spell_absent(column), is_cased=True)
    spelled_R = cells_R.map({cell: unicodedata.normalize("NFC", cell) for cell in cells_R.unique()})
    if is_text:
        keys_R = spelled_R.where(keys_R != "", "")
    elif not np.isfinite(parse_amounts(pd.Series(keys_R[keys_R != ""].unique(), dtype=object)).by_mark["."]).all():
        commonest = pd.DataFrame({"key": keys_R, "cell": spelled_R}).value_counts().sort_index()
        names = {key: cell for key, cell in commonest.sort_values(kind="stable").index}
        keys_R = keys_R.map(names | {"": ""})
    return keys_R.mask(keys_R == "").to_numpy(dtype=object)


def match_held_out_classes(labels_R: np.ndarray, part_R: np.ndarray) -> tuple[np.ndarray, list[str]]:
    """Return the classes in the spelling of the training rows, and a note. Refuse a part that has only other ones."""
    trained = set(labels_R[part_R == "train"])
    matches, notes = match_spellings(trained, set(labels_R))
    labels_R = np.array([matches.get(label, label) for label in labels_R], dtype=object)
    for part in ("val", "test"):
        check_shared_classes(trained, set(labels_R[part_R == part]), part)
    return labels_R, notes


def encode_targets(
    labels_R: np.ndarray, columns: Sequence[Column], is_train_R: np.ndarray, is_in_text_order: bool = False
) -> tuple[Tensor, Task, list[str]]:
    """Return the targets of rows that all have a label, the task, and notes. Raises UsageError where nearly every row
    is a class of its own."""
    name, kind = columns[0].name, columns[0].kind
    if kind == "finding":
        task, targets_RC, notes = encode_findings(labels_R.tolist(), is_train_R.tolist())
        return targets_RC, task, list(notes)
    if kind == "value":
        values_R1 = torch.from_numpy(labels_R.astype(np.float32))[:, None]
        regression = Regression.of([name], values_R1[is_train_R], target=name).bound_by(values_R1[is_train_R])
        mean_R1 = values_R1[is_train_R].double().mean(0).float().expand_as(values_R1)  # the forecast to beat
        bound = [f"{name} is never negative in the training rows, so predictions below 0 become 0"]
        return torch.stack([values_R1, mean_R1], 1), regression, bound * regression.is_nonnegative
    names = sorted(set(labels_R), key=None if is_in_text_order else rank_class)
    if len(names) > max(FEW, len(labels_R) / 2):
        raise UsageError(
            f"table: the column {name!r} has {len(names):,} different values in {len(labels_R):,} rows, which are too "
            "many for classes: choose the column to predict with --label_column"
        )
    targets_R = torch.from_numpy(pd.Index(names, dtype=object).get_indexer(labels_R).astype(np.int64))
    return targets_R, Classification([displayable(one) for one in names]), []


def rank_class(name: str) -> tuple[bool, int, str]:
    """Return what puts whole numbers in their order, before words."""
    is_whole = name.removeprefix("-").isdecimal()
    return not is_whole, int(name) if is_whole else 0, name
