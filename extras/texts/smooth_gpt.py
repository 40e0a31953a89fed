"""A language model whose influence scores predict retraining when it starts from random weights.

GPT-2's initial weights are so small that a few steps of Adam replace them, and LayerNorm magnifies each change of small
embeddings. Larger weights turn less in a step. A last layer that shared large embeddings would start with large logits,
so it has weights of its own, which start at zero.
"""

from __future__ import annotations

import torch
from torch import nn

from decentralized.extras.texts.transformer import Transformer, gpt
from decentralized.networks.architectures.smooth import Scale

TOKEN_GAIN, POSITION_GAIN, INPUT_GAIN = 15, 5, 4  # initial weights, as multiples of those of gpt
BRANCH_GAIN = 0.3  # of the inputs of the two layers of a block that add to the residual stream


def gpt_smooth(
    outputs: int, shape: tuple[int], vocabulary: int, layers: int = 4, heads: int = 4, width: int = 128
) -> Transformer:
    """Build ``gpt`` with larger initial weights, scaled residual branches and a last layer of its own."""
    model = gpt(outputs, shape, vocabulary, layers, heads, width)
    model.head.weight = nn.Parameter(torch.zeros_like(model.head.weight))
    with torch.no_grad():
        model.tokens.weight.mul_(TOKEN_GAIN)
        model.places.weight.mul_(POSITION_GAIN)
        for block in model.layers:
            for name in ("attention.take", "up"):
                block.get_parameter(f"{name}.weight").mul_(INPUT_GAIN)
            for name in ("attention.give", "down"):
                block.set_submodule(name, nn.Sequential(Scale(BRANCH_GAIN), block.get_submodule(name)))
    return model


gpt_smooth.takes = "texts"  # type: ignore[attr-defined]
gpt_smooth.learns = "language"  # type: ignore[attr-defined]
