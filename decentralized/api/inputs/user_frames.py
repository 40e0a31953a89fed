"""DataFrames that a program passes: they are tables, and the reader of table files reads them."""

from __future__ import annotations

import dataclasses
import hashlib
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

import numpy as np
import pandas as pd
from pandas.api.types import infer_dtype
from torch import Tensor

from decentralized.api.inputs.user_data import LABELS, GivenData, check_labels_fit
from decentralized.data.columns.cell_counts import FEW
from decentralized.data.columns.row_sources import Source, tabulate_frame
from decentralized.data.core.arrays import ReadOptions
from decentralized.data.labelling.sample_list import OUTCOMES
from decentralized.data.readers.feature_table import TableData, make_samples
from decentralized.data.tables.table_files import one_line, plain_name
from decentralized.utils.config.data_flags import ReaderFlags
from decentralized.utils.config.fields import read_type_hints
from decentralized.utils.errors import UsageError
from decentralized.utils.files import read_bytes
from decentralized.utils.registry import DATASETS


@dataclass(eq=False)
class Frames:
    """One DataFrame with its labels, or one for training and one for testing. ``label``: their column, where no flag
    has to say it."""

    parts: list[pd.DataFrame]
    label: str | None
    _last: tuple[Any, TableData] | None = field(default=None, init=False)

    def has_only_numbers(self, label_column: str | None) -> bool:
        """Return whether all columns but the labels are numbers."""
        label = label_column or self.label
        return all(
            kind.kind in "biuf" for part in self.parts for name, kind in part.dtypes.items() if str(name) != label
        )

    def register(self) -> str:
        """Register them as a data set, and return its name."""
        places = [("row", "")] if len(self.parts) == 1 else [("row", "train"), ("test row", "test")]
        self._sources = [
            Source(tabulate_frame(part), *place, names=part.index)
            for part, place in zip(self.parts, places, strict=True)
        ]
        digest = hashlib.sha256()
        for table in (source.table for source in self._sources):
            digest.update(repr([self.label, *table.types.items()]).encode())
            digest.update(pd.util.hash_pandas_object(table.cells, index=False).to_numpy().astype("<u8").tobytes())
        names = list(self._sources[0].table.cells)
        self._frames = [part.set_axis(names, axis=1).copy() for part in self.parts]  # the program may change its own
        self.name = f"table-{digest.hexdigest()[:6]}"
        DATASETS[self.name] = lambda path, options: self.read(options).arrays
        return self.name

    def read(self, options: ReadOptions) -> TableData:
        """Return the samples; the last ones are kept, since a run asks for them several times."""
        key = dataclasses.replace(options, progress=False), options.columns and read_bytes(options.columns, "--columns")
        if self._last is None or self._last[0] != key:
            self._last = key, self._read(options)
        return self._last[1]

    def _read(self, options: ReadOptions) -> TableData:
        usual = (plain_name(self.label),) if self.label else OUTCOMES
        if options.label_column is None and self.label and not options.columns:
            options = dataclasses.replace(options, label_column=one_line(self.label))
        asked, notes = plain_name(options.label_column or ""), []
        named = (one.dropna().astype(object) for name, one in self._frames[0].items() if plain_name(str(name)) == asked)
        whole = [one for one in named if infer_dtype(one) == "integer" and FEW < one.nunique() <= len(one) / 2]
        if whole and not options.label_kind and not options.columns:
            options = dataclasses.replace(options, label_kind="classes")
            notes.append(f"the whole numbers in {whole[0].name} are classes: label_kind='value' predicts a value")
        data = make_samples(self._sources, options, "the DataFrame", usual)
        reading = dict(data.arrays.reading)
        if data.arrays.task.one_class:
            reading["labels"] = self._spell_classes(data)
        given = self._frames[0].drop(columns=reading["label"], errors="ignore")
        are_numbers = all(one["kind"] == "number" for one in reading["columns"])
        if are_numbers and all(kind.kind in "biuf" for kind in given.dtypes):
            reading["given"] = list(given.columns)
        arrays = dataclasses.replace(data.arrays, reading=reading, notes=(*data.arrays.notes, *notes))
        return dataclasses.replace(data, arrays=arrays)

    def _spell_classes(self, data: TableData) -> str | list[Any]:
        """Return the type of the labels; or the label of each class, where its name and a type do not give it."""
        arrays = data.arrays
        labels = pd.concat([frame[arrays.reading["label"]].astype(object) for frame in self._frames], ignore_index=True)
        labels = labels.iloc[np.concatenate([data.rows_n, data.rows_m])]
        firsts = labels.groupby(np.concatenate([arrays.targets_n, arrays.test_targets_m])).first().tolist()
        firsts = [one.item() if isinstance(one, np.generic) else one for one in firsts]
        if all(isinstance(one, bool) for one in firsts):
            return "bool"
        if all(name.removeprefix("-").isdecimal() for name in arrays.task.names) and str not in map(type, firsts):
            return "int"
        is_plain = len(set(map(type, firsts))) == 1 and isinstance(firsts[0], str | float)
        return firsts if is_plain and firsts != list(arrays.task.names) else "str"

    def describe(self, config: Mapping[str, Any]) -> GivenData:
        """Return them as the run with these flags has read them."""
        flags: dict[str, Any] = {name: tuple(one) if isinstance(one, list) else one for name, one in config.items()}
        data = self.read(ReadOptions(**{name: flags[name] for name in read_type_hints(ReaderFlags) if name in flags}))
        first, last = self.parts[0].index, self.parts[-1].index
        test_index = last[data.rows_m - len(first) * (len(self.parts) - 1)]
        return GivenData(self.name, data.arrays, first, data.rows_n, test_index)


