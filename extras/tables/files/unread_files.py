"""Tell which files of a folder are tables of samples, and name those that are not read."""

from __future__ import annotations

import contextlib
import lzma
import re
import zlib
from collections.abc import Sequence
from pathlib import Path

from decentralized.data.core.file_search import PACKED, SUFFIXES, listed, suffix_of
from decentralized.extras.tables.files.table_files import RARE_SUFFIXES, RECORDS

FORMATS = "tables can be CSV, JSON, JSON Lines, Excel, Parquet, Arrow or ARFF"
# An array of objects, also below a first key, or an object in the first line and the beginning of another.
OF_RECORDS = re.compile(rb'\W*?(?:\{\s*"[^"]*"\s*:\s*)?\[\s*\{|\W*?\{.*\}\s*\n\s*\{')
OF_DATASETS = re.compile(r"state\.json|dataset_(?:infos?|dict)\.json|readme\.md|thumbs\.db", re.IGNORECASE)
BEGINNING = 2**20  # bytes


def is_data_table(file: Path) -> bool:
    """Return whether a file is a table by its name, which may be that of a packed one. A .json file must have records,
    since most hold settings."""
    if suffix_of(file) != ".json":
        return suffix_of(file) in (*SUFFIXES, *RECORDS) and file.is_file()
    if OF_DATASETS.fullmatch(file.name) or not file.is_file():
        return False
    damaged = (OSError, EOFError, zlib.error, lzma.LZMAError)
    with contextlib.suppress(*damaged), PACKED.get(file.suffix.lower(), open)(file, "rb") as opened:
        return OF_RECORDS.match(opened.read(BEGINNING)) is not None
    return False


def say_unread(files: Sequence[Path], tables: Sequence[Path]) -> list[str]:
    """Return notes on files that are not read. ``tables``: those beside them that are."""
    files = [file for file in files if not OF_DATASETS.fullmatch(file.name)]
    other_tables = [file.name for file in files if is_data_table(file) or suffix_of(file) in RARE_SUFFIXES]
    others = sorted({file.name for file in files} - set(other_tables))
    notes = []
    if other_tables and tables:
        notes.append(
            f"tables in another format than {listed([tables[0].name], most=1)} are left out: "
            f"{listed(other_tables, most=3)}; save all in one format"
        )
    if others:
        notes.append(f"files that are no tables of samples are left out: {listed(others, most=3)}")
    return notes
