"""Samples as people see them: in plots, tables and records."""

from __future__ import annotations

import numpy as np
from torch import Tensor

from decentralized.data.core.arrays import Arrays
from decentralized.utils.registry import call_extra

LONGEST = 400  # letters of a text or a row


def as_plotted(data: Arrays, inputs: Tensor) -> np.ndarray:
    """Inputs as plots take them: images with channels last, sequences as they are, and texts as text."""
    if data.vocabulary:
        return np.array(call_extra("spell_texts", data, inputs), dtype=object)
    return (inputs.movedim(1, -1) if data.pictures else inputs).numpy()


def describe_inputs(data: Arrays, inputs_k: Tensor) -> list[str]:
    """Return texts, and rows of a table with the names of their columns, each on a line; '' for other samples."""
    if data.vocabulary:
        return call_extra("spell_texts", data, inputs_k, LONGEST)
    if data.pictures or inputs_k.shape[1] != 1:
        return [""] * len(inputs_k)
    names = data.reading.get("columns") or [f"x{f}" for f in range(inputs_k.shape[2])]
    return call_extra("describe_rows", names, inputs_k[:, 0].cpu().numpy())
