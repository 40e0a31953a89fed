"""Tables as people, spreadsheets and programs save them: every reader of the project gets its cells from here, as text.

A CSV file may be in UTF-8, UTF-16 or Windows-1252, separated by commas, semicolons, tabs, bars or blanks, with or
without a byte-order mark, and packed (.gz, .xz); JSON and ARFF are read too. Spreadsheets, Parquet and Arrow
files need a further package. What rows and cells mean is for :mod:`extras.tables.files.headers` and
:mod:`extras.tables.files.notation`.

Legend: R rows, K columns.
"""

from __future__ import annotations

import csv
import datetime
import io
import lzma
import re
import warnings
import zipfile
import zlib
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from decimal import Decimal
from functools import cached_property, partial
from numbers import Real
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd

from decentralized.data.core.file_search import PACKED, SHEETS, SUFFIXES, suffix_of
from decentralized.extras.tables.files.arff_files import parse_arff
from decentralized.extras.tables.files.arrow_files import open_parquet, read_arrow, read_parquet
from decentralized.extras.tables.files.cell_style import USUAL_STYLE, CellStyle
from decentralized.extras.tables.files.json_files import parse_lines, parse_records
from decentralized.extras.tables.files.limits import check_cells, check_column_count, check_lines, check_separated
from decentralized.extras.tables.files.nested_cells import hold_cells, is_nested_type, write_cell
from decentralized.extras.tables.files.separated_text import (
    PLAIN_QUOTE,
    SAMPLE,
    count_cells,
    find_separator,
    has_plain_quotes,
    mend_quotes,
    split_cells,
)
from decentralized.extras.tables.files.sheets import join_sheets
from decentralized.utils.decoding import decode_text
from decentralized.utils.errors import UsageError, in_short
from decentralized.utils.files import LARGEST_FILE, read_bytes
from decentralized.utils.process.machine import free_memory
from decentralized.utils.process.notes import Note, NoteKind
from decentralized.utils.wording import one_line, plain_name

MOST_ROWS = 5_000_000
CELL_BYTES = 40  # that reading a cell takes at least: that of one digit
BEGINNING = 2**17  # bytes of a text
FIRST_LINES = re.compile(rb"(?:[^\n]*+\n){0,20}")  # belong to the beginning, however long they are
LINES = (".jsonl", ".ndjson")  # an object in each
RECORDS = (*LINES, ".json", ".arrow")  # tables of annotation tools and data hubs; a .json file may be anything else
RARE_SUFFIXES = (".arff", ".data")  # of tables where a folder has no others
NAMED = {"\t": "tabs", ";": "semicolons", "|": "bars", " ": "blanks"}


@dataclass(frozen=True)
class ExportRoles:
    """Hold what the export of an annotation tool says of its columns. A table may lack some of them."""

    tool: str
    questions: tuple[str, ...]  # with the annotators' answers
    bookkeeping: tuple[str, ...]  # neither inputs nor labels
    annotator: str | None = None  # if a sample may have several rows
    item: str | None = None  # the tool's id of a sample
    candidates: tuple[str, ...] = ()  # may be questions, or may have been imported


