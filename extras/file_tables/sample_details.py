"""Collect the details of images, clips and texts: the further columns of their tables, which may name persons."""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Iterable, Sequence
from pathlib import Path

import pandas as pd

from decentralized.data.core.arrays import ReadOptions
from decentralized.data.core.earlier_runs import leave_out_runs
from decentralized.data.labelling.sample_list import Found, get_stem
from decentralized.extras.annotations.annotation_columns import OF_EACH_ANNOTATOR, find_annotation_columns, find_columns
from decentralized.extras.file_tables.file_index import FileIndex
from decentralized.extras.file_tables.table_of_files import (
    MOST_TABLES,
    find_file_rows,
    list_label_tables,
    read_label_table,
)
from decentralized.extras.tables.columns.row_sources import tabulate_frame
from decentralized.extras.tables.files.notation import write_cells
from decentralized.extras.tables.roles.column_roles import ColumnRoles, find_name
from decentralized.utils.errors import UsageError


def read_array_details(arrays: pd.DataFrame, options: ReadOptions) -> pd.DataFrame | None:
    """Return the details of samples that are given as arrays, as text."""
    return select_details(tabulate_frame(arrays).cells, (), options)


def select_details(cells: pd.DataFrame, used: Collection[str | None], options: ReadOptions) -> pd.DataFrame:
    """Return the cells as text, without the ``used`` columns and those about annotators. The groups always stay."""
    cells = cells.loc[:, ~cells.columns.duplicated()]
    group = find_name(list(cells), [options.group_column])
    names = [name for name in cells if name not in used or name == group]
    details = pd.DataFrame({name: write_cells(cells[name]) for name in names}, index=cells.index, dtype=object)
    of_annotators = {*find_annotation_columns(details), *find_columns(details, OF_EACH_ANNOTATOR)} - {group}
    return details.drop(columns=list(of_annotators))


def list_used(roles: ColumnRoles) -> set[str | None]:
    """Return the columns that are no details. An owner column is left to the caller, since it may be a guess."""
    return {*roles.labels, *roles.checked, *roles.contents, *roles.bookkeeping, roles.part}


def join_details(tables: Iterable[pd.DataFrame], samples: Sequence[str]) -> pd.DataFrame:
    """Return a row for each sample, from tables that are indexed by samples. The first filled cell counts."""
    joined = pd.concat(list(tables))
    if not joined.index.is_unique:
        joined = joined.mask(joined == "").groupby(level=0).first()
    joined = joined.reindex(samples).astype(object)
    return joined.where(joined.notna(), "")


def read_file_details(path: Path, found: Found, options: ReadOptions) -> pd.DataFrame | None:
    """Return the details of each file, from the tables beside them that name files; None without such tables."""
    usual, further = list_label_tables(leave_out_runs(path, found.beside)[0])
    if len(usual) > MOST_TABLES:  # most of these describe one file each
        usual = [file for file in usual if not file.lower().endswith(".txt")][:MOST_TABLES]
    if not usual and not further:
        return None
    files = [sample.file for sample in found.samples]
    stems = set(map(get_stem, files))
    index = FileIndex(path, files) if len(stems) < len(files) else None
    tables = []
    for file in (*usual, *further):
        with contextlib.suppress(UsageError):  # it may be about anything
            table = read_label_table(Path(file), stems, options.label_column)
            if rows := find_file_rows(table, stems, options.label_column, index, notes=[]):
                used = {*list_used(rows.roles), options.owner_column}
                tables.append(select_details(rows.name_columns(rows.others), used, options).set_axis(rows.key_R))
    if not tables:
        return None
    return join_details(tables, files if index else list(map(get_stem, files))).set_axis(files)
