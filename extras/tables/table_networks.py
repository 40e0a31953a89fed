"""The two networks for the rows of a table.

Legend: B batch, C outputs, F features, K waves of a feature, E numbers that embed it.
"""

from __future__ import annotations

import math

import torch
from torch import Tensor, nn


class TableNetwork(nn.Module):
    """A smooth network for rows of numbers, after RealMLP (Holzmüller et al. 2024, arXiv 2407.04491).

    Each feature is embedded by learned sums of fixed waves, which lets the network follow steps and bends as trees do.
    These sums start at 0 and learn slowly, and the last layer also reads the features themselves, so a small noisy
    table gets a nearly linear model. A gate on each feature starts low and learns fast, which selects features."""

    WIDTH, FREQUENCIES, EMBEDDED = 64, 4, 2
    LOWEST_FREQUENCY = 0.6 * math.pi  # for features that are scaled to an interquartile range of 1
    FIRST_GATE = 0.3
    GATE_GAIN, WAVE_GAIN, LAYER_GAIN = 5.0, 0.9, 1.5  # factors on parameters, which so learn at rates of their own

    def __init__(self, outputs: int, features: int):
        super().__init__()
        self.gate_F = nn.Parameter(torch.full((features,), self.FIRST_GATE / self.GATE_GAIN))
        self.amplitudes = nn.Parameter(torch.zeros(features, 2 * self.FREQUENCIES * self.EMBEDDED))  # flat: for vmap
        self.first = nn.Linear(features * (1 + self.EMBEDDED), self.WIDTH)
        self.second = nn.Linear(self.WIDTH, self.WIDTH)
        self.head = nn.Linear(self.WIDTH + features, outputs)

    def forward(self, inputs: Tensor) -> Tensor:
        """Return the outputs [B, C]."""
        rows_BF = inputs.flatten(1)
        gate_F = self.GATE_GAIN * self.gate_F
        embedded_BFE = self.embed_features(rows_BF) * (self.WAVE_GAIN * gate_F[:, None])
        hidden = torch.cat([rows_BF * gate_F, embedded_BFE.flatten(1)], 1)
        for layer in (self.first, self.second):
            hidden = nn.functional.silu(self.LAYER_GAIN * layer(hidden))
        return self.head(torch.cat([hidden, rows_BF], 1))

    def embed_features(self, rows_BF: Tensor) -> Tensor:
        """Return the sums of waves [B, F, E]. They are 0 where a feature is, and short waves are weaker."""
        order = torch.arange(1, self.FREQUENCIES + 1, device=rows_BF.device, dtype=rows_BF.dtype)[:, None]
        angles = rows_BF.T[:, None] * (self.LOWEST_FREQUENCY * order)
        waves_FKB = torch.cat([angles.sin(), angles.cos() - 1], 1)
        amplitude_FKE = self.amplitudes.unflatten(1, (-1, self.EMBEDDED)) * order.rsqrt().repeat(2, 1)
        return (amplitude_FKE.mT @ waves_FKB).permute(2, 0, 1)


def mlp_table(num_classes: int, input_shape: tuple[int, ...]) -> TableNetwork:
    """Return the default network for tables."""
    return TableNetwork(num_classes, math.prod(input_shape))


class WideTableNetwork(nn.Module):
    """A network for tables with many columns for their rows, in which every path begins with the gates.

    The last layer of :class:`TableNetwork` reads the features past their gates. Given enough columns, it memorizes the
    rows from noise before the gates have moved. Here a feature gains weight only as fast as its gate opens."""

    WIDTH = 64
    FIRST_NORM = 3.0  # of all gates together, so more columns let no more noise through
    GATE_GAIN = 2.0  # lets the gates learn faster than the layers

    def __init__(self, outputs: int, input_shape: tuple[int, ...]):
        super().__init__()
        features = math.prod(input_shape)
        first_gate = self.FIRST_NORM / math.sqrt(features)
        self.input_gate_F = nn.Parameter(torch.full((features,), first_gate / self.GATE_GAIN))
        self.first = nn.Linear(features, self.WIDTH)
        self.head = nn.Linear(self.WIDTH + features, outputs)

    def forward(self, inputs: Tensor) -> Tensor:
        """Return the outputs [B, C]."""
        gated_BF = inputs.flatten(1) * (self.GATE_GAIN * self.input_gate_F)
        hidden = nn.functional.silu(self.first(gated_BF))
        return self.head(torch.cat([hidden, gated_BF], 1))


mlp_table.takes = WideTableNetwork.takes = "anything"  # type: ignore[attr-defined, assignment]
