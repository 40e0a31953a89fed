"""Choose the columns of a table for a paper: those that tell its runs apart."""

from __future__ import annotations

from collections.abc import Sequence

from decentralized.visualization.reading.run_names import get_given_name
from decentralized.visualization.reading.run_rows import Row
from decentralized.visualization.reading.varied_settings import choose_settings, find_alike


def choose_columns(rows: Sequence[Row]) -> list[str]:
    """Return the default columns: the settings that differ, and the result.

    Names are there where a user gave them all, or where no setting tells two rows apart.
    """
    columns = choose_settings(rows)
    if all(map(get_given_name, rows)) or any(find_alike(rows, columns)):
        columns.insert(0, "run_name")
    elif not columns:  # a single run
        columns.append("data")
    columns.append("result")
    if any(len(row.values) > 1 for row in rows):
        columns.append("seeds")
    return columns