@dataclass(frozen=True)
class Table:
    """Cells as trimmed text, '' where there is nothing; the columns of ``cells`` are their names once
    :meth:`below` or :meth:`with_names` has found them. ``line_R``: of each row in its file. ``separator``: '' where the
    file has types of its own, so that no number is in doubt. ``notes``: what was found, in words. ``width_R``: how many
    cells a row has, where that was asked for. ``types``: 'number', 'text' or 'category' by the name of a column, where
    the file declares them, and then has its names in the first row; a sheet says it of each cell (``is_number_RK``)."""

    file: Path
    cells: pd.DataFrame
    line_R: np.ndarray
    separator: str
    notes: tuple[str, ...] = ()
    width_R: np.ndarray | None = None
    types: Mapping[str, str] = field(default_factory=dict)
    is_number_RK: np.ndarray | None = None
    export: ExportRoles | None = None

    @cached_property
    def arrays(self) -> dict[Any, np.ndarray]:
        """Return the cells [R] of each column, which nobody may change. In a wide table, asking pandas for a column
        takes longer than reading its cells."""
        if all(dtype.kind == "O" for dtype in self.cells.dtypes.unique()):
            return dict(zip(self.cells.columns.tolist(), self.cells.to_numpy().T, strict=True))
        return {name: column.to_numpy() for name, column in self.cells.items()}

    @cached_property
    def parsed(self) -> dict[Any, Any]:
        """Return the place in which readers keep the columns that they have parsed."""
        return {}

    def where(self, row: int) -> str:
        """A row in words."""
        return f"{self.file}, line {self.line_R[row]}"

    def say_sheet(self) -> str:
        """Say in brackets which sheet of several was read; nothing of other files."""
        return "" if self.separator or not self.notes else f" ({'; '.join(self.notes)})"

    def select(self, rows: list[int]) -> Table:
        """Return some of the rows."""
        by_row = {name: getattr(self, name) for name in ("line_R", "width_R", "is_number_RK")}
        kept = {name: part[rows] for name, part in by_row.items() if part is not None}
        return replace(self, cells=self.cells.iloc[rows].reset_index(drop=True), **kept)

    def with_columns(self, columns: Mapping[str, list[str]]) -> Table:
        """Return a table with these cells in some columns. They lose the type text, which a file gives all lists."""
        cells = self.cells.copy(deep=False)
        for name, column in columns.items():
            cells[name] = pd.Series(column, index=cells.index, dtype=object)
        types = {name: kind for name, kind in self.types.items() if name not in columns or kind != "text"}
        return replace(self, cells=cells, types=types)

    def below(self, header: int, names: list[str]) -> Table:
        """The rows below one, with names for the columns; columns without anything are left out. Raises UsageError
        where a row has more cells than there are names."""
        body = self.cells.iloc[header + 1 :]
        width = max((k + 1 for k, name in enumerate(names) if name), default=0)
        longer = np.flatnonzero((body.iloc[:, width:] != "").any(axis=1))
        if len(longer):
            raise UsageError(
                f"{self.where(header + 1 + longer[0])} has more cells than the header ({width}): put numbers with a "
                "comma in quotes, or separate columns by semicolons"
            )
        kept = [k for k in range(len(names)) if names[k] or (body.iloc[:, k] != "").any()]
        body = body.iloc[:, kept].set_axis([names[k] or f"column {k + 1}" for k in kept], axis=1)
        return replace(self, cells=body.reset_index(drop=True), line_R=self.line_R[header + 1 :])

    def with_names(self, needed: Collection[str]) -> Table:
        """The rows below the first one that has all ``needed`` names, in any order and letter case. Raises UsageError
        where none has them, and where a row is cut off (if :func:`read_table` was asked for ``whole`` ones)."""
        given, missing = {plain_name(name): name for name in needed}, list(needed)[:1]
        for row in range(min(len(self.cells), SAMPLE)):
            names = [given.get(plain_name(cell), one_line(cell)) for cell in self.cells.iloc[row]]
            lacking = [name for name in needed if name not in names]
            if lacking:
                missing = lacking if len(lacking) < len(needed) else missing
                continue
            width = max(k + 1 for k, name in enumerate(names) if name)
            short_R = np.zeros(1, bool) if self.width_R is None else self.width_R[row + 1 :] < width
            if self.width_R is not None and short_R.any():
                at = row + 1 + int(short_R.argmax())
                raise UsageError(f"{self.where(at)} has {self.width_R[at]} cells, but there are {width} columns")
            return self.below(row, names)
        raise UsageError(f"{self.file} has no column {missing[0]!r}")

    def rows(self) -> Iterator[tuple[int, dict[str, str]]]:
        """Each row: the number of its line, and its cells by the names of the columns."""
        names = list(self.cells.columns)
        for number, cells in zip(self.line_R.tolist(), self.cells.itertuples(index=False, name=None), strict=True):
            yield number, dict(zip(names, cells, strict=True))


def choose_tables(files: Iterable[Path], suffixes: Collection[str] = SUFFIXES) -> list[Path]:
    """Return the files with these endings; where there are none, those in ARFF, or else those that end in .data."""
    files = list(files)
    found = ([file for file in files if suffix_of(file) in own] for own in (suffixes, *zip(RARE_SUFFIXES, strict=True)))
    return next((tables for tables in found if tables), [])


