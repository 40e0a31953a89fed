"""Samples as people see them: in plots, tables and records."""

from __future__ import annotations

from collections.abc import Iterable

import numpy as np
from torch import Tensor

from decentralized.data.columns.description import Column, read_column
from decentralized.data.columns.encoding import write_value
from decentralized.data.core.arrays import Arrays
from decentralized.data.readers.tokens import Tokenizer, identify_tokens
from decentralized.data.tables.table_files import one_line

LONGEST = 400  # letters of a text or a row


def as_plotted(data: Arrays, inputs: Tensor) -> np.ndarray:
    """Inputs as plots take them: images with channels last, sequences as they are, and texts as text."""
    if data.vocabulary:
        return np.array(texts_of(data, inputs), dtype=object)
    return (inputs.movedim(1, -1) if data.pictures else inputs).numpy()


def texts_of(data: Arrays, tokens_kT: Tensor, longest: int | None = None) -> list[str]:
    """Each text on one line, of at most ``longest`` letters; numbers where nobody says what tokens stand for.

    With ``longest`` the texts are for people, so those of the data set are given as they were written."""
    if "tokenizer" not in data.reading:
        return [" ".join(map(str, tokens_T)) for tokens_T in tokens_kT.tolist()]
    tokenizer = Tokenizer(data.reading["tokenizer"])
    texts = (one_line(tokenizer.text(tokens_T)) for tokens_T in tokens_kT.tolist())
    if longest is not None and data.wordings:
        names = (identify_tokens(tokens_T, data.vocabulary - 1) for tokens_T in tokens_kT.cpu().numpy())
        texts = (data.wordings.get(name, text) for name, text in zip(names, texts, strict=True))
    return [text if longest is None or len(text) <= longest else f"{text[: longest - 1]}…" for text in texts]


def describe_inputs(data: Arrays, inputs_k: Tensor) -> list[str]:
    """Return texts, and rows of a table with the names of their columns, each on a line; '' for other samples."""
    if data.vocabulary:
        return texts_of(data, inputs_k, LONGEST)
    if data.pictures or inputs_k.shape[1] != 1:
        return [""] * len(inputs_k)
    names = data.reading.get("columns") or [f"x{f}" for f in range(inputs_k.shape[2])]
    return describe_rows(map(read_column, names), inputs_k[:, 0].cpu().numpy())


def describe_rows(columns: Iterable[Column], rows_kF: np.ndarray) -> list[str]:
    """Return the cells of each row on one line. Read only the columns that fit, since a row may have thousands."""
    texts = [""] * len(rows_kF)
    start = 0
    for column in columns:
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
