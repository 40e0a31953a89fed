"""Find out whether a network gives the same features for a text without its padding.

Legend: T tokens with padding, F features.
"""

from __future__ import annotations

import torch
from torch import nn

from decentralized.extras.hub.hub_wrappers import TextClassifier
from decentralized.extras.texts.transformer import Transformer


def find_ignored_padding(body: nn.Module, T: int) -> int | None:
    """Return the token that pads texts, if the network gives the same features without it. FNet, for one, does not."""
    if not isinstance(body, TextClassifier | Transformer):
        return None
    padded_1T = torch.full((1, T), body.filling)
    padded_1T[0, 0] = body.filling // 2  # any word
    padded_1F = body(padded_1T)
    try:
        unpadded_1F = body(padded_1T[:, :1])
    except RuntimeError:  # it pools neighbouring tokens, and needs more of them
        return None
    is_ignored = (padded_1F - unpadded_1F).norm() <= 1e-4 * padded_1F.norm()
    return body.filling if is_ignored else None