@contextmanager
def long_cells() -> Iterator[None]:
    """Let the module csv read a cell that holds a whole book. By itself it refuses more than 131,072 letters."""
    limit = csv.field_size_limit(LARGEST_FILE)
    try:
        yield
    finally:
        csv.field_size_limit(limit)


def read_table(file: Path, whole: bool = False, style: CellStyle = USUAL_STYLE, beginning: bool = False) -> Table:
    """The cells of a file. ``whole``: its rows will be checked for missing cells. ``beginning``: the first rows are
    enough. Raises UsageError, in one line, for what is no table or too large."""
    try:
        with long_cells():
            return _read_cells(file, whole, style, beginning)
    except MemoryError as error:
        raise UsageError(f"{file} does not fit into memory: keep fewer rows or columns") from error


def _read_cells(file: Path, whole: bool, style: CellStyle, beginning: bool) -> Table:
    suffix, rows = suffix_of(file), SAMPLE if beginning else None
    if suffix in (".parquet", ".arrow", *SHEETS):
        return _typed(file, partial(_sheet if suffix in SHEETS else _columns, style, rows), style)
    if suffix in LINES or suffix == ".json":
        return _objects(file, beginning, style)
    text = text_of(file, beginning, check_separated)
    if suffix == ".arff":
        _check_room(file, text.count(",") + text.count("\n"))
        cells, line_R, types, notes = parse_arff(file, text, style)
        return _trimmed(Table(file, cells, line_R, "", tuple(notes), types={one_line(k): v for k, v in types.items()}))
    hint = re.match(r"sep=(.)\n", text)  # for Excel
    text, notes = mend_quotes(text)
    is_csv = suffix in (".csv", ".tsv")
    separator = hint[1] if hint else find_separator(text, is_csv)
    if has_plain_quotes(text, separator):
        text = text.replace('"', PLAIN_QUOTE)
    _check_room(file, text.count("\n") + (0 if separator == " " else text.count(separator)))
    cells, line_R = split_cells(file, text, separator)
    if "[" in text or "{" in text:
        check_cells(cells.to_numpy().flat, lambda k: f"{file}, line {line_R[k // cells.shape[1]]}")
    if separator in NAMED:
        notes.insert(0, Note(f"columns separated by {NAMED[separator]}", NoteKind.SEPARATOR))
    width_R = count_cells(file, text, separator) if whole else None
    first = 1 if hint else 0
    table = Table(file, cells, line_R, separator, tuple(notes), width_R)
    return _trimmed(table, np.arange(len(cells)) >= first)


def _trimmed(table: Table, wanted_R: np.ndarray | None = None) -> Table:
    """Without rows and columns that are empty."""
    filled = table.cells.to_numpy(dtype=object).astype(bool)
    kept_R = filled.any(1) if wanted_R is None else filled.any(1) & wanted_R
    cells = table.cells if kept_R.all() else table.cells.loc[kept_R].reset_index(drop=True)
    cells = cells.loc[:, filled.any(0)]
    width_R = None if table.width_R is None else table.width_R[kept_R]
    cells = cells.set_axis(range(cells.shape[1]), axis=1)
    is_number_RK = None if table.is_number_RK is None else table.is_number_RK[kept_R][:, filled.any(0)]
    return replace(table, cells=cells, line_R=table.line_R[kept_R], width_R=width_R, is_number_RK=is_number_RK)


def _too_long(file: Path, rows: int) -> UsageError:
    return UsageError(
        f"{file} has {rows:,} rows, more than the {MOST_ROWS:,} that can be read: keep fewer rows, or split it "
        "into several files in one folder"
    )


def _check_room(file: Path, cells: int) -> None:
    """Refuse so many cells where they do not fit into memory: the process would be killed without a word."""
    if cells > MOST_ROWS and CELL_BYTES * cells > (free := free_memory()):
        raise UsageError(
            f"{file} has about {cells:,} cells, which need at least {CELL_BYTES * cells / 1e9:.2g} GB of memory, but "
            f"only {free / 1e9:.2g} GB are free: keep fewer rows or columns"
        )


