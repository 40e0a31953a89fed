"""Read the columns that pandas, pyarrow and Spark move into the names of folders, as in site=bonn/part-0.parquet."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from urllib.parse import unquote

import pandas as pd

from decentralized.extras.tables.files.table_files import Table
from decentralized.utils.wording import one_line, plain_name

NO_VALUE = "__HIVE_DEFAULT_PARTITION__"  # what these programs write for an empty cell


def read_folder_columns(file: Path) -> dict[str, str]:
    """Return the name and the value of each folder NAME=VALUE in the path of a file."""
    columns = {}
    for folder in file.parent.parts:
        name, sign, value = folder.partition("=")
        name = one_line(unquote(name))
        if name and sign:
            columns[name] = "" if value == NO_VALUE else one_line(unquote(value))
    return columns


def add_folder_columns(table: Table, columns: Mapping[str, str]) -> Table:
    """Return a table with further columns of one value each. A column that the table has itself stays as it is."""
    own_names = set(map(plain_name, table.cells))
    added = {name: value for name, value in columns.items() if plain_name(name) not in own_names}
    if not added:
        return table
    cells = pd.DataFrame(added, index=table.cells.index, dtype=object)
    return replace(table, cells=pd.concat([table.cells, cells], axis=1))
