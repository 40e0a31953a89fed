"""Batches of texts without padding, for a frozen network.

Rounding depends on the shape of a batch. So a batch holds texts of one length, and this length alone says how many. The
bits of a text's features then depend on no other text.

Legend: m texts, T tokens with padding, F features.
"""

from __future__ import annotations

import torch
from torch import Tensor

# The last batch of each length is filled up with copies, so larger batches waste more than they gain on a CPU.
TOKENS_IN_BATCH = 288
LONG_TEXT = 64  # tokens, from which a text goes alone: few others have its length, and a batch gains little
TEXTS_IN_GROUP = 4  # matrix products may round the rows beyond a multiple of four differently


def measure_lengths(tokens_mT: Tensor, padding: int) -> Tensor:
    """Return the length [m] of each text without the padding at its end. An empty text keeps one place."""
    place_T = torch.arange(1, tokens_mT.shape[1] + 1, dtype=torch.int32)
    return (place_T * (tokens_mT != padding)).amax(1).clamp(min=1)


def choose_batch_size(length: int) -> int:
    """Return how many texts of this length a CPU computes at once. A long text goes alone."""
    if length >= LONG_TEXT:
        return 1
    groups = round(TOKENS_IN_BATCH / (TEXTS_IN_GROUP * length))
    return max(1, TEXTS_IN_GROUP * groups)
