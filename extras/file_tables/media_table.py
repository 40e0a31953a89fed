"""Images or audio clips whose bytes lie in the cells of a table, as the Hugging Face hub serves them in Parquet.

They are decoded as the files of a folder are. Legend: R rows.
"""

from __future__ import annotations

import io
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

import numpy as np
import pandas as pd
from PIL import Image

from decentralized.data.core.arrays import Arrays, ReadOptions
from decentralized.data.core.file_search import files_under, listed, say_skipped
from decentralized.data.core.held_files import HeldFile
from decentralized.data.labelling.sample_list import Found, Kind, Sample
from decentralized.data.labelling.sample_parts import divide
from decentralized.data.readers.image_files import PICTURE_FORMATS
from decentralized.data.readers.labelled_folder import decode_samples
from decentralized.extras.file_tables.sample_details import list_used, select_details
from decentralized.extras.file_tables.table_of_files import list_samples, read_label_columns
from decentralized.extras.tables.columns.cell_counts import FEW
from decentralized.extras.tables.columns.description import Column
from decentralized.extras.tables.columns.row_parts import read_owners
from decentralized.extras.tables.columns.row_sources import Source, prepare_sources, read_sources
from decentralized.extras.tables.files.headers import name_table
from decentralized.extras.tables.files.nested_cells import FEW_CELLS, read_cell
from decentralized.extras.tables.files.table_files import Table, read_table
from decentralized.extras.tables.files.unread_files import is_data_table
from decentralized.extras.tables.roles import label_columns
from decentralized.extras.tables.roles.column_roles import ColumnRoles, RoleRequest, check_column_flags, decide_roles
from decentralized.utils.errors import MissingPackage, UsageError
from decentralized.utils.process.notes import get_fact

SOUND = (b"RIFF", b"fLaC", b"OggS", b"ID3", b"\xff\xfb", b"\xff\xf3", b"FORM", b".snd", b"caff")  # how clips begin
MOST_TABLES = 3  # that are looked into


def find_media_columns(table: Table) -> dict[str, str]:
    """Return the columns of a table with names that hold images or clips, each with the data set that reads them."""
    readers = {}
    for name, column in table.cells.items():
        files = [file for file in map(read_cell, column[column != ""].iloc[:FEW_CELLS]) if isinstance(file, HeldFile)]
        if any(map(_is_image, files)):
            readers[name] = "imagefolder"
        elif any(file.content.startswith(SOUND) for file in files):
            readers[name] = "audiofolder"
    return readers


def _is_image(file: HeldFile) -> bool:
    try:
        with Image.open(io.BytesIO(file.content), formats=PICTURE_FORMATS):
            return True
    except Exception:  # PIL raises many kinds of errors for other bytes
        return False


def list_media_columns(path: Path, kind: Kind) -> list[str]:
    """Return the columns with files of this kind in the first table at a path that has any.

    Raises MissingPackage if the samples can only be in tables that need pyarrow, and it is not installed."""
    files = [path] if path.is_file() else sorted(map(Path, files_under(path)))
    if any(file.suffix.lower() in kind.suffixes for file in files if file.parent != path):
        return []
    tables = [file for file in files if file.suffix.lower() != ".txt" and is_data_table(file)]
    needs_pyarrow = all(file.suffix.lower() in (".parquet", ".arrow") for file in tables)
    has_loose_files = any(file.suffix.lower() in kind.suffixes for file in files)
    for file in tables[:MOST_TABLES]:
        try:
            readers = find_media_columns(name_table(read_table(file, beginning=True)))
        except UsageError as error:
            if isinstance(error.__cause__, ImportError) and needs_pyarrow and not has_loose_files:
                raise MissingPackage(str(error)) from error
            continue  # the reader of folders says what is wrong
        if names := [name for name, reader in readers.items() if reader == kind.dataset]:
            return names
    return []


def list_files_in_table(path: str) -> list[HeldFile]:
    """Return the images or clips in a table of new samples, each called by its place."""
    table = name_table(read_table(Path(path)))
    for name in find_media_columns(table):
        rows = zip(table.line_R.tolist(), map(read_cell, table.cells[name]), strict=True)
        return [file.rename(f"{path}, line {line}") for line, file in rows if isinstance(file, HeldFile)]
    raise UsageError(f"{path} has no column of images or clips: give their files or their folder.")


