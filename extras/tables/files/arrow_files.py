"""Read Parquet files, and the Arrow files that Hugging Face ``datasets`` saves, with the package pyarrow.

Columns of bytes are read piece by piece into a temporary file. Images then take no more memory than those in folders.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd

from decentralized.data.core.held_files import Spool
from decentralized.extras.tables.files.cell_style import USUAL_STYLE, CellStyle
from decentralized.extras.tables.files.limits import check_column_count
from decentralized.extras.tables.files.nested_cells import hold_bytes
from decentralized.utils.files import parse_json

PIECE = 256  # rows of bytes that are in memory at once
ARROW_FILE = b"ARROW1"  # how such a file begins
BUFFER = 2**20  # bytes; without a buffer, pyarrow reads a whole column at once


def open_parquet(file: Path) -> Any:
    """Return a Parquet file of which only the description is read."""
    from pyarrow import parquet

    return parquet.ParquetFile(file, buffer_size=BUFFER, pre_buffer=False)


def read_parquet(file: Path, rows: int | None, style: CellStyle) -> pd.DataFrame:
    """Return a Parquet file, or its first ``rows``, with classes by their names and with its index as columns."""
    with open_parquet(file) as opened:
        schema = opened.schema_arrow
        binary = [] if style.prints_nested else _list_binary_columns(schema)
        plain = [name for name in schema.names if name not in binary] if binary else None
        if rows is not None and opened.metadata.num_rows > rows:
            table = next(opened.iter_batches(rows, columns=plain)).to_pandas()
        else:
            table = opened.read(plain, use_pandas_metadata=True).to_pandas()
        _name_classes(table, schema.metadata, style)
        for name in binary:
            batches = opened.iter_batches(PIECE, columns=[name], use_threads=False)
            _add_files(table, name, schema.names, (batch.column(0) for batch in batches))
        if table.index.name is not None or isinstance(table.index, pd.DatetimeIndex | pd.MultiIndex):
            table = _move_index_to_columns(table)
        if not style.is_inexact:
            _restore_whole_numbers(table, opened)
    return table


def read_arrow(file: Path, rows: int | None, style: CellStyle) -> pd.DataFrame:
    """Return an Arrow file, or its first ``rows``, with classes by their names."""
    import pyarrow as pa

    with pa.OSFile(str(file)) as stream:
        schema, _ = _open_arrow(stream)
    check_column_count(file, len(schema))
    binary = _list_binary_columns(schema)
    plain = [name for name in schema.names if name not in binary]
    batches = list(_read_batches(file, plain, rows))
    columns = pa.Table.from_batches(batches, pa.schema([schema.field(name) for name in plain]))
    table = columns.slice(0, rows).to_pandas(integer_object_nulls=True)
    _name_classes(table, schema.metadata, style)
    for name in binary:
        _add_files(table, name, schema.names, (batch.column(name) for batch in _read_batches(file, [name], rows)))
    return table


def read_nested_columns(arrow: Any) -> pd.DataFrame:
    """Return the columns of lists and objects in a table of pyarrow, but no files."""
    binary = _list_binary_columns(arrow.schema)
    names = [column.name for column in arrow.schema if column.type.num_fields and column.name not in binary]
    table = pd.DataFrame({name: pd.Series(arrow.column(name).to_pylist(), dtype=object) for name in names})
    _name_classes(table, arrow.schema.metadata, USUAL_STYLE)
    return table


def _open_arrow(stream: Any) -> tuple[Any, Iterable[Any]]:
    """Return the schema and the batches of either layout: Hugging Face writes a stream, and pandas a file."""
    import pyarrow as pa

    is_file = stream.read_at(len(ARROW_FILE), 0) == ARROW_FILE
    stream.seek(0)
    if not is_file:
        reader = pa.ipc.open_stream(stream)
        return reader.schema, reader
    reader = pa.ipc.open_file(stream)
    return reader.schema, map(reader.get_batch, range(reader.num_record_batches))


def _read_batches(file: Path, names: list[str], rows: int | None) -> Iterator[Any]:
    """Yield some columns of an Arrow file, up to the batch that completes the ``rows``."""
    import pyarrow as pa

    count = 0
    with pa.OSFile(str(file)) as stream:
        for batch in _open_arrow(stream)[1]:
            yield batch.select(names).take(pa.array(np.arange(len(batch))))  # a copy, which frees the other columns
            count += len(batch)
            if rows is not None and count >= rows:
                return


def _list_binary_columns(schema: Any) -> list[str]:
    """Return the columns of bytes, and of objects with a field 'bytes', as Hugging Face stores images and clips."""
    from pyarrow import types

    def is_binary(kind: Any) -> bool:
        if types.is_struct(kind):
            return kind.get_field_index("bytes") >= 0
        return bool(types.is_binary(kind) or types.is_large_binary(kind))

    return [column.name for column in schema if is_binary(column.type)]


def _add_files(table: pd.DataFrame, name: str, order: list[str], pieces: Iterable[Any]) -> None:
    """Insert a column of bytes at its place in the ``order``. A cell without bytes gets its path, if it has one."""
    spool = Spool()
    cells: list[str] = []
    for piece in pieces:
        for value in piece.to_pylist():
            content = value["bytes"] if isinstance(value, dict) else value
            path = value.get("path") if isinstance(value, dict) else None
            cells.append(hold_bytes(content, spool.hold) if content else path or "")
        if len(cells) >= len(table):
            break
    place = sum(other in table for other in order[: order.index(name)])
    table.insert(place, name, pd.Series(cells[: len(table)], index=table.index, dtype=object))


def class_names(metadata: dict[bytes, bytes] | None) -> dict[str, list[str]]:
    """Return the names of the classes that each column numbers, as Hugging Face datasets notes them."""
    features = _read_features(metadata)
    return {name: about["names"] for name, about in features.items() if isinstance(about, dict) and about.get("names")}


def _name_classes(table: pd.DataFrame, metadata: dict[bytes, bytes] | None, style: CellStyle) -> None:
    """Replace the numbers of classes by their names, also in lists."""
    for name, classes in class_names(metadata).items():
        if name in table:
            table[name] = table[name].map(dict(enumerate(classes)))
    if style.prints_nested:
        return
    for name, about in _read_features(metadata).items():
        item = about[0] if isinstance(about, list) else about.get("feature")
        if name in table and isinstance(item, dict) and item.get("names"):
            names = dict(enumerate(item["names"]))
            lists = [None if numbers is None else [names.get(number) for number in numbers] for numbers in table[name]]
            table[name] = pd.Series(lists, index=table.index, dtype=object)


def _read_features(metadata: dict[bytes, bytes] | None) -> dict[str, Any]:
    """Return what Hugging Face datasets notes about each column."""
    features = parse_json((metadata or {}).get(b"huggingface", b"{}")).get("info", {}).get("features", {})
    return {name: about for name, about in features.items() if isinstance(about, dict | list) and about}


def _move_index_to_columns(table: pd.DataFrame) -> pd.DataFrame:
    """Return a table with its index as columns. A level that repeats a column is dropped, and one that only shares its
    name is called 'NAME (index)'."""
    shared = [name for name in table.index.names if name is not None and name in table]
    repeated = [name for name in shared if table.index.get_level_values(name).equals(pd.Index(table[name]))]
    renamed = table.rename_axis([f"{name} (index)" if name in shared else name for name in table.index.names])
    return renamed.reset_index().drop(columns=[f"{name} (index)" for name in repeated])


def _restore_whole_numbers(table: pd.DataFrame, parquet_file: Any) -> None:
    """Read those columns of whole numbers again that pandas has made floats because a cell is empty: floats do not
    tell long ids apart."""
    from pyarrow import types

    whole = [column.name for column in parquet_file.schema_arrow if types.is_integer(column.type)]
    rounded = [name for name in whole if name in table and table[name].dtype.kind == "f"]
    for name in rounded:
        values = parquet_file.read([name]).column(name)[: len(table)].to_pylist()
        table[name] = pd.Series(values, index=table.index, dtype=object)
