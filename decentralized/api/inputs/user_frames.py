"""DataFrames that a program passes: they are tables, and the reader of table files reads them."""

from __future__ import annotations

import dataclasses
from collections.abc import Iterable
from typing import Any

import numpy as np
import pandas as pd

from decentralized.api.inputs.containers import gather_data
from decentralized.api.inputs.held_data import HeldData, keep_whole_classes, list_cells, spell_classes
from decentralized.arrays.given_labels import guess_frame_label
from decentralized.arrays.given_parts import Gathered, Part, convert_array, fill_owners
from decentralized.data.core.arrays import ReadOptions
from decentralized.extras.tables.columns.column_file import request_features
from decentralized.extras.tables.columns.row_sources import Source, tabulate_frame
from decentralized.extras.tables.feature_table import TableData, make_samples
from decentralized.extras.tables.files.table_files import Table
from decentralized.extras.tables.roles.column_roles import LABEL_NAMES, decide_roles
from decentralized.utils.errors import UsageError
from decentralized.utils.wording import one_line, plain_name


class Frames(HeldData):
    """Hold one DataFrame with its labels, or one for training and one for testing. ``label``: their column, if the
    program has passed them apart."""

    reader = "table"

    def __init__(self, gathered: Gathered, parts: list[pd.DataFrame], label: str | None):
        super().__init__(gathered)
        self.parts = parts
        self._given_label = label
        self.label = label or guess_frame_label(parts[0].columns)  # stored runs know their data by it

    def has_only_numbers(self, label_column: str | None) -> bool:
        """Return whether all columns but the labels are numbers."""
        label = label_column or self.label
        return all(
            kind.kind in "biuf" for part in self.parts for name, kind in part.dtypes.items() if str(name) != label
        )

    def list_content(self) -> Iterable[bytes]:
        """Take a copy of the cells, since the program may change its own, and return them."""
        frames, owner = add_owner_column(self.gathered, self.parts)
        self.flags = {"owner_column": owner} if owner else {}
        self._sources = list_sources(self.gathered, frames)
        names = list(self._sources[0].table.cells)[: self.parts[0].shape[1]]
        self._frames = [part.set_axis(names, axis=1).copy() for part in self.parts]
        return list_cells((source.table for source in self._sources), self.label)

    def make_samples(self, options: ReadOptions) -> TableData:
        """Return the samples, with what the types of the columns add to those of a file."""
        label = self._given_label
        usual = (plain_name(label),) if label else ()
        if options.label_column is None and label and not options.columns:
            options = dataclasses.replace(options, label_column=one_line(label))
        label = options.label_column
        if label is None:
            chosen = decide_roles([self._sources[0].table], request_features(options, usual)).label
            label = chosen if plain_name(chosen or "") in LABEL_NAMES else None  # a result may well be a count
        options, notes = keep_whole_classes(self._frames[0], label, options)
        data = make_samples(self._sources, options, "the DataFrame", usual)
        if self.gathered.parts[0].file is not None:
            return data
        reading = dict(data.arrays.reading)
        if data.arrays.task.one_class and reading["label"] in self._frames[0]:
            labels = pd.concat([frame[reading["label"]].astype(object) for frame in self._frames])
            reading["labels"] = spell_classes(data, labels)
        given = self._frames[0].drop(columns=reading["label"], errors="ignore")
        are_numbers = all(one["kind"] == "number" for one in reading["columns"])
        if are_numbers and all(kind.kind in "biuf" for kind in given.dtypes):
            reading["given"] = list(given.columns)
        arrays = dataclasses.replace(data.arrays, reading=reading, notes=(*data.arrays.notes, *notes))
        return dataclasses.replace(data, arrays=arrays)


def list_sources(gathered: Gathered, frames: list[pd.DataFrame]) -> list[Source]:
    """Return the tables of the parts, with one of its own for the validation rows."""
    places = [("row", "")] if len(frames) == 1 else [("row", "train"), ("test row", "test")]
    sources = []
    for part, frame, (place, split) in zip(gathered.parts, frames, places, strict=True):
        end = len(frame) - part.val_count
        for rows, name in ((slice(end), split), (slice(end, None), "val"))[: 1 + bool(part.val_count)]:
            sources.append(Source(tabulate_part(part, frame.iloc[rows]), place, name, part.names[rows]))
    return sources


def tabulate_part(part: Part, frame: pd.DataFrame) -> Table:
    """Return a DataFrame as a table; cells that come from a file keep what that says of them."""
    table = tabulate_frame(frame)
    return (
        table if part.file is None else dataclasses.replace(table, types=part.file.types, separator=part.file.separator)
    )


