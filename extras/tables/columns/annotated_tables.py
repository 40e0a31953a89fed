"""Give tables from annotation tools and data hubs plain columns, with one row and one label for each sample.

The readers of features, texts and images all begin here. Other tables come back unchanged.

Legend: R rows of all tables.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

import numpy as np
import pandas as pd

from decentralized.data.core.arrays import ReadOptions
from decentralized.data.core.file_search import listed
from decentralized.data.labelling.cheap_labels import are_soft_labels
from decentralized.extras.annotations import annotation_columns
from decentralized.extras.annotations.exports.tools import read_exports
from decentralized.extras.annotations.label_copies import find_checked_columns
from decentralized.extras.annotations.voting import LabelRows, LabelRules, has_plain_labels, settle_labels
from decentralized.extras.tables.columns.description import FEATURES
from decentralized.extras.tables.columns.guesses import names_classes
from decentralized.extras.tables.files.cell_values import numbers
from decentralized.extras.tables.files.nested_columns import ANNOTATION, unpack_cells
from decentralized.extras.tables.files.notation import write_cells
from decentralized.extras.tables.files.table_files import Table
from decentralized.extras.tables.roles.column_roles import RoleRequest, check_export, decide_roles, find_name
from decentralized.extras.tables.roles.label_columns import join_label_columns
from decentralized.extras.tables.roles.table_parts import list_row_parts, rename_part_cells


def list_ignored(options: ReadOptions) -> list[str]:
    """Return the columns that --ignore_columns may mean. A word is one name, or several with commas."""
    return [name for word in options.ignore_columns for name in (word, *word.split(","))]


def read_annotations(
    tables: Sequence[Table], parts: Sequence[str], request: RoleRequest
) -> tuple[list[Table], list[str]]:
    """Return the tables with plain cells and settled labels, and notes. ``parts``: of the tables, or ''. The rows of
    several annotators become one, which keeps the line of the first."""
    options = request.options
    tables, notes = read_exports(tables, options)
    plain_tables = []
    for table in tables:
        table = _unpack_inputs(table, request)
        table, part_notes = rename_part_cells(table)
        table, join_notes = _join_label_columns(table, request)
        proposals = annotation_columns.find_columns(table.cells, annotation_columns.PROPOSAL, but=request.label_names)
        plain_tables.append(_mark_annotations(table, proposals))
        notes += part_notes + join_notes
    own_labels = [] if options.language else list_own_labels(plain_tables, request)
    labelled = {k: names[0] for k, names in enumerate(own_labels) if len(names) == 1}
    if own_labels and not any(own_labels) and not request.named_labels:
        check_export(plain_tables[0], decide_roles(plain_tables, request))
    if labelled:
        with_labels = [plain_tables[k] for k in labelled]
        their_parts = [parts[k] for k in labelled]
        labels = list(labelled.values())
        settled, label_notes = _settle(with_labels, their_parts, labels, request)
        notes += label_notes + _say_soft_labels(settled, their_parts, labels)
        for k, table in zip(labelled, settled, strict=True):
            plain_tables[k] = table
    plain_tables, dropped_notes = _drop_bookkeeping(plain_tables, request)
    return plain_tables, list(dict.fromkeys(notes + dropped_notes))


def _drop_bookkeeping(tables: list[Table], request: RoleRequest) -> tuple[list[Table], list[str]]:
    """Return the tables without what their tools have added, and a note. The label's rivals stay, but as no inputs."""
    kept_tables, dropped = [], []
    for table in tables:
        if table.export:
            roles = decide_roles([table], request)
            rivals = (*roles.other_labels, *table.export.questions)
            names = [name for name in roles.bookkeeping if name not in rivals]
            table = _mark_annotations(replace(table, cells=table.cells.drop(columns=names)), roles.bookkeeping)
            dropped += names
        kept_tables.append(table)
    note = f"the tool's own columns are left out: {listed(list(dict.fromkeys(dropped)), most=6)}"
    return kept_tables, [note] if dropped else []


def list_own_labels(tables: Sequence[Table], request: RoleRequest) -> list[tuple[str, ...]]:
    """Return the label columns of each table. A column that stands beside the label in one table is no label in any."""
    all_roles = [decide_roles([table], request) for table in tables]
    rivals = {name for roles in all_roles if roles.labels for name in roles.other_labels}
    return [() if roles.label in rivals else roles.labels for roles in all_roles]


def _unpack_inputs(table: Table, request: RoleRequest) -> Table:
    """Return a table in which only labels, contents and ignored columns may still be nested."""
    options = request.options
    kept = [*request.content_names, *list_ignored(options)]
    label_names = [options.label_column] if options.label_column else request.label_names
    kept.append(options.checked_column or "")
    if table.export:
        kept += [*table.export.questions, *table.export.bookkeeping]
    table = unpack_cells(table, [*kept, *label_names])  # the label may be a key of an object
    roles = decide_roles([table], request)
    return unpack_cells(table, [*kept, *roles.labels]) if roles.other_labels else table


def _join_label_columns(table: Table, request: RoleRequest) -> tuple[Table, list[str]]:
    """Return a table with one label column, where each annotator or each class's probability has its own, and a note.
    The new column is called as --label_column is written, or label."""
    columns = list(table.cells)
    options = request.options
    roles = decide_roles([table], request)
    if options.language or roles.label or (roles.labels and options.label_column is None):
        return table, []
    if options.label_column is None:
        names = annotation_columns.find_columns(table.cells, annotation_columns.OF_EACH_ANNOTATOR)
    else:
        names = list(dict.fromkeys(find_name(columns, [name]) or "" for name in options.label_column.split(",")))
    labels = None if len(names) < 2 or "" in names else join_label_columns(table.cells, names)
    if labels is None:
        return table, []
    table = _mark_annotations(table.with_columns({options.label_column or "label": labels}), names)
    return table, [f"the columns {listed(names, most=5)} give one label; --label_column chooses another"]


