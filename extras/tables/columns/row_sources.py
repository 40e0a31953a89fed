"""Collect the tables whose rows are samples, from a file, a folder or a DataFrame, with one name for each column.

Legend: R rows, S sources.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace
from functools import cache
from itertools import compress
from pathlib import Path

import numpy as np
import pandas as pd

from decentralized.data.core.earlier_runs import leave_out_runs
from decentralized.data.core.file_search import displayable, find_files, is_about, listed
from decentralized.data.labelling.sample_list import PARTS
from decentralized.extras.annotations.label_copies import fill_labels
from decentralized.extras.tables.columns.annotated_tables import list_ignored, read_annotations
from decentralized.extras.tables.columns.cell_counts import FEW
from decentralized.extras.tables.columns.description import LEFT_OUT, Column
from decentralized.extras.tables.files import table_files
from decentralized.extras.tables.files.cell_style import USUAL_STYLE, CellStyle
from decentralized.extras.tables.files.folder_columns import add_folder_columns, read_folder_columns
from decentralized.extras.tables.files.headers import name_table
from decentralized.extras.tables.files.limits import check_cells, check_column_count
from decentralized.extras.tables.files.nested_cells import hold_cells, write_cell
from decentralized.extras.tables.files.nested_columns import unpack_vectors
from decentralized.extras.tables.files.notation import write_array, write_cells
from decentralized.extras.tables.files.table_files import Table
from decentralized.extras.tables.files.unread_files import is_data_table, say_unread
from decentralized.extras.tables.roles.column_roles import ColumnRoles, RoleRequest, decide_roles
from decentralized.extras.tables.roles.table_parts import find_table_parts, leave_out_other_splits, list_row_parts
from decentralized.utils.errors import UsageError
from decentralized.utils.process.notes import NoteKind, get_kind

SUBMISSION = re.compile(r"submission", re.IGNORECASE)  # the form of an answer, on Kaggle
FRAME = Path("the DataFrame")
EXACT = 2**53  # whole numbers that a float64 tells apart


@dataclass(frozen=True)
class Source:
    """A table with names. ``place``: what is written before the number of a row; ``part``: train, val, test, or ''
    where its name does not say; ``names``: what a program calls its rows."""

    table: Table
    place: str
    part: str = ""
    names: pd.Index | None = None

    def name_rows(self) -> list[str]:
        """Return where each row lies."""
        return [f"{self.place} {row}" for row in (self.table.line_R if self.names is None else self.names)]


def read_sources(path: Path, labels: Collection[str]) -> tuple[list[Source], list[str]]:
    """Return the tables of a file or a folder, and notes. ``labels``: what the column to predict may be called."""
    files, notes = ([path], []) if path.is_file() else _find_tables(path)
    files, side_files = _list_data_files(path, files)
    if path.is_dir():
        files, split_notes = leave_out_other_splits(path, files)
        notes += split_notes
    has_only_txt = all(file.suffix.lower() == ".txt" for file in files)
    sources = []
    for file in files:
        try:
            table = name_table(table_files.read_table(file), labels)
        except UsageError:
            if file.suffix.lower() != ".txt" or has_only_txt:
                raise
            side_files.append(file)  # a text beside real tables probably describes them
        else:
            sources.append(_make_source(table, file, path))
    if side_files:
        notes.append(f"files beside the tables are left out: {listed([file.name for file in side_files], most=3)}")
    parts, part_notes = find_table_parts(path, [source.table for source in sources])
    sources = [replace(source, part=part) for source, part in zip(sources, parts, strict=True)]
    notes += part_notes
    return sources, notes


def prepare_sources(sources: Sequence[Source], request: RoleRequest) -> tuple[list[Source], ColumnRoles, list[str]]:
    """Return the tables with the same plain columns and a row for each sample, the roles of the columns, and notes.
    The columns of checked labels are gone, so that nothing that a reader does can depend on them."""
    options = request.options
    sources, notes = annotate_sources(sources, request)
    label_names = request.named_labels or decide_roles([source.table for source in sources], request).labels
    if request.kind == "features":
        left_out = [*request.list_stated(LEFT_OUT), *list_ignored(options), options.checked_column or ""]
        sources = [replace(source, table=unpack_vectors(source.table, left_out)) for source in sources]
    sources, match_notes = match_sources(sources, label_names)
    if options.checked and (label := decide_roles([sources[0].table], request).label):
        sources = [replace(one, table=fill_labels(one.table, label, one.name_rows(), options)) for one in sources]
    row_names = [row for source in sources for row in source.name_rows()]
    roles = decide_roles([source.table for source in sources], request, row_names)
    names = [name for name in sources[0].table.cells if name not in roles.checked]
    sources = [replace(source, table=select_columns(source.table, names)) for source in sources]
    return sources, roles, [*match_notes, *notes, *roles.notes]


def annotate_sources(sources: Sequence[Source], request: RoleRequest) -> tuple[list[Source], list[str]]:
    """Return the tables as :func:`read_annotations` gives them, and its notes."""
    parts = [source.part for source in sources]
    tables, notes = read_annotations([source.table for source in sources], parts, request)
    annotated = []
    for source, table in zip(sources, tables, strict=True):
        names = None if source.names is None else source.names[np.isin(source.table.line_R, table.line_R)]
        annotated.append(replace(source, table=table, names=names))
    return annotated, notes


def _list_data_files(path: Path, files: list[Path]) -> tuple[list[Path], list[Path]]:
    """Return the files that may hold samples, and those that their names show to be descriptions or submissions."""
    if not files:
        raise UsageError(f"table: {path} contains no tables: give CSV, JSON, Excel or Parquet files")
    side_files = [file for file in files if SUBMISSION.search(file.name) or is_about(file.name)]
    data_files = [file for file in files if file not in side_files]
    return (data_files, side_files) if data_files else (files, [])


def _make_source(table: Table, file: Path, path: Path) -> Source:
    """Return a table with what its place below ``path`` says: its part, and columns that its folders name."""
    inside = file.relative_to(path) if path.is_dir() else Path(file.name)
    table = add_folder_columns(table, read_folder_columns(inside))
    words = [file.stem, *inside.parts[:-1]] if path.is_dir() else []
    part = next((PARTS[word.lower()] for word in words if word.lower() in PARTS), "")
    return Source(table, f"{displayable(str(inside))}, line", part)


def _find_tables(folder: Path) -> tuple[list[Path], list[str]]:
    """Return the tables of a folder with the texts about them, and notes. ARFF and .data count without others, and so
    do JSON, Arrow and packed files."""
    files, others = find_files(folder, frozenset((*table_files.SUFFIXES, *table_files.RARE_SUFFIXES)))
    names, notes = leave_out_runs(folder, files + others)
    usual = set(files)
    candidates = [Path(name) for name in names if not is_about(name)]
    tables = table_files.choose_tables(file for file in candidates if str(file) in usual)
    if all(file.suffix.lower() == ".txt" for file in tables):
        tables = [file for file in candidates if str(file) not in usual and is_data_table(file)] or tables
    notes += say_unread(sorted(set(candidates) - set(tables)), tables)
    return tables + list(map(Path, filter(is_about, names))), notes


def match_sources(sources: Sequence[Source], labels: Collection[str]) -> tuple[list[Source], list[str]]:
    """Give all tables the same columns, and return them with notes on the files and columns that are left out.

    The widest table with a label spells the names. A table gets empty cells for a column that it lacks."""
    label_names = set(map(table_files.plain_name, labels))

    def has_label(source: Source) -> bool:
        return any(table_files.plain_name(name) in label_names for name in source.table.cells)

    def rank_source(source: Source) -> tuple[bool, int, int]:
        row_count, column_count = source.table.cells.shape
        return has_label(source), column_count, row_count

    names = list(max(sources, key=rank_source).table.cells)
    feature_names = [name for name in names if table_files.plain_name(name) not in label_names]
    all_names = [*names, *(name for source in sources for name in source.table.cells)]
    spellings = {table_files.plain_name(name): name for name in reversed(all_names)}
    spelled_names = list(dict.fromkeys([*names, *spellings.values()]))
    renamed = [replace(source, table=rename_columns(source.table, spelled_names)) for source in sources]
    kept, dropped_files = _keep_similar_sources(renamed, feature_names)
    labelled = list(filter(has_label, kept)) or kept
    names = list(dict.fromkeys([*names, *(name for source in labelled for name in source.table.cells)]))
    label_columns = [name for name in names if table_files.plain_name(name) in label_names]
    with_gaps = [name for name in names if any(name not in source.table.cells for source in labelled)]
    fillable = _choose_fillable(with_gaps, labelled, label_columns)
    filled_names = [name for name in with_gaps if name in fillable]
    dropped_names = [name for name in with_gaps if name not in fillable]
    kept_names = pd.Index(names).drop(dropped_names).tolist()

    notes = [note for source in kept for note in _list_file_notes(source.table)]
    if dropped_files:
        notes.append(f"tables with other columns are left out: {listed(dropped_files, most=3)}")
    if dropped_names:
        notes.append(f"columns that are not in all tables are left out: {listed(dropped_names, most=5)}")
    if filled_names:
        notes.append(f"columns that some tables lack have missing values there: {listed(filled_names, most=5)}")
    return [replace(source, table=select_columns(source.table, kept_names)) for source in kept], notes


def _keep_similar_sources(sources: Sequence[Source], feature_names: list[str]) -> tuple[list[Source], list[str]]:
    """Return the tables that have at least half of these features, and the file names of the others."""
    kept = []
    dropped_files = []
    for source in sources:
        shared_count = len(set(feature_names) & set(source.table.cells))
        if 2 * shared_count >= len(feature_names):
            kept.append(source)
        else:
            dropped_files.append(source.table.file.name)
    return kept, dropped_files


def _choose_fillable(names: Sequence[str], sources: Sequence[Source], labels: Sequence[str]) -> set[str]:
    """Return those of these columns that are worth their gaps: at least half of the rows have them, and so do some
    test rows. Whether a row has one must not give its class away, as it does where each file holds another class."""
    if not names:
        return set()
    row_count_S = np.array([len(source.table.cells) for source in sources])
    has_tests_S = np.array(["test" in list_row_parts(source.table, source.part) for source in sources])
    label_cells = [select_columns(source.table, labels).cells.apply(write_cells) for source in sources]
    classes_S = [set(cells.itertuples(index=False, name=None)) for cells in label_cells]
    are_classes = 0 < len(set().union(*classes_S)) <= FEW

    @cache
    def is_fillable(having: tuple[bool, ...]) -> bool:
        has_column_S = np.array(having)
        is_common = 2 * row_count_S[has_column_S].sum() >= row_count_S.sum()
        is_tested = has_tests_S[has_column_S].any() or not has_tests_S.any()
        with_it, without_it = (set().union(*compress(classes_S, chosen)) for chosen in (has_column_S, ~has_column_S))
        return bool(is_common and is_tested) and not (are_classes and with_it.isdisjoint(without_it))

    return {name for name in names if is_fillable(tuple(name in source.table.cells for source in sources))}


def _list_file_notes(table: Table) -> list[str]:
    """Return the notes on a table under the name of its file. Its separator is no news."""
    notes = [note for note in table.notes if get_kind(note) != NoteKind.SEPARATOR]
    return [f"{table.file.name}: {note}" for note in notes]


def rename_columns(table: Table, names: Sequence[str]) -> Table:
    """Return a table whose columns are spelled as ``names``, where they differ in letter case or blanks alone."""
    present = set(table.cells.columns.tolist())
    free = {table_files.plain_name(name): name for name in names if name not in present}
    known = set(names)
    unknown = {name: table_files.plain_name(name) for name in table.cells if name not in known}
    new = {name: free.pop(plain) for name, plain in unknown.items() if plain in free}
    types = {new.get(name, name): kind for name, kind in table.types.items()}
    return replace(table, cells=table.cells.rename(columns=new), types=types) if new else table


def select_columns(table: Table, names: Sequence[str]) -> Table:
    """Return a table with these columns; one that it lacks is empty."""
    if list(table.cells) == list(names):
        return table
    empty = pd.Series("", index=table.cells.index, dtype=object)
    return replace(table, cells=pd.DataFrame({name: table.cells.get(name, empty) for name in names}))


def join_cells(tables: Sequence[Table], column: Column) -> pd.Series:
    """Return the cells of a column in all tables."""
    cells_R = join_arrays(tables, column)
    return pd.Series(cells_R, dtype=cells_R.dtype, name=column.name, copy=True)


def join_arrays(tables: Sequence[Table], column: Column) -> np.ndarray:
    """Return the cells of :func:`join_cells` as an array, which nobody may change."""
    parts = [table.arrays[column.name] for table in tables]
    if len(parts) == 1:
        return parts[0]
    return np.concatenate(list(map(write_array, parts)) if len({part.dtype for part in parts}) > 1 else parts)


def tabulate_frame(frame: pd.DataFrame, style: CellStyle = USUAL_STYLE) -> Table:
    """Return a DataFrame as a table with names and declared types: numbers stay floats, and all else becomes text.
    Raises UsageError where two columns have one name."""
    check_column_count(FRAME, frame.shape[1])
    names = [table_files.one_line(str(name)) or f"column {k + 1}" for k, name in enumerate(frame.columns)]
    if len(set(names)) < len(names):
        twice = next(name for name in names if names.count(name) > 1)
        raise UsageError(f"the column {twice!r} of the DataFrame is duplicated: rename or delete one.")
    frame = frame.set_axis(names, axis=1).reset_index(drop=True)
    cells = pd.DataFrame({name: _convert_column(frame[name], style) for name in names}, index=frame.index)
    return Table(FRAME, cells, np.arange(len(frame)), "", types=table_files.find_types(frame))


def _convert_column(column: pd.Series, style: CellStyle) -> pd.Series:
    kind = column.dtype.kind
    if kind == "m":
        return column.dt.total_seconds()
    if kind == "f" and column.dtype.itemsize < 8:  # whose digits are fewer
        return pd.Series(column.to_numpy(np.float32, na_value=np.nan))
    if kind == "f" or kind in "iu" and not (column.abs() > EXACT).any():
        return pd.Series(column.to_numpy(np.float64, na_value=np.nan))
    check_cells(column, lambda row: f"{FRAME}, row {row} of {column.name}")
    if kind in "OS" and table_files.has_nested_values(column, style):
        return pd.Series(hold_cells(column), dtype=object)
    try:
        codes_R, values_D = pd.factorize(column)
    except TypeError:  # lists and the like
        codes_R, values_D = np.arange(len(column)), column
    return pd.Series(np.array([*map(write_cell, values_D), ""], dtype=object)[codes_R], dtype=object)
