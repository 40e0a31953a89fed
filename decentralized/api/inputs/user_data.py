"""Data that a program passes as objects: arrays, and DataFrames that are taken as arrays.

They are registered under a name of their own, by which the code of the commands finds them.

Legend: n training samples, m test samples, k and R rows, T steps, F features.
"""

from __future__ import annotations

import warnings
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import torch
from torch import Tensor

from decentralized.api.inputs.containers import gather_data
from decentralized.api.inputs.leases import register_entry
from decentralized.arrays.array_data import GivenData, name_arrays, read_parts
from decentralized.arrays.array_split import Related
from decentralized.arrays.given_inputs import convert_inputs, fill_steps, take_columns
from decentralized.arrays.given_labels import guess_frame_label
from decentralized.arrays.given_parts import (
    FORMS,
    Gathered,
    Part,
    UnfitInputs,
    describe_object,
    list_objects,
    measure_shapes,
)
from decentralized.data.core.arrays import Arrays, ReadOptions
from decentralized.data.core.kinds import describe_samples
from decentralized.data.core.user_arrays import given
from decentralized.extras.tables.columns.cell_counts import counts_rows
from decentralized.extras.tables.columns.description import Column
from decentralized.extras.tables.columns.encoding import encode_given
from decentralized.extras.tables.columns.related_rows import relate_rows
from decentralized.extras.tables.columns.row_digests import read_content
from decentralized.extras.tables.columns.row_sources import tabulate_frame
from decentralized.extras.tables.feature_table import encode_rows, list_unnamed
from decentralized.extras.tables.files.cell_style import recall_style
from decentralized.extras.tables.files.table_files import Table
from decentralized.extras.tables.roles.column_roles import RoleRequest, choose_labels, describe_label_choice
from decentralized.extras.texts.tokens import Tokenizer
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import DATASETS
from decentralized.utils.wording import plain_name

OWNER = "\nowner"  # a name that no other column has


def read_data(data: Any, label_column: str | None = None, options: ReadOptions | None = None) -> GivenData:
    """Make a data set of what a program passes. Raises UsageError where that is not possible."""
    options = options or ReadOptions()
    if isinstance(data, Arrays):
        if options.group_column:
            raise UsageError("group_column= needs samples with such an item: an Arrays object has group_n instead.")
        arrays = given(data)
        n, m = len(arrays.targets_n), len(arrays.test_targets_m)
        samples = GivenData(name_arrays(arrays), arrays, pd.RangeIndex(n), np.arange(n), pd.RangeIndex(m))
    else:
        samples = _read_with_frames(gather_data(data), label_column, options)
    return replace(samples, label_column=str(label_column or ""))


def register_data(data: Any, label_column: str | None = None, options: ReadOptions | None = None) -> GivenData:
    """Make a data set of what a program passes, and register it under its name."""
    samples = read_data(data, label_column, options)
    register_entry(DATASETS, samples.name, lambda path, options: samples.choose_fit(options))
    return samples


def _read_with_frames(gathered: Gathered, label_column: str | None, options: ReadOptions) -> GivenData:
    """Make a data set of parts whose labels may be a column of their DataFrame."""
    notes: tuple[str, ...] = ()
    if label_column is None:
        label_column, notes = _choose_label(gathered.parts[0])
    parts = [_split_part(part, label_column) for part in gathered.parts]
    samples = read_parts(Gathered(parts, [*gathered.notes, *notes]), options, _relate_frame)
    return samples.add_notes(_say_row_numbers(parts[0].inputs))


def _relate_frame(frame: pd.DataFrame, class_k: np.ndarray | None, owner_k: np.ndarray | None) -> Related:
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
    rows = relate_rows(tables, columns, content, row_k, part_k, class_k, group=None, stated_features=())
    return Related(rows.digest_R, rows.notes, rows.group_R)


def _choose_label(part: Part) -> tuple[Any, tuple[str, ...]]:
    """Return the label column of a DataFrame or None, and a note on the choice."""
    if part.labels is not None or not isinstance(part.inputs, pd.DataFrame):
        return None, ()
    columns = {str(name): name for name in part.inputs}
    labels, other_labels = choose_labels(list(columns), RoleRequest("features", ReadOptions()))
    if not labels:
        return None, ()
    return columns[labels[0]], (describe_label_choice(labels, other_labels),)