def _settle(
    tables: Sequence[Table], parts: Sequence[str], labels: Sequence[str], request: RoleRequest
) -> tuple[list[Table], list[str]]:
    """Settle the labels of tables that all have a label column. A label means the same in all of them."""
    options = request.options
    has_annotations = any(annotation_columns.has_annotation_columns(table.cells) for table in tables)
    are_plain = all(has_plain_labels(table.cells[name]) for table, name in zip(tables, labels, strict=True))
    export = next((table.export for table in tables if table.export), None)
    if are_plain and not has_annotations and not export:
        return list(tables), []
    label = labels[0]
    cells = _join_tables(tables, labels)
    part_R = [part for table, own in zip(tables, parts, strict=True) for part in list_row_parts(table, own)]
    place_R = [(table.file.name, line) for table in tables for line in table.line_R.tolist()]

    # 1. Remove the rejected labels, and find the rows of each item.
    roles = decide_roles(tables, request)
    inputs = [name for kind in FEATURES for name in request.list_stated(kind)]
    stated = [label, *roles.ignored, *inputs, roles.owner or "", roles.group or ""]
    cell_R, verdicts, notes = annotation_columns.remove_rejected(cells, label, but=stated)
    no_inputs = [label, *verdicts, *roles.ignored, *roles.checked, *find_checked_columns(cells, label)]
    content = roles.content if request.content_names else None
    if export is None:
        items, of_answers, item_notes = annotation_columns.find_items(cells, content, no_inputs, but=stated)
    else:
        unused = {*no_inputs, *roles.bookkeeping} - {export.item}
        keys = [content] if content else [name for name in cells if name not in unused and cells[name].ne("").all()]
        items, of_answers, item_notes = annotation_columns.find_exported_items(cells, export, keys, but=stated)
    item_R = [None] * len(cells) if items is None else list(zip(items.tolist(), part_R, strict=True))

    # 2. Let the answers vote.
    rows = LabelRows(label, cell_R, part_R, item_R, lambda row: "{}, line {}".format(*place_R[row]))
    label_kind = "classes" if request.kind == "pixels" else options.label_kind
    may_be_values = not request.content_names and not names_classes(label)
    rules = LabelRules(label_kind, may_be_values, options.missing_values, options.checked_classes)
    label_R, first_R, label_notes = settle_labels(rows, rules)

    # 3. Keep the first row of each item, with its label and with cells that only its other rows have filled.
    filled = {} if items is None else _fill_first_rows(cells.drop(columns=label), first_R)
    marked = [_mark_annotations(table, [*verdicts, *of_answers]) for table in tables]
    return _write_back(marked, labels, label_R, filled, first_R), notes + item_notes + label_notes


def _write_back(
    tables: Sequence[Table], labels: Sequence[str], label_R: list[str], filled: dict[str, list[str]],
    first_R: np.ndarray,
) -> list[Table]:  # fmt: skip
    """Return each table with its share of the settled labels and the ``filled`` columns, and only with first rows."""
    settled = []
    start = 0
    for table, label in zip(tables, labels, strict=True):
        end = start + len(table.cells)
        for name, cells_R in (filled | {label: label_R}).items():
            if name in table.cells and cells_R[start:end] != write_cells(table.cells[name]).tolist():
                table = table.with_columns({name: cells_R[start:end]})
        kept_rows = np.flatnonzero(first_R[start:end] == np.arange(start, end)).tolist()
        settled.append(table if len(kept_rows) == len(table.cells) else table.select(kept_rows))
        start = end
    return settled


def _say_soft_labels(tables: Sequence[Table], parts: Sequence[str], labels: Sequence[str]) -> list[str]:
    """Say that training labels between 0 and 1 look like probabilities, if all held-out labels are 0 or 1."""
    is_train_R = np.concatenate([list_row_parts(*pair) == "train" for pair in zip(tables, parts, strict=True)])
    if is_train_R.all():
        return []
    columns = [table.cells[label] for table, label in zip(tables, labels, strict=True)]
    values_R = numbers(pd.concat(map(write_cells, columns), ignore_index=True))
    is_known_R = ~np.isnan(values_R)
    if not are_soft_labels(values_R[is_train_R & is_known_R], values_R[~is_train_R & is_known_R]):
        return []
    return [f"{columns[0].name} looks like a probability in the training rows: to train a classifier, round it"]


def _join_tables(tables: Sequence[Table], labels: Sequence[str]) -> pd.DataFrame:
    """Return the cells of all tables as texts, with one name for their ``labels``. Vectors stay nested."""
    frames = []
    for table, label in zip(tables, labels, strict=True):
        columns = {labels[0] if name == label else name: write_cells(column) for name, column in table.cells.items()}
        frames.append(pd.DataFrame(columns, dtype=object))
    return pd.concat(frames, ignore_index=True).fillna("")


def _fill_first_rows(cells: pd.DataFrame, first_R: np.ndarray) -> dict[str, list[str]]:
    """Return the columns with empty cells, in which each row has the first filled cell of its item."""
    with_gaps = cells.loc[:, (cells == "").any()]
    first_cells = with_gaps.mask(with_gaps == "").groupby(first_R).transform("first").fillna("")
    return {name: column.tolist() for name, column in first_cells.items()}


def _mark_annotations(table: Table, names: Sequence[str]) -> Table:
    return replace(table, types={**table.types, **dict.fromkeys(names, ANNOTATION)}) if names else table
