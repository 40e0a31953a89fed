"""Samples as people see them: in plots, tables and records."""

from __future__ import annotations

import numpy as np
from torch import Tensor

from decentralized.data.core.arrays import Arrays
from decentralized.data.readers.tokens import Tokenizer
from decentralized.data.tables.table_files import one_line


def as_plotted(data: Arrays, inputs: Tensor) -> np.ndarray:
    """Inputs as plots take them: images with channels last, sequences as they are, and texts as text."""
    if data.vocabulary:
        return np.array(texts_of(data, inputs), dtype=object)
    return (inputs.movedim(1, -1) if data.pictures else inputs).numpy()


def texts_of(data: Arrays, tokens_kT: Tensor, longest: int | None = None) -> list[str]:
    """Each text on one line, of at most ``longest`` letters; numbers where nobody says what tokens stand for."""
    if "tokenizer" not in data.reading:
        return [" ".join(map(str, tokens_T)) for tokens_T in tokens_kT.tolist()]
    tokenizer = Tokenizer(data.reading["tokenizer"])
    texts = (one_line(tokenizer.text(tokens_T)) for tokens_T in tokens_kT.tolist())
    return [text if longest is None or len(text) <= longest else f"{text[: longest - 1]}…" for text in texts]
