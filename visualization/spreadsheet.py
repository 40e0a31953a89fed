"""Tables that people open in spreadsheets, as CSV files.

A spreadsheet computes a cell that begins with =, +, - or @, and names of files, classes and owners come from anywhere:
=HYPERLINK(...) would be a link. Such text gets an apostrophe before it; numbers stay as they are.
"""

from __future__ import annotations

import csv
import io
import math
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

from decentralized.storage.run_files import PathLike, write_atomically
from decentralized.utils.files import encode_csv, protect_cell as plain

if TYPE_CHECKING:
    import pandas as pd


def write_table(path: PathLike, rows: Iterable[Sequence[object]]) -> None:
    """Replace a file by these rows; floats have all their digits."""
    write_atomically(path, lambda file: file.write(encode_table(rows)))


def encode_frame(table: pd.DataFrame) -> bytes:
    """Return a table as the content of a CSV file. An unknown value is an empty cell."""
    return encode_table([list(table), *table.astype(object).where(table.notna(), "").to_numpy().tolist()])


def encode_table(rows: Iterable[Sequence[object]]) -> bytes:
    """Return these rows as the content of a CSV file."""
    lines = io.StringIO()
    writer = csv.writer(lines, lineterminator="\n")
    writer.writerows([cell if is_number(cell) else plain(str(cell)) for cell in row] for row in rows)
    return encode_csv(lines.getvalue())


def is_number(cell: object) -> bool:
    """Return whether a cell needs no search for a formula, which is slow. A spreadsheet would compute -inf."""
    return isinstance(cell, (int, float)) and cell != -math.inf