# ---- text --------------------------------------------------------------------------------------------------------


def text_of(
    file: Path, beginning: bool = False, check: Callable[[Path, bytes], None] | None = None,
    warn: Callable[[str], object] = warnings.warn,
) -> str:  # fmt: skip
    """Return the text of a file, which may be packed, as :func:`decode_text` does. Raise UsageError where it is too
    long. ``check`` may refuse its bytes first."""
    data = _content(file)
    if check:
        check(file, data)
    if beginning:
        data = _first_lines(data)
    if data.count(b"\n") > MOST_ROWS:
        raise _too_long(file, data.count(b"\n"))
    return decode_text(file, data, warn)


def _content(file: Path) -> bytes:
    """The bytes, unpacked."""
    data = read_bytes(file)
    unpack = PACKED.get(file.suffix.lower())
    if unpack is None:
        return data
    try:
        with unpack(io.BytesIO(data)) as packed:
            data = packed.read(LARGEST_FILE + 1)
    except (OSError, EOFError, zlib.error, lzma.LZMAError) as error:
        raise UsageError(f"{file} is damaged ({error}): get it again") from error
    if len(data) > LARGEST_FILE:
        raise UsageError(
            f"{file} unpacks to more than {LARGEST_FILE:,} bytes, the limit: check that it is the right file"
        )
    return data


def _first_lines(data: bytes) -> bytes:
    """Whole lines from the beginning of a long text; no quotation is cut."""
    first_lines = FIRST_LINES.match(data)
    end = length = max(BEGINNING, first_lines.end() if first_lines else 0)
    while len(data) > length and (end := data.rfind(b"\n", 0, end)) > 0:
        if data.count(b'"', 0, end) % 2 == 0:
            half = b"\0" in data[:SAMPLE] and end % 2 == 0  # of a line break in UTF-16
            return data[: end + 1 + half]
    return data


# ---- files with types --------------------------------------------------------------------------------------------


def _typed(file: Path, read: Callable[[Path], tuple[pd.DataFrame, int, tuple[str, ...]]], style: CellStyle) -> Table:
    """A file whose cells have types, as text all the same: a table has one way to be read."""
    try:
        cells, first, notes = read(file)
    except ImportError as error:
        package = str(error.name or "openpyxl") if suffix_of(file) in SHEETS else "pyarrow"
        package = next((p for p in ("openpyxl", "xlrd", "odfpy", "pyarrow") if p in str(error)), package)
        raise UsageError(
            f"{file}: reading this file needs a package: pip install {package}; or save the table as CSV"
        ) from error
    except (UsageError, MemoryError):
        raise
    except Exception as error:  # these libraries raise what they like for damaged files
        what = in_short(error, 200)
        raise UsageError(f"{file} cannot be read ({what}): save the table as CSV") from error
    types, cells.attrs = cells.attrs.get("types", {}), {}
    is_number_RK = None if types else np.vectorize(_is_number, otypes=[bool])(cells.to_numpy(dtype=object))
    line_R = np.arange(len(cells)) + first
    texts = _write_columns(file, (column.tolist() for _, column in cells.astype(object).items()), line_R, style)
    return _trimmed(Table(file, texts, line_R, "", notes, None, types, is_number_RK))


def _write_columns(file: Path, columns: Iterable[list[Any]], line_R: np.ndarray, style: CellStyle) -> pd.DataFrame:
    """Return columns of values as cells."""
    cells = {}
    for k, values in enumerate(columns):
        check_cells(values, lambda row: f"{file}, line {line_R[row]}")
        cells[k] = hold_cells(values) if has_nested_values(values, style) else list(map(write_cell, values))
    return pd.DataFrame(cells, dtype=object)


def has_nested_values(values: Iterable[Any], style: CellStyle) -> bool:
    """Return whether any value is a list, an object or a file, and is not to be read as printed."""
    return not style.prints_nested and any(map(is_nested_type, set(map(type, values))))


def _is_number(value: Any) -> bool:
    return isinstance(value, Real | Decimal) and value == value


