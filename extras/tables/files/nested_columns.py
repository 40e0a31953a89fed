"""Unpack the nested columns of a table with names: objects become columns, and lists of numbers become vectors.

What cannot be unpacked gets the type NESTED or BINARY, and is no input. Lists of labels are read in
:mod:`extras.annotations.label_lists`.

Legend: R rows, F numbers of a vector.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import replace
from typing import Any

import numpy as np
import pandas as pd

from decentralized.data.core.held_files import HeldFile
from decentralized.extras.tables.files.limits import check_column_count
from decentralized.extras.tables.files.nested_cells import (
    NestedCell,
    has_nested_cells,
    hold_cells,
    list_texts,
    read_cell,
)
from decentralized.extras.tables.files.table_files import Table, find_types
from decentralized.utils.errors import UsageError
from decentralized.utils.wording import one_line, plain_name

# The types of columns that cannot be inputs.
NESTED = "nested"
BINARY = "binary"
ANNOTATION = "annotation"  # says how a label came about

WRAPPERS = ("data", "fields", "inputs")  # objects that hold a sample's own columns
NUMBERED = re.compile(r"(.+)\[\d+\]")  # the name of one number of a vector
MOST_KEYS = 200  # of the objects in one column
Columns = Iterator[tuple[str, pd.Series, str]]  # each with its name, its cells and its type


def unpack_cells(table: Table, kept: Collection[str] = ()) -> Table:
    """Return a table in which each key of an object is a column, and a list of one value is that value. The columns
    that are named in ``kept`` stay as they are, also after they come out of an object."""
    kept = set(map(plain_name, kept))
    if not any(has_nested_cells(cells) and plain_name(name) not in kept for name, cells in table.arrays.items()):
        return table
    columns, types = {}, dict(table.types)
    taken = set(map(plain_name, table.cells))
    for name, cells in table.cells.items():
        for new_name, new_cells, kind in _unpack_column(name, cells, types.pop(name, ""), kept, taken):
            columns[new_name] = new_cells
            types[new_name] = kind
            check_column_count(table.file, len(columns))
    return replace(table, cells=pd.DataFrame(columns, index=table.cells.index), types=types)


def _unpack_column(name: str, cells: pd.Series, kind: str, kept: set[str], taken: set[str]) -> Columns:
    """Yield the columns that one column becomes. ``taken``: the names in use, to which the new ones are added."""
    if plain_name(name) in kept or kind == ANNOTATION or not has_nested_cells(cells):
        yield name, cells, kind
        return
    values = [read_cell(cell) for cell in cells.to_numpy()]
    keys = list(dict.fromkeys(key for value in values if isinstance(value, dict) for key in value))
    if keys == ["choices"] or not 0 < len(keys) <= MOST_KEYS:
        yield name, *_hold_column(_unwrap_single_values(values), cells.index)
        return
    for key in keys:
        is_own_name = name in WRAPPERS and plain_name(key) not in taken
        inner_name = one_line(key if is_own_name else f"{name}.{key}")
        while plain_name(inner_name) in taken:
            inner_name += "*"
        taken.add(plain_name(inner_name))
        inner_values = [value.get(key) if isinstance(value, dict) else None for value in values]
        yield from _unpack_column(inner_name, *_hold_column(inner_values, cells.index), kept, taken)


def _unwrap_single_values(values: list[Any]) -> list[Any]:
    """Return the plain value in each list, if no list has more."""
    lists = [value for value in values if isinstance(value, list | np.ndarray)]
    if any(len(items) > 1 or (len(items) and isinstance(items[0], list | dict | np.ndarray)) for items in lists):
        return values
    return [next(iter(value), None) if isinstance(value, list | np.ndarray) else value for value in values]


def _hold_column(values: list[Any], index: pd.Index) -> tuple[pd.Series, str]:
    """Return the cells and the type of a column of values."""
    cells = pd.Series(hold_cells(values), index=index, dtype=object)
    if any(isinstance(value, HeldFile) for value in values):
        return cells, BINARY
    if any(isinstance(value, list | dict | np.ndarray) for value in values):
        return cells, NESTED
    return cells, find_types(pd.DataFrame({"values": pd.Series(values, dtype=object)}))["values"]


def unpack_vectors(table: Table, kept: Collection[str] = ()) -> Table:
    """Return a table in which a column of equally long lists of numbers has become NAME[0], NAME[1] and so on. The
    table comes from :func:`unpack_cells`."""
    kept = set(map(plain_name, kept))
    names = [name for name in table.cells if table.types.get(name) == NESTED and plain_name(name) not in kept]
    vectors = {name: _stack_vectors(table.cells[name]) for name in names}
    if all(vectors_RF is None for vectors_RF in vectors.values()):
        return table
    added_count = sum(vectors_RF.shape[1] - 1 for vectors_RF in vectors.values() if vectors_RF is not None)
    check_column_count(table.file, table.cells.shape[1] + added_count)
    frames, types = [], dict(table.types)
    for name, cells in table.cells.items():
        vectors_RF = vectors.get(name)
        if vectors_RF is None:
            frames.append(cells.to_frame())
            continue
        numbered_names = [f"{name}[{f}]" for f in range(vectors_RF.shape[1])]
        frames.append(pd.DataFrame(vectors_RF, index=cells.index, columns=numbered_names, copy=False))
        types |= dict.fromkeys(numbered_names, "number")
    return replace(table, cells=pd.concat(frames, axis=1), types=types)


def unpack_known_vectors(table: Table, lengths: Mapping[str, int]) -> Table:
    """Return new rows with the vectors that a model knows. Refuse those of other ``lengths``."""
    vectors = unpack_vectors(table, kept=[name for name in table.cells if name not in lengths])
    found_lengths = measure_vectors(vectors.cells.columns)
    for name, length in lengths.items():
        if name in table.cells and found_lengths.get(name) != length:
            raise UsageError(f"{table.file}: the model needs a list of {length:,} numbers in each cell of {name}")
    return vectors


def measure_vectors(names: Iterable[str]) -> dict[str, int]:
    """Return the length of each vector whose numbers have some of these names."""
    return Counter(match[1] for name in names if (match := NUMBERED.fullmatch(name)))


def _stack_vectors(cells: pd.Series) -> np.ndarray | None:
    """Return the numbers [R, F] of a column, NaN where a row has none. Return None unless all rows have F or none."""
    rows = {}
    for row, cell in enumerate(cells.to_numpy()):
        value = read_cell(cell)
        if isinstance(value, str) or not len(value):
            continue
        try:
            rows[row] = np.asarray(value, np.float32).ravel()  # the precision of a network, whatever the file's is
        except (TypeError, ValueError, OverflowError):  # words, objects, or inner lists of different lengths
            return None
    lengths = set(map(len, rows.values()))
    if len(lengths) != 1:
        return None
    vectors_RF = np.full((len(cells), *lengths), np.nan, np.float32, order="F")
    for row, numbers_F in rows.items():
        vectors_RF[row] = numbers_F
    return vectors_RF


def join_texts(table: Table, name: str) -> Table:
    """Return a table whose column of texts is plain: tokens and the turns of a dialogue are joined by blanks. A printed
    object stays, since a text may be JSON."""

    def join(cell: str) -> str:
        value = read_cell(cell)
        is_words = isinstance(value, list) and all(isinstance(item, str) for item in value)
        if is_words or isinstance(cell, NestedCell):
            return " ".join(list_texts(value)).strip()
        return value if isinstance(value, str) else cell

    cells = table.cells[name]
    if not has_nested_cells(cells):
        return table
    return replace(table, cells=table.cells.assign(**{name: pd.Series(map(join, cells), cells.index, dtype=object)}))
