"""Give tables from annotation tools and data hubs plain columns, with one row and one label for each sample.

The readers of features, texts and images all begin here. Other tables come back unchanged.

Legend: R rows of all tables.
"""

from __future__ import annotations

from collections.abc import Collection, Hashable, Sequence
from dataclasses import dataclass, replace
from itertools import repeat

import numpy as np
import pandas as pd

from decentralized.data.columns.label_copies import find_checked_columns
from decentralized.data.core.arrays import ReadOptions
from decentralized.data.core.file_search import displayable
from decentralized.data.labelling import annotation_columns
from decentralized.data.labelling.class_names import MARKS
from decentralized.data.labelling.table_parts import list_row_parts, rename_part_cells
from decentralized.data.labelling.voting import LabelRows, LabelRules, settle_labels
from decentralized.data.tables.nested_columns import ANNOTATION, unpack_cells
from decentralized.data.tables.notation import write_cells
from decentralized.data.tables.table_files import Table, plain_name


@dataclass(frozen=True)
class Roles:
    """Say what the label column may be called, and the column of the texts or images. A table of features has no
    ``contents``."""

    labels: Sequence[str]
    contents: Sequence[str] = ()


def read_annotations(
    tables: Sequence[Table], parts: Sequence[str], roles: Roles, options: ReadOptions
) -> tuple[list[Table], list[str]]:
    """Return the tables with plain cells and settled labels, and notes. ``parts``: of the tables, or ''. The rows of
    several annotators become one, which keeps the line of the first."""
    if not options.rules.has_annotations:
        return list(tables), []
    plain_tables, notes = [], []
    for table in tables:
        table = unpack_cells(table, kept=[*roles.labels, *roles.contents])
        table, part_notes = rename_part_cells(table)
        plain_tables.append(_join_label_columns(table, roles, options))
        notes += part_notes
    labelled = [k for k, table in enumerate(plain_tables) if find_name(table.cells.columns, roles.labels)]
    if labelled:
        with_labels = [plain_tables[k] for k in labelled]
        settled, label_notes = _settle(with_labels, [parts[k] for k in labelled], roles, options)
        notes += label_notes
        for k, table in zip(labelled, settled, strict=True):
            plain_tables[k] = table
    return plain_tables, list(dict.fromkeys(notes))


def find_name(names: Collection[str], wanted: Sequence[str]) -> str | None:
    """Return the first of the ``wanted`` names that a table has, as it spells it."""
    spellings = {plain_name(name): name for name in names}
    for name in wanted:
        if name in names or plain_name(name) in spellings:
            return name if name in names else spellings[plain_name(name)]
    return None


def _join_label_columns(table: Table, roles: Roles, options: ReadOptions) -> Table:
    """Return a table with one label column, where each annotator or each class's probability has its own. The new
    column is called as --label_column is written, or label."""
    if not roles.labels or find_name(table.cells.columns, roles.labels):
        return table
    if options.label_column is None:
        names = annotation_columns.find_columns(table.cells, annotation_columns.OF_EACH_ANNOTATOR)
    else:
        names = [find_name(table.cells.columns, [name]) or "" for name in options.label_column.split(",")]
    if len(set(names)) < 2 or "" in names:
        return table
    labels = annotation_columns.join_label_columns(table.cells, list(dict.fromkeys(names)))
    if labels is None:
        return table
    table = _set_column(table, options.label_column or "label", labels)
    return _mark_annotations(table, names)


def _settle(
    tables: Sequence[Table], parts: Sequence[str], roles: Roles, options: ReadOptions
) -> tuple[list[Table], list[str]]:
    """Settle the labels of tables that all have a label column."""
    # 1. Collect the labels that nobody has rejected, and the items that rows share.
    flagged = [options.owner_column or "", options.group_column or "", *options.ignore_columns]
    flagged += [name for word in flagged for name in word.split(",")]
    labels = [str(find_name(table.cells.columns, roles.labels)) for table in tables]
    cell_R: list[str] = []
    part_R: list[str] = []
    item_R: list[Hashable] = []
    checked: list[str] = []
    notes: list[str] = []
    marked = []
    for k, (table, part, label) in enumerate(zip(tables, parts, labels, strict=True)):
        cells, verdicts, verdict_notes = annotation_columns.remove_rejected(table.cells, label, flagged)
        content = find_name(table.cells.columns, roles.contents)
        items, of_answers = annotation_columns.find_items(table.cells, content, [label, *verdicts], [label, *flagged])
        row_parts = list_row_parts(table, part).tolist()
        cell_R += cells
        part_R += row_parts
        item_R += [None] * len(cells) if items is None else list(zip(repeat(k), items.tolist(), row_parts))
        checked += _list_checked_labels(table, label, cells)
        notes += [f"{displayable(table.file.name)}: {note}" if len(tables) > 1 else note for note in verdict_notes]
        marked.append(_mark_annotations(table, [*verdicts, *of_answers]))

    # 2. Settle them together, so that a label means the same in all tables.
    ends = np.cumsum([len(table.cells) for table in tables])
    starts = ends - [len(table.cells) for table in tables]

    def name_row(row: int) -> str:
        k = int(np.searchsorted(ends, row, side="right"))
        return f"{displayable(tables[k].file.name)}, line {tables[k].line_R[row - starts[k]]}"

    rows = LabelRows(labels[0], cell_R, part_R, item_R, name_row)
    rules = LabelRules(options.label_kind, bool(roles.contents), options.missing_values, checked)
    label_R, is_first_R, label_notes = settle_labels(rows, rules)

    # 3. Write them back.
    settled = []
    for table, label, start, end in zip(marked, labels, starts, ends, strict=True):
        if label_R[start:end] != write_cells(table.cells[label]).tolist():
            table = _set_column(table, label, label_R[start:end])
        is_kept = is_first_R[start:end]
        settled.append(table if is_kept.all() else table.select(np.flatnonzero(is_kept).tolist()))
    return settled, notes + label_notes


def _list_checked_labels(table: Table, label: str, cells: Sequence[str]) -> list[str]:
    """Return the labels in a column of checked ones. They show whether a mark such as -1 is a class."""
    if {cell.lower().removesuffix(".0") for cell in set(cells)}.isdisjoint(MARKS):
        return []
    names = find_checked_columns(table.cells, label)
    return [cell for name in names[:1] for cell in write_cells(table.cells[name]) if cell]


def _set_column(table: Table, name: str, cells: list[str]) -> Table:
    """Return a table with these labels. Their type is that of the cells, and no longer that of their lists."""
    column = pd.Series(cells, index=table.cells.index, dtype=object)
    types = {other: kind for other, kind in table.types.items() if other != name or kind != "text"}
    return replace(table, cells=table.cells.assign(**{name: column}), types=types)


def _mark_annotations(table: Table, names: Sequence[str]) -> Table:
    return replace(table, types={**table.types, **dict.fromkeys(names, ANNOTATION)}) if names else table
