"""The curvature of ``kfac`` in runs before format 15. The legend is that of kronecker.py."""

from __future__ import annotations

from torch import Tensor

from decentralized.attribution.kronecker import Factor, FactorSums, add_squares, invert_mean


class UniformlyDampedSums(FactorSums):
    """Damp all inputs of a layer alike, by their mean eigenvalue."""

    def add_inputs(self, a_BGTI: Tensor, weights_B1T1: Tensor) -> None:
        add_squares(self.inputs, a_BGTI * weights_B1T1.sqrt())

    def invert_inputs(self) -> tuple[Factor, None]:
        return invert_mean(self.inputs, float(self.positions)), None
