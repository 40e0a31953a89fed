"""The curvature of a layer as a Kronecker product of two small matrices (K-FAC, Martens and Grosse 2015).

    A = mean over positions of a a'          S = mean over samples of the sum over positions of g g'

Its inverse turns a gradient V [O, I] into S^-1 V A^-1. Each group of a convolution has its own two factors. A factor
that is wider than WIDEST keeps only blocks on its diagonal, since its cost grows with the cube of its width.
S is damped by its mean eigenvalue, and each column of A by its own size (column_moments.py).

Legend: B batch, G groups, T positions, I inputs of a group, O its outputs, W either of these, K the width of a block,
N positions of a batch.
"""

from __future__ import annotations

from typing import NamedTuple

import torch
from torch import Tensor
from torch.nn import functional as F

from decentralized.attribution.column_moments import NEGLIGIBLE, ColumnMoments, widen
from decentralized.attribution.layer_gradients import Gradients
from decentralized.utils.errors import UsageError

DAMPING = 0.1
SMALLEST = 1e-4  # size of an uncentred column, of its squared mean; float32 could not apply a sharper inverse
WIDEST = 1200  # a 3 x 3 convolution of 128 channels stays whole
NOT_FINITE = "kfac needs finite outputs and gradients: check the inputs for NaN, or train with a smaller learning rate."

Factor = list[Tensor]  # its blocks [G, K, K]


class InverseCurvature(NamedTuple):
    """Hold A^-1 and S^-1."""

    inputs: Factor
    outputs: Factor
    centres_G1I: Tensor | None = None  # if given, ``inputs`` refers to the inputs minus these; 0 for the bias

    def solve_inputs(self, rows_BGTI: Tensor) -> Tensor:
        """Return each row times A^-1."""
        if self.centres_G1I is None:
            return multiply(rows_BGTI, self.inputs)
        solved_BGTI = multiply(rows_BGTI.addcmul(rows_BGTI[..., -1:], self.centres_G1I, value=-1), self.inputs)
        solved_BGTI[..., -1:] -= solved_BGTI @ self.centres_G1I.mT
        return solved_BGTI

    def solve_positions(self, gradients: Gradients) -> Gradients:
        """Return S^-1 V A^-1 of each gradient V, again as a sum over its positions."""
        return Gradients(self.solve_inputs(gradients.a_BGTI), multiply(gradients.g_BGTO, self.outputs))

    def solve(self, gradients: Gradients) -> Tensor:
        """Return S^-1 V A^-1 [B, G, O, I], in the cheaper order."""
        T, O = gradients.g_BGTO.shape[2:]
        if T < O:
            return self.solve_positions(gradients).multiply_out()
        half_BGOI = self.solve_inputs(gradients.multiply_out())
        return multiply(half_BGOI.mT, self.outputs).mT.contiguous()

    def count_bytes(self) -> int:
        """Return the memory of both factors."""
        return sum(block_GKK.nbytes for block_GKK in self.inputs + self.outputs)


