"""Register samples of a program for one of the readers of files, and find again which samples a run has."""

from __future__ import annotations

import dataclasses
import hashlib
from abc import ABC, abstractmethod
from collections.abc import Iterable, Sequence
from typing import Any, ClassVar

import numpy as np
import pandas as pd
from pandas.api.types import infer_dtype

from decentralized.api.inputs.leases import register_entry
from decentralized.arrays.array_data import GivenData, order_owners
from decentralized.arrays.given_parts import Gathered
from decentralized.data.core.arrays import ReadOptions
from decentralized.extras.tables.columns.cell_counts import FEW
from decentralized.extras.tables.feature_table import TableData
from decentralized.extras.tables.files.nested_cells import write_cell
from decentralized.extras.tables.files.notation import spell_value
from decentralized.extras.tables.files.table_files import Table
from decentralized.utils.files import read_bytes
from decentralized.utils.registry import DATASETS
from decentralized.utils.wording import plain_name


class HeldData(ABC):
    """Hold samples for the ``reader`` of their kind. ``flags``: the keywords that follow from them."""

    reader: ClassVar[str]

    def __init__(self, gathered: Gathered):
        self.gathered = gathered
        self.flags: dict[str, Any] = {}
        self.name = ""
        self._last: tuple[Any, TableData] | None = None

    @abstractmethod
    def list_content(self) -> Iterable[bytes]:
        """Return all that tells these data from others."""

    @abstractmethod
    def make_samples(self, options: ReadOptions) -> TableData:
        """Return the samples, and which of the given ones they are."""

    def register(self) -> str:
        """Register them as a data set, and return its name."""
        digest = hashlib.sha256()
        for content in self.list_content():
            digest.update(content)
        digest.update("\n".join(self.gathered.owner_order).encode())
        self.name = f"{self.reader}-{digest.hexdigest()[:6]}"
        register_entry(DATASETS, self.name, lambda path, options: self.read(options).arrays)
        return self.name

    def read(self, options: ReadOptions) -> TableData:
        """Return the samples; the last ones are kept, since a run asks for them several times."""
        key = dataclasses.replace(options, progress=False), options.columns and read_bytes(options.columns, "--columns")
        if self._last is None or self._last[0] != key:
            data = self.make_samples(options)
            arrays = dataclasses.replace(data.arrays, notes=(*self.gathered.notes, *data.arrays.notes))
            self._last = key, dataclasses.replace(data, arrays=order_owners(arrays, self.gathered.owner_order))
        return self._last[1]

    def describe(self, options: ReadOptions) -> GivenData:
        """Return them as their run has read them, or would with these options."""
        data, parts = self._last[1] if self._last else self.read(options), self.gathered.parts
        first, last = parts[0].names, parts[-1].names
        if parts[-1].drawn_from and len(parts) > 1:  # samples of both parts may be on either side
            names = first.append(last)
            test_index = names[data.rows_m]
        else:
            names = first
            test_index = last[data.rows_m - len(first) * (len(parts) - 1)]
        given = GivenData(self.name, data.arrays, names, data.rows_n, test_index, parts[0].input_field)
        return dataclasses.replace(given, class_numbers=self.gathered.class_numbers)


def list_cells(tables: Iterable[Table], label: str | None = None) -> Iterable[bytes]:
    """Return the content of tables, for their digest."""
    for table in tables:
        yield repr([label, *table.types.items()] if table.types else [label, *table.cells]).encode()
        yield pd.util.hash_pandas_object(table.cells, index=False).to_numpy().astype("<u8").tobytes()


def keep_whole_classes(frame: pd.DataFrame, label: str | None, options: ReadOptions) -> tuple[ReadOptions, list[str]]:
    """Return the options under which labels of a type of whole numbers are classes, and a note where files differ."""
    asked = plain_name(label or "")
    named = (one.dropna().astype(object) for name, one in frame.items() if plain_name(str(name)) == asked)
    whole = [one for one in named if infer_dtype(one) == "integer" and FEW < one.nunique() <= len(one) / 2]
    if not whole or options.label_kind or options.columns:
        return options, []
    note = f"the whole numbers in {whole[0].name} are classes: label_kind='value' makes them regression targets"
    return dataclasses.replace(options, label_kind="classes"), [note]


def spell_classes(data: TableData, labels: Sequence[Any] | pd.Series) -> str | list[Any]:
    """Return the type of the labels; or the label of each class, where its name and a type do not give it."""
    arrays = data.arrays
    used = pd.Series(list(labels), dtype=object).iloc[np.concatenate([data.rows_n, data.rows_m])]
    spelled = {}  # a row may have another label than its class: annotators vote, and lists are unpacked
    for label, c in zip(used, np.concatenate([arrays.targets_n, arrays.test_targets_m]).tolist(), strict=True):
        if c not in spelled and spell_value(write_cell(label)) == spell_value(arrays.task.names[c]):
            spelled[c] = label
    firsts = [spelled.get(c, name) for c, name in enumerate(arrays.task.names)]
    firsts = [one.item() if isinstance(one, np.generic) else one for one in firsts]
    if all(isinstance(one, bool) for one in firsts):
        return "bool"
    if all(name.removeprefix("-").isdecimal() for name in arrays.task.names) and str not in map(type, firsts):
        return "int"
    is_plain = len(set(map(type, firsts))) == 1 and isinstance(firsts[0], str | float)
    return firsts if is_plain and firsts != list(arrays.task.names) else "str"
