"""Texts that a program passes, in lists or in a column of a DataFrame: the reader of tables of texts reads them."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd

from decentralized.api.inputs.held_data import HeldData, keep_whole_classes, list_cells, spell_classes
from decentralized.api.inputs.user_frames import add_owner_column, join_labels, tabulate_part
from decentralized.arrays.given_parts import Gathered, are_words, describe_object, list_objects
from decentralized.data.core.arrays import NOBODY, ReadOptions
from decentralized.data.core.file_search import listed
from decentralized.data.labelling.sample_list import PART_COLUMNS, Sample
from decentralized.extras.annotations.exports.tools import read_exports
from decentralized.extras.tables.columns.row_sources import tabulate_frame
from decentralized.extras.tables.feature_table import TableData
from decentralized.extras.tables.files.nested_cells import hold_cells
from decentralized.extras.tables.files.separated_text import SAMPLE
from decentralized.extras.tables.roles.column_roles import (
    LABEL_NAMES,
    OWNER_COLUMNS,
    TEXT_COLUMNS,
    TOPIC_NAMES,
    ColumnRoles,
    RoleRequest,
    decide_roles,
)
from decentralized.extras.texts.text_dataset import make_samples
from decentralized.extras.texts.text_files import Text, is_in_words, read_rows
from decentralized.utils.errors import UsageError
from decentralized.utils.process.notes import Note, get_fact, get_kind
from decentralized.utils.wording import plain_name

PIECE = re.compile(r", part \d+ of \d+$")  # of a text that a language model reads in pieces


class Texts(HeldData):
    """Hold texts, with their labels and owners where they have some."""

    reader = "text"

    def __init__(self, gathered: Gathered):
        parts = [replace(part, inputs=frame_texts(part.inputs)) for part in gathered.parts]
        super().__init__(gathered := replace(gathered, parts=parts))
        found = join_labels(gathered, parts[0].inputs)
        assert found is not None  # all parts are DataFrames
        self._frames, owner = add_owner_column(gathered, [frame.copy() for frame in found[0]])
        self._label, self.flags = found[1], {"owner_column": owner} if owner else {}
        self._text = find_text_column(parts[0].inputs)
        self._tables = []
        splits = gathered.list_splits()
        for k, (part, frame) in enumerate(zip(parts, self._frames, strict=True)):
            table, start = tabulate_part(part, frame), k * len(parts[0].names)
            cells = pd.DataFrame({name: hold_cells(column) for name, column in table.cells.items()}, dtype=object)
            table = replace(table, file=Path("the data"), cells=cells, line_R=table.line_R + start)
            for split in dict.fromkeys(own := splits[start : start + len(frame)]):
                self._tables.append((table.select([row for row, one in enumerate(own) if one == split]), split))

    def list_content(self) -> Iterable[bytes]:
        """Return the cells."""
        return list_cells((table for table, _ in self._tables), self._label)

    def make_samples(self, options: ReadOptions) -> TableData:
        """Return a sample for each text, or for each piece of it."""
        frame = self._frames[0]
        names = self.gathered.name_samples()
        options = replace(options, label_column=self._label or options.label_column)
        tables, _ = read_exports([self._tables[0][0]], options)
        roles = decide_roles(tables, RoleRequest("texts", options))
        labels = [name for name in roles.labels if name in frame]
        text = options.text_column or find_text_column(frame, *labels, options.owner_column, options.group_column)
        options = replace(options, text_column=text or self._text)
        has_only_texts = frame.shape[1] == (2 if self.gathered.has_owners else 1)
        if not labels and not options.language and has_only_texts:
            raise UsageError("the texts have no labels: pass (texts, labels), or model='gpt' for a language model.")
        options, class_notes = keep_whole_classes(frame, roles.label, options)

        found = read_rows(Path("the data"), self._tables, options, names)
        if self.gathered.has_owners:
            found.samples = fill_missing_owners(found.samples)
        # Advice on folders does not suit objects.
        reader_notes = [Note(get_fact(note), get_kind(note)) for note in found.notes]
        found.notes = [*reader_notes, *class_notes, *describe_unused_columns(frame, roles, options)]
        arrays = make_samples(found, options, "the data")
        data = TableData(arrays, find_rows(arrays.sources, names), find_rows(arrays.test_sources, names))
        if not arrays.task.one_class or len(labels) != 1 or self.gathered.parts[0].file is not None:
            return data
        spelled = spell_classes(data, pd.concat([one[labels[0]].astype(object) for one in self._frames]))
        return replace(data, arrays=replace(arrays, reading={**arrays.reading, "labels": spelled}))


def fill_missing_owners(samples: list[Sample]) -> list[Sample]:
    """Give the texts without an owner a common one, if any other text has an owner."""
    if not any(isinstance(sample, Text) and sample.owner for sample in samples):
        return samples
    return [replace(one, owner=one.owner or NOBODY) if isinstance(one, Text) else one for one in samples]


def describe_unused_columns(frame: pd.DataFrame, roles: ColumnRoles, options: ReadOptions) -> list[str]:
    """Return a note on the columns that are neither texts, labels, owners nor parts. Unlabelled texts get none."""
    used = {plain_name(name) for name in (options.text_column, roles.owner, roles.group, *roles.labels) if name}
    used |= set(map(plain_name, (*PART_COLUMNS, *roles.bookkeeping, *roles.ignored)))
    unused = [name for name in frame if plain_name(name) not in used] if roles.labels else []
    if not unused:
        return []
    return [f"columns beside the texts are left out: {listed(unused, 5)}; dataset_name='table' reads them"]


def find_rows(sources: Sequence[str], names: Sequence[str]) -> np.ndarray:
    """Return the position in ``names`` of each source. A piece of a long text gets the position of that text."""
    positions = {name: k for k, name in enumerate(names)}
    return np.array([positions[source if source in positions else PIECE.sub("", source)] for source in sources])


def frame_texts(values: Any) -> pd.DataFrame:
    """Return texts as a table. Raises UsageError for other objects."""
    if isinstance(values, pd.DataFrame):
        tabulate_frame(values[:0])  # refuses a name that two columns have
        return values
    if not are_words(items := list_objects(values)):
        raise UsageError(f"X is {describe_object(values)}, but texts are expected: pass a list of strings.")
    return pd.DataFrame({"text": pd.Series(items, dtype=object)})


def find_text_column(frame: pd.DataFrame, *others: Any) -> str | None:
    """Return the column of texts: one that is called so and has sentences, or the only one beside labels, owners and
    ``others`` where it has either; None where the DataFrame is a table of features."""
    taken = {*LABEL_NAMES, *TOPIC_NAMES, *OWNER_COLUMNS, *PART_COLUMNS}
    taken |= {plain_name(str(one)) for one in others if one}
    columns = {str(name): column for name, column in frame.items() if plain_name(str(name)) not in taken}
    found = {}
    for name, column in columns.items():
        upper = column.iloc[:SAMPLE]
        if not isinstance(column.dtype, pd.CategoricalDtype) and are_words(list_objects(upper)):
            is_named, has_sentences = plain_name(name) in TEXT_COLUMNS, is_in_words(upper.dropna().astype(str))
            is_alone = len(columns) == 1 and (is_named or has_sentences and 2 * upper.nunique() > len(upper))
            if is_named and has_sentences or is_alone:
                found[plain_name(name)] = name
    return next((found[name] for name in (*TEXT_COLUMNS, *found) if name in found), None)


def has_texts(gathered: Gathered, flags: Mapping[str, Any]) -> bool:
    """Return whether the inputs are texts."""
    return are_texts(gathered.parts[0].inputs, flags)


def are_texts(inputs: Any, flags: Mapping[str, Any]) -> bool:
    """Return whether a list or a DataFrame is read as texts."""
    if not isinstance(inputs, pd.DataFrame):
        return are_words(list_objects(inputs))
    if flags.get("text_column"):
        return not all(kind.kind in "biuf" for kind in inputs.dtypes)
    if any(flags.get(name) for name in ("columns", "ignore_columns", "category_columns")):
        return False
    labels = str(flags.get("label_column") or "").split(",")
    return find_text_column(inputs, *labels, flags.get("owner_column"), flags.get("group_column")) is not None
