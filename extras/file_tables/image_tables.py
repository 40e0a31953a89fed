"""Read images that lie in tables: as the bytes of their files, or as pixels."""

from __future__ import annotations

import contextlib
from pathlib import Path

from decentralized.data.core.arrays import Arrays, ReadOptions
from decentralized.data.core.file_search import find_files, is_table, suffix_of
from decentralized.data.readers.image_folders import IMAGES
from decentralized.extras.file_tables.media_table import list_files_in_table, read_media_tables
from decentralized.extras.file_tables.pixel_table import list_pixel_rows, read_pixel_tables
from decentralized.extras.tables.files.table_files import RECORDS
from decentralized.utils.errors import UsageError


def read_image_tables(path: Path, options: ReadOptions) -> Arrays | None:
    """Return the images in the tables at a path, or None if these have none."""
    if in_cells := read_media_tables(path, options, IMAGES):
        return in_cells
    has_only_tables = False
    with contextlib.suppress(UsageError):  # the reader of folders says what is wrong
        has_only_tables = path.is_file() or not find_files(path, IMAGES.suffixes)[0]
    return read_pixel_tables(path, options) if has_only_tables else None


def list_rows_as_files(file: str, kind: str) -> list[str]:
    """Return a file for each row of a table, and any other file as it is. ``kind``: images or audio."""
    if not is_table(Path(file)) and suffix_of(Path(file)) not in RECORDS:
        return [file]
    return [*((kind == "images" and list_pixel_rows(file)) or list_files_in_table(file))]