def _split_part(part: Part, label_column: str | None) -> Part:
    """Return the part with its labels apart from its inputs."""
    if part.labels is not None:
        return part
    if not isinstance(part.inputs, pd.DataFrame):
        raise UsageError(f"the samples, {describe_object(part.inputs)}, have no labels: {FORMS}.")
    inputs, labels = _split_table(part.inputs, label_column)
    return replace(part, inputs=inputs, labels=labels)


def _say_row_numbers(table: Any) -> tuple[str, ...]:
    """Say which columns of a DataFrame count its rows, where each column is a feature."""
    columns = table.items() if isinstance(table, pd.DataFrame) else ()
    found = [str(name) for name, one in columns if counts_rows(one.to_numpy(np.float64, na_value=np.nan))]
    note = f"columns that count the rows are features, which may give the labels away: {', '.join(found)}"
    return (note,) if found else ()


def _split_table(table: pd.DataFrame, label_column: str | None) -> tuple[pd.DataFrame, pd.Series]:
    """Return the columns of features, and that of labels."""
    if label_column is None:
        label_column = guess_frame_label(table.columns)
        if label_column is None:
            names = ", ".join(map(str, table.columns[:12]))
            raise UsageError(f"the label column is not clear: set label_column= to one of {names}.")
    if label_column not in table:
        raise UsageError(
            f"the table has no column {label_column!r}. Choose from: {', '.join(map(str, table.columns[:12]))}."
        )
    return table.drop(columns=label_column), table[label_column]


def store_inputs(values: Any, input_shape: tuple[int, ...], reading: Mapping[str, Any]) -> Tensor:
    """Return new inputs, one or several, as data sets hold them. ``input_shape`` and ``reading``: what the file of a
    model says of its samples. Raises UsageError for other inputs."""
    if reading.get("kind") == "table" and is_table_of(values, reading):
        return encode_frame(values.to_frame().T.infer_objects() if isinstance(values, pd.Series) else values, reading)
    samples, items = describe_samples(input_shape, reading), list_objects(values)
    if len(input_shape) == 2 and input_shape[0] > 1 and items and "form" not in reading:  # sequences may be shorter
        T, F = samples.raw_shape
        if all(shape and shape[1:] == (F,) and shape[0] <= T for shape in measure_shapes(items)):
            values = fill_steps(items, T)
    inputs = convert_inputs(take_columns(values, reading), "the inputs")
    if "form" in reading:
        return samples.store(inputs)
    if inputs.dim() not in {1: (1, 2), 2: (1, 2, 3), 3: (2, 3, 4)}[len(input_shape)] or 0 in inputs.shape[1:]:
        raise UnfitInputs(describe_object(inputs))
    if not len(inputs) and len(input_shape) == 3:
        return torch.empty(0, *input_shape, dtype=torch.uint8)
    if "tokenizer" in reading:
        size = Tokenizer(reading["tokenizer"]).size
        if not bool(((inputs >= 0) & (inputs < size) & (inputs == inputs.long())).all()):
            raise UnfitInputs(f"{describe_object(inputs)} with other numbers than the tokens 0 to {size - 1}")
    return samples.store(encode_given(inputs, reading))


def is_table_of(values: Any, reading: Mapping[str, Any]) -> bool:
    """Return whether inputs are a DataFrame, or one row of it with the columns that a model knows."""
    if isinstance(values, pd.Series):
        return any(plain_name(one["name"]) in map(plain_name, map(str, values.index)) for one in reading["columns"])
    return isinstance(values, pd.DataFrame)


def encode_frame(frame: pd.DataFrame, reading: Mapping[str, Any]) -> Tensor:
    """Return the inputs of new rows for the model of a table. Warn of cells that the model does not know."""
    if frame.columns.dtype.kind in "iu" and (names := list_unnamed(reading, frame.shape[1])):
        frame = frame.set_axis(names, axis=1)
    inputs_RF, notes = encode_rows(tabulate_frame(frame, recall_style(reading)), reading)
    for note in notes:
        warnings.warn(note, stacklevel=5)
    return inputs_RF
