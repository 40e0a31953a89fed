"""The size of each input column of a layer, by which kronecker.py damps it. Units and offsets then do not matter.

In a narrow layer, the size is the variance, with which a linear model follows exact retraining best. In a wide layer it
is the variance times the kurtosis. Otherwise, its many rare inputs and nearly dead ReLUs would dominate the scores.

Legend: G groups, N positions of a batch, I inputs of a group.
"""

from __future__ import annotations

import torch
from torch import Tensor

WIDE = 64  # inputs, from which on the kurtosis counts fully
USUAL_POSITIONS = 512  # with more, as in a convolution, a layer must be that much wider
FEWEST_VARYING = 2.5  # positions; with fewer, a column's size is unknown
ROUNDING = 1e-12  # of a column's squared mean: a smaller variance is none
NEGLIGIBLE = 1e-30
NORMAL_KURTOSIS = 3.0  # stands in where a fourth power overflows


class ColumnMoments:
    """Add up the first four powers of each column. They are taken around one row, so an offset costs no digits."""

    def __init__(self, rows_GNI: Tensor) -> None:
        G, _, I = rows_GNI.shape
        self.origin_G1I = rows_GNI.new_zeros(G, 1, I)
        self.powers_4GI = rows_GNI.new_zeros(4, G, I)
        self.count = rows_GNI.new_zeros((), dtype=torch.long)

    def add(self, rows_GNI: Tensor, weights_N: Tensor) -> Tensor:
        """Add some rows. Return their distances from the origin, times the root of their weights."""
        self.origin_G1I = self.origin_G1I.where(self.count > 0, rows_GNI.index_select(1, weights_N.argmax()[None]))
        distances_GNI = rows_GNI - self.origin_G1I
        power_GNI = distances_GNI * weights_N[:, None]
        self.powers_4GI[0] += power_GNI.sum(1)
        for sum_GI in self.powers_4GI[1:]:
            sum_GI += power_GNI.mul_(distances_GNI).sum(1)
        self.count += weights_N.count_nonzero()
        return distances_GNI.mul_(weights_N.sqrt()[:, None])

    def measure(self, total_weight: float) -> tuple[Tensor, Tensor, Tensor]:
        """Return each column's mean, the mean's distance from the origin, and its size: [G, I] in float64."""
        first, second, third, fourth = widen(self.powers_4GI) / total_weight
        means = widen(self.origin_G1I[:, 0]) + first
        variances = second - first**2
        kurtoses = (fourth - 4 * third * first + 6 * second * first**2 - 3 * first**4) / variances**2
        kurtoses = kurtoses.where(kurtoses.isfinite(), NORMAL_KURTOSIS)
        is_constant = variances < ROUNDING * means**2 + NEGLIGIBLE
        count = widen(self.count)
        wide = WIDE * (count / USUAL_POSITIONS).clamp(min=1)
        share = (means.shape[1] / wide).clamp(max=1) ** 2
        sizes = (variances * (share * kurtoses).clamp(min=1)).masked_fill(is_constant, 0)

        # A column that hardly varies here may vary much more in other samples. So it gets at least the median size.
        is_unknown = is_constant | (FEWEST_VARYING * kurtoses > count)
        median = sizes.masked_fill(is_unknown, torch.nan).nanmedian()
        typical = median.where(median.isfinite(), (variances + means**2).mean())
        return means, first, torch.where(is_unknown, sizes.maximum(typical), sizes)

    def has_bias(self) -> bool:
        """Tell whether the last column is always 1."""
        return bool(((self.origin_G1I[:, 0, -1] == 1) & (self.powers_4GI[1, :, -1] == 0)).all())


def widen(tensor: Tensor) -> Tensor:
    """Return a tensor in float64, which Apple's GPUs lack."""
    return (tensor.cpu() if tensor.device.type == "mps" else tensor).double()
