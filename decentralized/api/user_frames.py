"""DataFrames that a program passes: they are tables, and the reader of table files reads them."""

from __future__ import annotations

import dataclasses
import hashlib
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

import numpy as np
import pandas as pd
from torch import Tensor

from decentralized.api.user_data import LABELS, GivenData, check_labels_fit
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

TYPES = {"boolean": "bool", "integer": "int", "floating": "int", "mixed-integer-float": "int"}  # of labels, by pandas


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
        self._first = self.parts[0].set_axis(list(self._sources[0].table.cells), axis=1).copy()  # the program may go on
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
        whole = [one for name, one in self._first.items() if plain_name(str(name)) == asked and one.dtype.kind in "iu"]
        if whole and not options.label_kind and not options.columns and FEW < whole[0].nunique() <= len(whole[0]) / 2:
            options = dataclasses.replace(options, label_kind="classes")
            notes.append(f"the whole numbers in {whole[0].name} are classes: label_kind='value' predicts a value")
        data = make_samples(self._sources, options, "the DataFrame", usual)
        arrays, reading = data.arrays, dict(data.arrays.reading)
        if arrays.task.one_class:
            found = TYPES.get(pd.api.types.infer_dtype(self._first[reading["label"]].dropna().astype(object)), "str")
            is_whole = all(name.removeprefix("-").isdecimal() for name in arrays.task.names)
            reading["labels"] = "str" if found == "int" and not is_whole else found
        given = self._first.drop(columns=reading["label"], errors="ignore")
        if all(kind.kind in "biuf" for kind in given.dtypes) and all(
            one["kind"] == "number" for one in reading["columns"]
        ):
            reading["given"] = list(given.columns)
        return dataclasses.replace(
            data, arrays=dataclasses.replace(arrays, reading=reading, notes=(*arrays.notes, *notes))
        )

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
    if isinstance(data, pd.DataFrame):
        usual = [str(name) for name in data.columns if str(name).lower() in LABELS]
        return Frames([data], usual[0] if len(usual) == 1 else None)
    if not isinstance(data, tuple | list) or len(data) not in (2, 4):
        return None
    first = data[0]
    if given and not isinstance(first, pd.DataFrame) and np.shape(first)[1:] == (len(given),):
        first = pd.DataFrame(np.asarray(first), columns=given)
    if not isinstance(first, pd.DataFrame) or not first.columns.is_unique:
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
        parts.append(inputs[first.columns].assign(**{name: column}))
    return Frames(parts, name)
