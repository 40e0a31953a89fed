"""Find the part of each table by its path, and of each row by a column such as split. Legend: R rows."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

import numpy as np
import pandas as pd

from decentralized.data.core.file_search import listed
from decentralized.data.labelling.part_names import name_all_parts, name_parts, say_parts
from decentralized.data.labelling.sample_list import PART_COLUMNS, PARTS
from decentralized.extras.tables.files.table_files import Table
from decentralized.utils.wording import plain_name

SHARD = re.compile(r"-\d{5}-of-\d{5}")  # as the Hugging Face hub names the files of a split
CONVERTED_SHARD = re.compile(r"\d{4}\.parquet")  # as its branch refs/convert/parquet does, in a folder for each split
OTHER_SPLITS = ("extra", "unsupervised", "unlabeled", "unlabelled")


def name_file_parts(places: Sequence[Path]) -> dict[Path, str]:
    """Return the part of each file that has one. ``places``: their paths below the folder of the data.

    A name that is just a part decides first, then a longer name of the file, and then one of a folder."""
    parts = {}
    for place in places:
        exact = [PARTS[name.lower()] for name in (place.stem, *place.parts[:-1]) if name.lower() in PARTS]
        if exact:
            parts[place] = exact[0]
    levels = [{place: place.stem for place in places}]
    for depth in range(max((len(place.parts) for place in places), default=1) - 1):
        levels.append({place: place.parent.parts[depth] for place in places if depth < len(place.parent.parts)})
    for names in levels:
        named = name_parts(set(names.values()))
        parts = {place: named[name] for place, name in names.items() if name in named} | parts
    return parts


def leave_out_other_splits(folder: Path, files: Sequence[Path]) -> tuple[list[Path], list[str]]:
    """Leave out the hub's further splits, such as extra. Return the other files, and a note."""
    places = {file: file.relative_to(folder) for file in files}
    parts = name_file_parts(list(places.values()))
    split_files = {place for place in places.values() if SHARD.search(place.name)}
    above_train = {place.parent.parent for place, part in parts.items() if part == "train" and place.parent.name}
    for place in places.values():
        is_split = CONVERTED_SHARD.fullmatch(place.name) or place.parent.name.lower() in OTHER_SPLITS
        if is_split and place.parent.name and place.parent.parent in above_train:
            split_files.add(place)
    others = [file for file, place in places.items() if place in split_files and place not in parts]
    if not others or "train" not in parts.values():
        return list(files), []
    names = listed([str(places[file]) for file in others], most=2)
    note = f"splits other than train, validation and test are left out: {names}"
    return [file for file in files if file not in others], [note]


def find_table_parts(folder: Path, tables: Sequence[Table]) -> tuple[list[str], list[str]]:
    """Return the part of each table with names ('': its rows say it, if at all), and a note."""
    if not folder.is_dir():
        return [""] * len(tables), []
    places = [table.file.relative_to(folder) for table in tables]
    parts = name_file_parts(places)
    longer = {}
    for place, table in zip(places, tables, strict=True):
        if place not in parts or any(name.lower() in PARTS for name in (place.stem, *place.parts[:-1])):
            continue
        if len(set(list_row_parts(rename_part_cells(table)[0], ""))) > 1:  # its own column is more exact
            del parts[place]
        elif SHARD.split(place.name)[0] not in PARTS:
            longer[str(place)] = parts[place]
    notes = say_parts(longer | {part: part for part in parts.values()})
    return [parts.get(place, "") for place in places], notes


def rename_part_cells(table: Table) -> tuple[Table, list[str]]:
    """Return a table whose column split has train, val and test in place of longer names, and a note."""
    for name in table.cells.columns.tolist():
        if plain_name(name) in PART_COLUMNS and (column := table.cells[name]).dtype.kind == "O":
            parts = name_all_parts(set(column) - {""})
            if notes := say_parts(parts):
                cells = table.cells.assign(**{name: column.map(parts | {"": ""}).astype(object)})
                return replace(table, cells=cells), notes
    return table, []


def list_row_parts(table: Table, part: str) -> np.ndarray:
    """Return train, val or test for each row [R] of a table of this ``part``."""
    columns = (table.cells[name] for name in table.cells.columns.tolist() if plain_name(name) in PART_COLUMNS)
    for column in () if part else columns:
        parts = {cell: PARTS.get(str(cell).lower() or "train") for cell in pd.unique(column)}
        if None not in parts.values():
            return np.asarray(column.map(parts), dtype=object)
    return np.full(len(table.cells), part or "train", dtype=object)