def collect_frames(data: Any, given: list[str] | None = None) -> Frames | None:
    """Return the DataFrames of a program with their labels; None for other data. ``given``: the columns of the
    DataFrame that a model was trained on, which an array of this width has too."""
    if isinstance(data, pd.DataFrame) and has_own_names(data):
        usual = [str(name) for name in data.columns if str(name).lower() in LABELS]
        return Frames([data], usual[0] if len(usual) == 1 else None)
    if not isinstance(data, tuple | list) or len(data) not in (2, 4):
        return None
    first = data[0]
    if given and not isinstance(first, pd.DataFrame) and np.shape(first)[1:] == (len(given),):
        first = pd.DataFrame(np.asarray(first), columns=given)
    if not isinstance(first, pd.DataFrame) or not has_own_names(first):
        return None
    labels = [np.asarray(one.numpy(force=True) if isinstance(one, Tensor) else one) for one in data[1::2]]
    if labels[0].ndim != 1 and labels[0].shape[1:] != (1,):  # several values or findings
        return None
    name = str(data[1].columns[0] if isinstance(data[1], pd.DataFrame) else getattr(data[1], "name", None) or "value")
    while plain_name(name) in {plain_name(str(column)) for column in first.columns}:
        name += "*"
    parts = []
    for inputs, named, values in zip((first, *data[2:3]), data[1::2], labels, strict=True):
        check_labels_fit(inputs, named)
        if not isinstance(inputs, pd.DataFrame):
            if np.shape(inputs)[1:] != first.shape[1:]:
                return None
            inputs = pd.DataFrame(np.asarray(inputs), columns=first.columns)
        elif missing := [str(column) for column in first.columns if column not in inputs]:
            raise UsageError(f"X lacks columns that the training samples have: {', '.join(missing[:5])}.")
        column = named.array if isinstance(named, pd.Series) else values.ravel()
        parts.append(inputs[first.columns].set_axis(list(map(str, first.columns)), axis=1).assign(**{name: column}))
    return Frames(parts, name)


def has_own_names(frame: pd.DataFrame) -> bool:
    """Return whether the names of all columns differ; else the DataFrame can only be an array."""
    return len({one_line(str(name)) for name in frame.columns}) == frame.shape[1]
