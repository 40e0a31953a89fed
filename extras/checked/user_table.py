"""Read the table that a data set was made of, with all its rows and columns. Legend: R rows."""

from __future__ import annotations

import csv
import io
import os
from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from pathlib import Path

import pandas as pd

from decentralized.data.core.arrays import ReadOptions
from decentralized.data.core.file_search import displayable, find_files, suffix_of
from decentralized.data.readers.image_folders import IMAGES
from decentralized.extras.audio.audio import AUDIO
from decentralized.extras.file_tables.media_table import list_media_columns
from decentralized.extras.tables.columns.column_file import request_features
from decentralized.extras.tables.columns.row_sources import Source, annotate_sources, read_sources, rename_columns
from decentralized.extras.tables.files.nested_cells import write_in_full
from decentralized.extras.tables.files.notation import write_cells
from decentralized.extras.tables.files.table_files import Table, long_cells, text_of
from decentralized.extras.tables.files.unread_files import is_data_table
from decentralized.extras.tables.roles.column_roles import ColumnRoles, RoleRequest, decide_roles, find_name
from decentralized.extras.texts.saved_texts import is_saved_dataset, read_saved_splits
from decentralized.extras.texts.text_files import TABLES


@dataclass(frozen=True)
class UserTable:
    """Hold the files of a table, and what its columns may be called. ``annotated``: the same tables with plain columns
    and one label for each sample, as the readers get them."""

    sources: Sequence[Source]
    request: RoleRequest
    annotated: Sequence[Source] = ()

    def annotate(self, options: ReadOptions) -> UserTable:
        """Return the table with its labels settled under these options."""
        request = replace(self.request, options=options)
        return UserTable(self.sources, request, annotate_sources(self.sources, request)[0])

    @cached_property
    def roles(self) -> ColumnRoles:
        """Return the roles of the columns."""
        return decide_roles([source.table for source in self.annotated], self.request)

    @property
    def label(self) -> str | None:
        """Return the column of the labels, or None."""
        return self.roles.label

    @property
    def text(self) -> str | None:
        """Return the column of the texts, or None."""
        return self.roles.content if self.request.kind == "texts" else None

    @cached_property
    def cells(self) -> pd.DataFrame:
        """Return the trimmed cells of all files as text. The index is the source of each row."""
        parts = [source.table.cells.apply(write_cells).set_axis(source.name_rows()) for source in self.annotated]
        return pd.concat(parts).fillna("")

    @cached_property
    def split(self) -> str | None:
        """Return the column that says the part of each row, or None."""
        return self.roles.part

    def find_column(self, name: str) -> str | None:
        """Return a column as the table spells it, or None."""
        return find_name(list(self.cells), [name])


def read_user_table(
    dataset_name: str, path: str | None, options: ReadOptions, checked: str | None = None
) -> UserTable | None:
    """Return the table at ``--dataset_path``; None for other data, such as files or a program's arrays. ``checked``:
    the value of --checked_labels, which may name a column."""
    options = replace(options, checked_column=checked)
    location = Path(path or "").expanduser().absolute()
    request = _request_roles(dataset_name, location, options) if path and location.exists() else None
    if request is None:
        return None
    sources = _read_sources(location, request)
    names = max((list(source.table.cells) for source in sources), key=len)
    sources = [Source(rename_columns(source.table, names), source.place, source.part) for source in sources]
    return UserTable(sources, request).annotate(options)


def _read_sources(path: Path, request: RoleRequest) -> list[Source]:
    """Return the tables at a path, whose rows are called as their reader calls them."""
    if request.kind == "texts" and is_saved_dataset(path):
        splits, _ = read_saved_splits(path)
        return [
            Source(table, f"{displayable(os.path.relpath(table.file, path))}, line", part) for table, part in splits
        ]
    return read_sources(path, request.content_names or request.label_names)[0]


def _request_roles(dataset_name: str, path: Path, options: ReadOptions) -> RoleRequest | None:
    """Return what the reader of these data asks of their columns; None if their samples are no rows."""
    if dataset_name == "table":
        return request_features(options)
    if dataset_name == "text":
        return RoleRequest("texts", options) if is_saved_dataset(path) or has_text_tables(path) else None
    kind = {IMAGES.dataset: IMAGES, AUDIO.dataset: AUDIO}.get(dataset_name)
    if kind is None:
        return None
    if names := list_media_columns(path, kind):
        return RoleRequest("media", options, media=names[:1]) if options.checked_column else None  # only checks need it
    has_files = path.is_dir() and bool(find_files(path, kind.suffixes)[0])
    return RoleRequest("pixels", options) if kind is IMAGES and not has_files else None


def has_text_tables(path: Path) -> bool:
    """Return whether texts lie in tables, and not each in a file of its own."""
    if path.is_file():
        return suffix_of(path) in (*TABLES, ".json")
    tables, others = find_files(path, frozenset(TABLES))
    tables += [file for file in others if suffix_of(Path(file)) == ".json" and is_data_table(Path(file))]
    return len(tables) > sum(file.endswith(".txt") for file in others)


def read_as_typed(source: Source) -> tuple[list[str], dict[str, list[str]]]:
    """Return the header of a file, and its rows by their sources. Unlike the readers, keep blanks around cells, empty
    columns and rows of totals. A file that is no plain CSV gives the cells as they were read."""
    table = source.table
    header = list(table.cells)
    read_rows = dict(zip(table.line_R.tolist(), _list_rows(table.cells), strict=True))
    typed_rows = split_lines(table)
    first_line = min(read_rows, default=0)
    header_line = max((line for line in typed_rows if line < first_line), default=0)
    expected = {header_line: header} | read_rows
    pairs = ((typed_rows.get(line, []), cells) for line, cells in expected.items())
    if all(typed == read or list_filled(typed) == list_filled(read) for typed, read in pairs):
        header = typed_rows[header_line]
        read_rows = {line: cells for line, cells in typed_rows.items() if line > header_line}
    width = max(map(len, [header, *read_rows.values()]))
    rows = {f"{source.place} {line}": cells + [""] * (width - len(cells)) for line, cells in read_rows.items()}
    return header + [""] * (width - len(header)), rows


def _list_rows(cells: pd.DataFrame) -> list[list[str]]:
    """Return the rows as texts, with all numbers of their vectors."""
    rows = zip(*(write_cells(column).tolist() for _, column in cells.items()), strict=True)
    return [list(map(write_in_full, row)) for row in rows]


def split_lines(table: Table) -> dict[int, list[str]]:
    """Return the untrimmed cells of a CSV file, by the line in which each row begins."""
    if len(table.separator) != 1:
        return {}
    reader = csv.reader(io.StringIO(text_of(table.file)), delimiter=table.separator)
    rows, line = {}, 1
    with long_cells():
        for cells in reader:
            if cells:
                rows[line] = cells
            line = reader.line_num + 1
    return rows


def list_filled(cells: Sequence[str]) -> list[list[str]]:
    """Return the words of each cell that has any."""
    return [words for cell in cells if (words := cell.split())]
