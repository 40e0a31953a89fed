"""manifest.csv as a table: what its columns and rows are, how it is read, checked and written.

    file,labels,group,split
    a/1.jpg,cat|dog,anna,train
    b/2.jpg,?cat,ben,test

``file`` lies in the folder; ``labels`` are separated by ``|``, '?cat' says that nobody knows whether it is there, an
empty cell that none is; ``group`` (who owns the picture) may be left out. ``split`` is train, val or test; where no row
is val, main.py takes its --val_fraction of the training rows. ``sha256``, ``width`` and ``height`` (pixels), which
``python -m data.index`` writes, may be there; no run reads them.
"""

from __future__ import annotations

import csv
import os
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from decentralized.data.core.file_search import displayable
from decentralized.extras.tables.files.table_files import Table, read_table
from decentralized.utils.errors import UsageError
from decentralized.utils.files import replaced
from decentralized.utils.wording import plain_name

COLUMNS = ("file", "labels", "group", "split", "sha256", "width", "height")
NOT_READ = {"sha256", "width", "height"}
OPTIONAL = {"group", *NOT_READ}
SPLITS = ("train", "val", "test")


@dataclass(frozen=True)
class Row:
    """A row: the picture's path from the folder, what is there, what nobody knows, the owner ('': not said)."""

    number: int
    file: str
    labels: frozenset[str]
    unknown: frozenset[str]
    group: str
    split: str


def write_table(file: Path, rows: Iterable[Sequence[object]], header: Sequence[str] = COLUMNS) -> None:
    """Write a table, atomically. Raises OSError where the disk refuses; then an old one stays."""
    with replaced(file) as temporary, open(temporary, "w", encoding="utf-8", newline="") as lines:
        writer = csv.writer(lines, lineterminator="\n")
        writer.writerow(header)
        writer.writerows(rows)


def checked_rows(table: Table) -> list[Row]:
    """The rows, each checked by itself, and no file in two of them."""
    rows, seen = [], {}
    for number, cells in table.rows():
        try:
            row = _row(number, cells)
            if row.file in seen:
                raise ValueError(f"{row.file!r} is duplicated: it is also in line {seen[row.file]}")
        except ValueError as error:
            raise UsageError(f"imagefolder: line {number} of {table.file}: {error}") from error
        seen[row.file] = number
        rows.append(row)
    return rows


def manifest_of(file: Path) -> Table:
    """The table, which may have further columns. Raises UsageError for what is none."""
    try:
        table = read_table(file, whole=True).with_names([name for name in COLUMNS if name not in OPTIONAL])
    except UsageError as error:
        raise UsageError(f"imagefolder: {error}") from error
    names = [plain_name(name) if plain_name(name) in COLUMNS else name for name in table.cells]
    twice = [name for name in names if names.count(name) > 1]
    if twice:
        raise UsageError(f"imagefolder: {file}: the column {twice[0]!r} is duplicated: delete one")
    return replace(table, cells=table.cells.set_axis(names, axis=1))


def _row(number: int, cells: dict[str, str]) -> Row:
    """Raises ValueError, saying what is wrong."""
    file, split = cells["file"].removeprefix(".\\"), cells["split"].lower()
    parts = Path(file).parts
    if not file or os.path.isabs(file) or ".." in parts:
        raise ValueError(f"{file!r} is not a path inside the folder")
    if any(part.startswith(".") for part in parts):  # as everywhere; and the cache would not see them change
        raise ValueError(f"{file!r} is a hidden file (its name begins with a dot): rename it")
    if split not in SPLITS:
        raise ValueError(f"the split is {split!r}, but must be train, val or test")
    labels, unknown = [], []
    for label in cells["labels"].split("|") if cells["labels"] else []:
        name = displayable(label.strip().removeprefix("?")).strip()
        if not name or "\0" in name:
            raise ValueError(f"{cells['labels']!r} contains an empty label")
        (unknown if label.strip().startswith("?") else labels).append(name)
    if len(set(labels + unknown)) < len(labels + unknown):
        raise ValueError(f"{cells['labels']!r} contains a label twice")
    group = displayable(cells.get("group", ""))
    return Row(number, os.path.normpath(file), frozenset(labels), frozenset(unknown), group, split)
