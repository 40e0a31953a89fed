"""Turn ``corrections=`` into a file: a DataFrame is written as CSV, so that a run can record and copy it."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd

from decentralized.extras.corrections.correction_file import COLUMNS
from decentralized.labels.label_listing import format_cell
from decentralized.utils.digest import digest_json
from decentralized.utils.errors import UsageError
from decentralized.utils.wording import plain_name
from decentralized.visualization.spreadsheet import write_table

EARLIER = "corrections"  # the key in ``attrs`` of the corrections of the run that was checked


def save_corrections(corrections: Any, results_dir: str | os.PathLike[str]) -> str:
    """Return the path of the corrections. A DataFrame is written into ``results_dir`` and named by its content."""
    if isinstance(corrections, str | os.PathLike):
        return os.path.expanduser(corrections)
    if not isinstance(corrections, pd.DataFrame):
        raise UsageError(
            f"corrections is a {type(corrections).__name__}: pass the path of a CSV file, or a DataFrame such as "
            "run.check_labels() returns."
        )
    table = corrections.rename(columns=lambda name: plain_name(str(name)).replace(" ", "_"))
    columns = [name for name in COLUMNS if name in table]
    rows = [{name: write_cell(name, cell) for name, cell in row.items()} for row in table[columns].to_dict("records")]
    if earlier := corrections.attrs.get(EARLIER):  # a selection of the rows must not lose them
        rows = add_earlier_rows(rows, earlier)
        columns = list(COLUMNS)
    lines = [columns, *([row.get(name, "") for name in columns] for row in rows)]
    path = Path(results_dir, f"corrections-{digest_json(lines)[:12]}.csv")
    if not path.exists():  # a stored run is bound to the bytes that its version wrote
        write_table(path, lines)
    return str(path)


def write_cell(column: Any, cell: Any) -> str:
    """Return a cell as text. A key of a MultiIndex is written as the sources of samples have it."""
    if column == "sample" and isinstance(cell, tuple):
        return str(cell)
    return format_cell(tuple(cell) if isinstance(cell, list | set | np.ndarray) else cell)


def add_earlier_rows(rows: list[dict[Any, str]], earlier: list[dict[str, str]]) -> list[dict[Any, str]]:
    """Return the rows, followed by the earlier corrections of the samples that they do not name."""
    key = ("source",) if rows and "source" in rows[0] else ("part", "sample")
    unnamed = {tuple(row[name] for name in key): row for row in earlier}
    merged = []
    for row in rows:
        before = unnamed.pop(tuple(row.get(name, "") for name in key), {})
        kept = {"original": before.get("label", row.get("label", "")), "leave_out": before.get("leave_out", "")}
        merged.append(kept | row)  # the columns may have been dropped, too
    return merged + [row | {"original": row["label"]} for row in unnamed.values()]