def add_owner_column(gathered: Gathered, frames: list[pd.DataFrame]) -> tuple[list[pd.DataFrame], str | None]:
    """Return the tables with a column of the owners that the program has named, and its name."""
    if not gathered.has_owners:
        return frames, None
    name = find_free_name("owner", frames[0])
    pairs = zip(gathered.parts, frames, strict=True)
    return [frame.rename(columns=str).assign(**{name: fill_owners(part)}) for part, frame in pairs], name


def find_free_name(name: str, frame: pd.DataFrame) -> str:
    """Return a name that no column has."""
    while plain_name(name) in {plain_name(str(column)) for column in frame.columns}:
        name += "*"
    return name


def collect_frames(data: Any, given: list[str] | None = None) -> Frames | None:
    """Return the DataFrames of a program with their labels; None for other data. ``given``: the columns of the
    DataFrame that a model was trained on, which an array of this width has too."""
    gathered = gather_data(data)
    first, labels = gathered.parts[0].inputs, gathered.parts[0].labels
    if given and labels is not None and not isinstance(first, pd.DataFrame):
        first = convert_array(first, "X")
        first = pd.DataFrame(first, columns=given) if first.shape[1:] == (len(given),) else None
    if not isinstance(first, pd.DataFrame) or not has_own_names(first):
        return None
    if labels is not None and convert_array(labels).shape[1:] not in ((), (1,)):  # several values or findings
        is_numeric = all(kind.kind in "biuf" for kind in first.dtypes)
        if is_numeric or not np.isin(convert_array(labels), (0, 1)).all():
            return None
    found = join_labels(gathered, first)
    return None if found is None else Frames(gathered, *found)


def join_labels(gathered: Gathered, first: pd.DataFrame) -> tuple[list[pd.DataFrame], str | None] | None:
    """Return each part as one table of inputs and labels, and the value of ``label_column`` for these tables.

    All get the columns of ``first``, the inputs of the first part. Return None where an array has another width."""
    first_labels = gathered.parts[0].labels
    label_names = _name_label_columns(first_labels, first)
    frames = []
    for k, part in enumerate(gathered.parts):
        inputs = _frame_inputs(first if k == 0 else part.inputs, first)
        if inputs is None:
            return None
        if (part.labels is None) != (first_labels is None):
            raise UsageError("the training and the test data differ in their form: pass both in the same form.")
        frame = inputs[first.columns].set_axis(list(map(str, first.columns)), axis=1)
        frames.append(_add_label_columns(frame, part.labels, label_names))
    return frames, ",".join(label_names) or None


def _name_label_columns(labels: Any, frame: pd.DataFrame) -> list[str]:
    """Return a name for each column of the labels that no column of the ``frame`` has."""
    if labels is None:
        return []
    column_count = int(np.prod(convert_array(labels).shape[1:]))
    default_names = [getattr(labels, "name", None) or "value"] if column_count == 1 else range(column_count)
    return [find_free_name(str(name), frame) for name in getattr(labels, "columns", default_names)]


def _frame_inputs(inputs: Any, first: pd.DataFrame) -> pd.DataFrame | None:
    """Return inputs as a DataFrame that has all columns of ``first``; None for an array of another width."""
    if not isinstance(inputs, pd.DataFrame):
        array = convert_array(inputs, "X_test")
        return pd.DataFrame(array, columns=first.columns) if array.shape[1:] == first.shape[1:] else None
    if missing := [str(column) for column in first.columns if column not in inputs]:
        raise UsageError(f"X lacks columns that the training samples have: {', '.join(missing[:5])}.")
    return inputs


def _add_label_columns(frame: pd.DataFrame, labels: Any, names: list[str]) -> pd.DataFrame:
    """Return a DataFrame with the labels, if there are any, as columns of these names."""
    if labels is None:
        return frame
    if isinstance(labels, pd.Series) and len(names) == 1:
        return frame.assign(**{names[0]: labels.array})
    columns = convert_array(labels).reshape(len(frame), -1).T
    if len(columns) != len(names):
        raise UsageError(f"y has {len(names)} columns, but y_test has {len(columns)}: pass equal shapes.")
    return frame.assign(**dict(zip(names, columns, strict=True)))


def has_own_names(frame: pd.DataFrame) -> bool:
    """Return whether the names of all columns differ; else the DataFrame can only be an array."""
    return len({one_line(str(name)) for name in frame.columns}) == frame.shape[1]