def find_types(frame: pd.DataFrame) -> dict[str, str]:
    """Return what each column of a DataFrame declares, as :class:`Table` has it."""

    def find_type(column: pd.Series) -> str:
        if isinstance(column.dtype, pd.CategoricalDtype):
            return "category"
        has_numbers = column.dtype.kind in "biufm" or (column.dtype == object and any(map(_is_number, column)))
        return "number" if has_numbers else "text"

    return {one_line(str(name)): find_type(column) for name, column in frame.items()}


def _objects(file: Path, beginning: bool, style: CellStyle) -> Table:
    """JSON: objects whose keys are the columns. The rows of an array are numbered from 1."""
    if suffix_of(file) in LINES:
        rows, line_numbers = parse_lines(file, text_of(file, beginning, check_lines))
    else:
        rows, line_numbers = parse_records(file, text_of(file))
    if beginning and suffix_of(file) not in LINES:
        rows, line_numbers = rows[:SAMPLE], line_numbers[:SAMPLE]
    names = list(dict.fromkeys(name for row in rows for name in row))
    check_column_count(file, len(names))
    _check_room(file, len(rows) * len(names))
    line_R = np.array([0, *line_numbers])
    cells = _write_columns(file, ([name, *(row.get(name) for row in rows)] for name in names), line_R, style)
    if not names:
        return Table(file, cells, np.zeros(0, int), "")
    cells.iloc[0] = names
    types = find_types(pd.DataFrame(rows, dtype=object))
    return _trimmed(Table(file, cells, line_R, "", types=types))


def _sheet(style: CellStyle, rows: int | None, file: Path) -> tuple[pd.DataFrame, int, tuple[str, ...]]:
    """The table in a workbook, and a note where it has several sheets."""
    data = read_bytes(file)
    if zipfile.is_zipfile(io.BytesIO(data)):
        with zipfile.ZipFile(io.BytesIO(data)) as parts:
            if sum(part.file_size for part in parts.infolist()) > LARGEST_FILE:
                raise UsageError(f"{file} unpacks to more than {LARGEST_FILE:,} bytes: save the table as CSV")
    sheets = pd.read_excel(
        io.BytesIO(data), sheet_name=None, header=None, dtype=object, keep_default_na=False, nrows=rows
    )
    if rows is not None and sum(map(len, sheets.values())) > max(map(len, sheets.values())):
        return _sheet(style, None, file)  # which one is the fullest is seen at the end
    frames = {one_line(str(name)): sheet for name, sheet in sheets.items()}
    sheet, notes = join_sheets(frames, may_join=not style.reads_one_sheet)
    if not style.is_inexact:
        for k in sheet:
            sheet[k] = _convert_durations(sheet[k])
    return sheet, 1, notes


def _convert_durations(column: pd.Series) -> pd.Series:
    """Return a column with its durations in seconds. Among durations, a cell in the format of a clock is one too."""
    if not any(isinstance(value, datetime.timedelta) for value in column):
        return column

    def convert(value: Any) -> Any:
        if isinstance(value, datetime.time):
            value = datetime.datetime.combine(datetime.date.min, value) - datetime.datetime.min
        return value.total_seconds() if isinstance(value, datetime.timedelta) else value

    return pd.Series([convert(value) for value in column], index=column.index, dtype=object)


def _columns(style: CellStyle, rows: int | None, file: Path) -> tuple[pd.DataFrame, int, tuple[str, ...]]:
    """Parquet or Arrow, below a row of names."""
    if not file.is_file():
        read_bytes(file)  # says why
    if suffix_of(file) == ".arrow":
        table = read_arrow(file, rows, style)
    else:
        with open_parquet(file) as opened:
            row_count, column_count = opened.metadata.num_rows, opened.metadata.num_columns
        check_column_count(file, column_count)
        if row_count > MOST_ROWS:
            raise _too_long(file, row_count)
        _check_room(file, min(row_count, rows or row_count) * column_count)
        table = read_parquet(file, rows, style)
    names = pd.DataFrame([list(map(str, table.columns))], columns=table.columns, dtype=object)
    cells = pd.concat([names, table.astype(object)])
    cells.attrs = {"types": find_types(table)}
    return cells, 0, ()
