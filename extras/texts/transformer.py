"""Transformers over tokens (Vaswani et al. 2017): an encoder that classifies texts, and a decoder that models language.

Both are pre-norm with learned positions, as GPT-2 (Radford et al. 2019). The last token of a vocabulary is no text: it
fills up what comes after a text's end, where the encoder does not look. The decoder looks back only, and its last layer
has the weights of its embedding.

Legend: B batch, T tokens, W width, V vocabulary, C classes.
"""

from __future__ import annotations

import torch
import torch.nn.functional as F
from torch import Tensor, nn

from decentralized.utils.errors import UsageError

SCALE = 0.02  # of the first weights, as in GPT-2


class Attention(nn.Module):
    """Attention of several heads. ``causal``: each place sees what comes before it, and itself."""

    def __init__(self, width: int, heads: int, causal: bool):
        super().__init__()
        self.heads, self.causal = heads, causal
        self.take, self.give = nn.Linear(width, 3 * width), nn.Linear(width, width)

    def forward(self, x_BTW: Tensor, there_B11T: Tensor | None) -> Tensor:
        """[B, T, W]; ``there_B11T``: at which places it looks (None: at all)."""
        parts = self.take(x_BTW).chunk(3, -1)
        query, key, value = (part.unflatten(-1, (self.heads, -1)).transpose(1, 2) for part in parts)
        found = F.scaled_dot_product_attention(query, key, value, there_B11T, is_causal=self.causal)
        return self.give(found.transpose(1, 2).flatten(2))


class Block(nn.Module):
    """Attention and two linear layers, each added to what comes in."""

    def __init__(self, width: int, heads: int, causal: bool):
        super().__init__()
        self.norm_1, self.attention = nn.LayerNorm(width), Attention(width, heads, causal)
        self.norm_2, self.up, self.down = nn.LayerNorm(width), nn.Linear(width, 4 * width), nn.Linear(4 * width, width)

    def forward(self, x_BTW: Tensor, there_B11T: Tensor | None) -> Tensor:
        """[B, T, W]."""
        x_BTW = x_BTW + self.attention(self.norm_1(x_BTW), there_B11T)
        return x_BTW + self.down(F.gelu(self.up(self.norm_2(x_BTW))))


class Transformer(nn.Module):
    """Blocks on embedded tokens, and a linear layer. ``causal``: it gives outputs at each place, for what comes next;
    else for the whole text, by the mean over its places."""

    def __init__(self, outputs: int, vocabulary: int, steps: int, layers: int, heads: int, width: int, causal: bool):
        super().__init__()
        if width % heads:
            raise UsageError(f"--width {width} must be a multiple of --heads {heads}.")
        self.causal, self.filling = causal, vocabulary - 1
        self.tokens, self.places = nn.Embedding(vocabulary, width), nn.Embedding(steps, width)
        self.layers = nn.ModuleList(Block(width, heads, causal) for _ in range(layers))
        self.norm, self.head = nn.LayerNorm(width), nn.Linear(width, outputs, bias=not causal)
        for name, parameter in self.named_parameters():
            if parameter.dim() > 1:
                last = name.endswith(("give.weight", "down.weight"))  # so that depth does not add up
                nn.init.normal_(parameter, std=SCALE / (2 * layers) ** 0.5 if last else SCALE)
            elif name.endswith("bias"):
                nn.init.zeros_(parameter)
        if causal:
            self.head.weight = self.tokens.weight

    def forward(self, tokens_BT: Tensor) -> Tensor:
        """Outputs [B, C], or [B, T, V]."""
        place_T = torch.arange(tokens_BT.shape[1], device=tokens_BT.device)
        x_BTW = self.tokens(tokens_BT) + self.places(place_T)
        there_BT = (tokens_BT != self.filling) | (place_T == 0)  # an empty text has one place all the same
        there_B11T = None if self.causal else there_BT[:, None, None]
        for block in self.layers:
            x_BTW = block(x_BTW, there_B11T)
        x_BTW = self.norm(x_BTW)
        if self.causal:
            return self.head(x_BTW)
        there_BT1 = there_BT[..., None].to(x_BTW.dtype)
        return self.head((x_BTW * there_BT1).sum(1) / there_BT1.sum(1))


def transformer(
    outputs: int, shape: tuple[int], vocabulary: int, layers: int = 4, heads: int = 4, width: int = 128
) -> Transformer:
    """An encoder that classifies texts."""
    return Transformer(outputs, vocabulary, shape[0], layers, heads, width, causal=False)


def gpt(
    outputs: int, shape: tuple[int], vocabulary: int, layers: int = 4, heads: int = 4, width: int = 128
) -> Transformer:
    """A decoder that says at each place which token comes next."""
    return Transformer(outputs, vocabulary, shape[0], layers, heads, width, causal=True)


transformer.takes = gpt.takes = "texts"  # type: ignore[attr-defined]
gpt.learns = "language"  # type: ignore[attr-defined]
