"""Write the rows of a table as people read them, with the names of their columns.

Legend: k rows, F features, W words.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

import numpy as np

from decentralized.data.core.kinds import LONGEST
from decentralized.extras.tables.columns.description import Column, read_column
from decentralized.extras.tables.columns.encoding import write_value
from decentralized.utils.wording import one_line


def describe_rows(columns: Iterable[Mapping[str, Any] | str], rows_kF: np.ndarray) -> list[str]:
    """Return the cells of each row on one line. Read only the columns that fit, since a row may have thousands."""
    texts = [""] * len(rows_kF)
    start = 0
    for column in map(read_column, columns):
        end = start + len(column.features)
        beginning = f"{'; ' if start else ''}{one_line(f'{column.name} =')} "
        values = write_column(column, rows_kF[:, start:end])
        texts = [f"{text}{beginning}{value}" for text, value in zip(texts, values, strict=True)]
        if all(len(text) > LONGEST for text in texts):
            break
        start = end
    return [text if len(text) <= LONGEST else f"{text[: LONGEST - 1]}…" for text in texts]


def write_column(column: Column, features_kF: np.ndarray) -> list[str]:
    """Return the value of a column in each row, from its features."""
    if column.kind == "category":
        words = [*map(one_line, column.values), "?"]
        is_word_kW = np.column_stack([features_kF[:, : len(column.values)] == 1, np.ones(len(features_kF), bool)])
        return [words[place] for place in is_word_kW.argmax(1).tolist()]
    values = features_kF[:, 0].tolist()
    if column.kind != "number":
        return [write_value(column, value) for value in values]
    return [f"{value:.7g}" if abs(value) < 1e7 else write_value(column, value) for value in values]  # saves calls