class FactorSums:
    """Add up the two factors of a layer."""

    def __init__(self) -> None:
        self.inputs: Factor = []
        self.outputs: Factor = []
        self.positions: Tensor | float = 0.0
        self.moments: ColumnMoments | None = None

    def add(self, gradients: Gradients, weights_B: Tensor) -> None:
        """Add a batch. Positions without a gradient do not count, so the padding of a text changes nothing."""
        a_BGTI, g_BGTO = gradients
        is_used_B1T1 = g_BGTO.ne(0).any(3, keepdim=True).any(1, keepdim=True)
        weights_B1T1 = weights_B.to(a_BGTI.dtype).view(-1, 1, 1, 1) * is_used_B1T1
        self.add_inputs(a_BGTI, weights_B1T1)
        add_squares(self.outputs, g_BGTO * weights_B1T1.sqrt())
        self.positions = self.positions + weights_B1T1.sum()

    def add_inputs(self, a_BGTI: Tensor, weights_B1T1: Tensor) -> None:
        """Add the inputs of a batch, as distances from a row that counts."""
        rows_GNI = a_BGTI.transpose(0, 1).flatten(1, 2)
        self.moments = self.moments or ColumnMoments(rows_GNI)
        add_squares(self.inputs, self.moments.add(rows_GNI, weights_B1T1.flatten())[None])

    def invert(self, total_weight: float) -> InverseCurvature:
        """Return the inverse of the damped factors, which takes the place of the sums."""
        inputs, centres_G1I = self.invert_inputs()
        return InverseCurvature(inputs, invert_mean(self.outputs, total_weight), centres_G1I)

    def invert_inputs(self) -> tuple[Factor, Tensor | None]:
        """Return the inverse of the damped A, and its centres. A layer that has seen only zeros gets zeros."""
        weight = float(self.positions)
        if self.moments is None or not weight:
            return [block_GKK.zero_() for block_GKK in self.inputs], None
        means_GI, shifts_GI, sizes_GI = self.moments.measure(weight)
        scale = float((sizes_GI + means_GI**2).mean())
        if not scale < torch.inf:
            raise UsageError(NOT_FINITE)
        if scale < NEGLIGIBLE:
            return [block_GKK.zero_() for block_GKK in self.inputs], None

        # A bias takes up the offsets, so it is not damped. Centred inputs also lose less in blocks, and by rounding.
        centres_G1I = None
        if self.moments.has_bias():
            centres_G1I = F.pad(means_GI[:, None, :-1], (0, 1)).to(self.inputs[0])
            means_GI[:, :-1] = 0
            sizes_GI[:, -1] = 0
        else:
            sizes_GI = sizes_GI.maximum(SMALLEST * means_GI**2)

        columns = torch.stack([means_GI, shifts_GI, sizes_GI]).tensor_split(len(self.inputs), -1)
        for block_GKK, (means_GK, shifts_GK, sizes_GK) in zip(self.inputs, columns, strict=True):
            factor_GKK = widen(block_GKK) / weight
            factor_GKK.addcmul_(shifts_GK[:, :, None], shifts_GK[:, None], value=-1)  # now the covariance
            factor_GKK.addcmul_(means_GK[:, :, None], means_GK[:, None])
            factor_GKK.diagonal(dim1=1, dim2=2).add_(sizes_GK, alpha=DAMPING)
            block_GKK.copy_(torch.cholesky_inverse(torch.linalg.cholesky(factor_GKK)))
        return self.inputs, centres_G1I


def cut_blocks(rows_BGTW: Tensor) -> tuple[Tensor, ...]:
    """Return the columns of each block [G, B T, K]."""
    count = -(-rows_BGTW.shape[-1] // WIDEST)
    return rows_BGTW.transpose(0, 1).flatten(1, 2).tensor_split(count, -1)


def add_squares(sums: Factor, rows_BGTW: Tensor) -> None:
    """Add the outer product of each row with itself."""
    for k, rows in enumerate(cut_blocks(rows_BGTW)):
        if k == len(sums):
            sums.append(rows.mT @ rows)
        else:
            sums[k].baddbmm_(rows.mT, rows)


def invert_mean(sums: Factor, count: float) -> Factor:
    """Replace the sums of ``count`` squares by the inverse of their damped mean. A factor of zeros stays zero."""
    scale = float(torch.cat([block_GKK.diagonal(dim1=1, dim2=2) for block_GKK in sums], 1).mean())
    if not scale < torch.inf:
        raise UsageError(NOT_FINITE)
    for block_GKK in sums:
        if scale < NEGLIGIBLE:
            block_GKK.zero_()
            continue
        block_GKK.div_(scale).diagonal(dim1=1, dim2=2).add_(DAMPING)
        damped_GKK = block_GKK.cpu() if block_GKK.is_mps else block_GKK  # PyTorch 2.10 cannot invert on Apple's GPUs
        block_GKK.copy_(torch.cholesky_inverse(torch.linalg.cholesky(damped_GKK))).mul_(count / scale)
    return sums


def multiply(rows_BGTW: Tensor, factor: Factor) -> Tensor:
    """Return each row times a factor."""
    products = [rows @ block_GKK for rows, block_GKK in zip(cut_blocks(rows_BGTW), factor, strict=True)]
    return torch.cat(products, -1).unflatten(1, (len(rows_BGTW), -1)).transpose(0, 1)
