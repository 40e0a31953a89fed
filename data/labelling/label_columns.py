"""Find the columns of labels, owners and parts in tables, and compare labels by value."""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Iterable, Sequence

import pandas as pd

from decentralized.data.labelling.sample_list import PART_COLUMNS, PARTS
from decentralized.data.tables.cell_values import MISSING
from decentralized.data.tables.table_files import plain_name
from decentralized.utils.errors import unknown_name

WHOLE = re.compile(r"([+-]?\d+)(?:[.,]0*)?")  # pandas writes 1 as 1.0 where another value of the column is missing


def normalize_labels(labels: Sequence[str], is_minus_missing: bool = True) -> list[str]:
    """Return the labels, '' where there is none. Where all are whole numbers, 1.0 is 1, words such as NaN say that a
    sample has no label, and so does -1 beside 0 if ``is_minus_missing``, as in texts of Hugging Face."""
    plain = [unicodedata.normalize("NFC", label).strip() for label in labels]
    numbers = {label: WHOLE.fullmatch(label) for label in set(plain) if label.lower() not in MISSING}
    if not numbers or not all(numbers.values()):
        return plain
    values = {label: str(int(found[1])) for label, found in numbers.items() if found}
    if is_minus_missing and {"0", "-1"} <= set(values.values()):
        values = {label: "" if value == "-1" else value for label, value in values.items()}
    return [values.get(label, "") for label in plain]


def find_column(cells: pd.DataFrame, asked: str | None, known: Iterable[str], flag: str) -> str | None:
    """Return the column that a flag names, or the first one with a known name. Raises UsageError where the flag names
    none."""
    names = {plain_name(str(name)): str(name) for name in cells}
    if asked is None:
        return next((names[name] for name in known if name in names), None)
    if plain_name(asked) not in names:
        raise unknown_name(f"--{flag}", asked, list(names.values()))
    return names[plain_name(asked)]


def find_label_columns(cells: pd.DataFrame, asked: str | None, known: Iterable[str]) -> list[str]:
    """Return the column that --label_column names, or several with a comma between them; else the first one with a
    known name, or none."""
    if asked is None or "," not in asked or plain_name(asked) in map(plain_name, map(str, cells)):
        found = find_column(cells, asked, known, "label_column")
        return [] if found is None else [found]
    columns = [find_column(cells, part, (), "label_column") for part in asked.split(",") if part.strip()]
    return [name for name in dict.fromkeys(columns) if name is not None]


def read_parts(cells: pd.DataFrame, part: str) -> list[str]:
    """Return the part of each row: that of the table, or what a column says where all its words are names of parts."""
    for name in cells:
        if not part and plain_name(str(name)) in PART_COLUMNS:
            words = cells[name].str.lower()
            if set(words) <= PARTS.keys():
                return words.map(PARTS).tolist()
    return [part] * len(cells)