def read_media_tables(path: Path, options: ReadOptions, kind: Kind) -> Arrays | None:
    """Read the files in the tables at a path; None where these have none of this kind."""
    names = list_media_columns(path, kind)
    if not names:
        return None
    kind = replace(kind, test_advice="to choose them, add a table test, or a column split")

    # 1. Read the tables. Their files wait on the disk.
    request = RoleRequest("media", options, media=names[:1])
    sources, notes = read_sources(path, request.label_names)
    sources, roles, column_notes = prepare_sources(sources, request)
    cells = pd.concat([source.table.cells for source in sources], ignore_index=True)
    if names[0] not in cells:
        raise UsageError(f"{kind.dataset}: not all tables in {path} have the column {names[0]!r}: remove the others")

    # 2. Give each row its label and its part.
    check_column_flags(list(cells), options, "label_column", "owner_column")
    labels = roles.labels
    if not labels:
        raise UsageError(
            f"{kind.dataset}: {path} has the columns {listed(list(cells), most=8)}: choose the labels with "
            "--label_column"
        )
    found = Found([], [], notes=[_say_columns(cells, roles, kind), *notes])
    found.notes += map(get_fact, column_notes)  # their flags are for other tables
    _add_samples(found, sources, request, _read_labels(cells, labels, found.notes), kind)
    if not found.samples:
        raise UsageError(f"{kind.dataset}: no row of {path} has both an {kind.one} and a label in {labels[0]!r}")
    divide(path, found, kind, by_hand=False, is_of_team=options.may_have_one_class)
    found.samples.sort(key=lambda sample: sample.part == "test")

    # 3. Decode the files.
    cells = cells.set_axis([place for source in sources for place in source.name_rows()])
    found.details = select_details(cells, {*list_used(roles), *names, roles.owner}, options)
    if roles.owner is None:
        return decode_samples(path, found, options, kind)
    return _add_owners(decode_samples(path, found, options, kind, cells[roles.owner]), cells[roles.owner])


def _say_columns(cells: pd.DataFrame, roles: ColumnRoles, kind: Kind) -> str:
    """Say which columns are read, and which are not."""
    labels = listed(list(roles.labels), most=5)
    note = f"{kind.many} are read from the column {roles.content}, and their labels from {labels}"
    unused = [name for name in cells if name not in (roles.content, roles.owner, roles.part, *roles.labels)]
    return f"{note}; left out: {listed(unused, most=5)}" if unused else note


def _read_labels(cells: pd.DataFrame, labels: Sequence[str], notes: list[str]) -> list[Sample]:
    """Return the label of each row, '' where it has none. Refuse a column in which most rows differ."""
    if len(labels) > 1:
        return read_label_columns(cells, labels)
    samples = list_samples(cells[labels[0]].tolist())
    if any(sample.findings for sample in samples):
        return samples
    classes, class_notes = label_columns.read_classes([sample.label for sample in samples])
    if 2 * len(set(classes)) > max(len(classes), 2 * FEW):
        raise UsageError(f"the column {labels[0]!r} has too many values for classes: set another with --label_column")
    notes += class_notes
    return [Sample("", name) for name in classes]


def _add_samples(found: Found, sources: list[Source], request: RoleRequest, rows: list[Sample], kind: Kind) -> None:
    """Add the rows that have a file and a label, each called by its place, and name the others."""
    place_R = [place for source in sources for place in source.name_rows()]
    part_R: list[str] = []
    cell_R: list[str] = []
    for source in sources:
        roles = decide_roles([source.table], request)
        cells = source.table.cells
        part_R += label_columns.read_part_column(cells, roles.part, source.part, source.name_rows(), found.notes)
        cell_R += cells[roles.content].tolist()
    without_file, without_label = [], []
    for place, part, file, row in zip(place_R, part_R, map(read_cell, cell_R), rows, strict=True):
        if not isinstance(file, HeldFile):
            without_file.append(place)
        elif not row.label:
            without_label.append(place)
        else:
            found.samples.append(replace(row, file=file.rename(place), part=part))
    found.skipped += say_skipped(without_file, f"without an {kind.one}", f"rows without an {kind.one}")
    found.skipped += say_skipped(without_label, "without a label", "rows without a label")


def _add_owners(arrays: Arrays, owner_R: pd.Series) -> Arrays:
    """Return the data with the owners that a column names."""
    column = Column(str(owner_R.name), "owner")
    places = [*arrays.sources, *arrays.test_sources]
    is_test = np.arange(len(places)) >= len(arrays.sources)
    owners, test_owners, notes = read_owners(column, owner_R[places].reset_index(drop=True), is_test)
    return replace(arrays, owners=owners, test_owners=test_owners, notes=(*arrays.notes, *notes))
