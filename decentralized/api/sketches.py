"""Figures: a few numbers that stand for many, and that may be compared but for rounding.

Legend: K numbers of a sketch, W columns that numbers are arranged in, m rows of them.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

import numpy as np
import torch
from torch import Tensor

from decentralized.utils.digest import digest_json

# Stored runs depend on these three.
SKETCH = 12  # numbers of a sketch
WIDTH = 1021  # columns
BLOCK = 2048  # rows at a time


@dataclass(frozen=True)
class Figure:
    """Numbers, and how far others may be from them by rounding: a ``share`` of their length, and ``more``."""

    values: np.ndarray
    share: float = 0.0
    more: float = 0.0

    @property
    def is_exact(self) -> bool:
        """Return whether nothing is rounded."""
        return self.share == 0

    def measure_distance(self, other: np.ndarray) -> float:
        """Return how far other numbers are. All that are not finite count as equal."""
        is_finite = np.isfinite(self.values)
        if not np.array_equal(is_finite, np.isfinite(other)):
            return np.inf
        return float(np.linalg.norm(self.values[is_finite] - other[is_finite]))

    def is_near(self, other: np.ndarray) -> bool:
        """Return whether other numbers are these but for rounding."""
        length = float(np.linalg.norm(self.values[np.isfinite(self.values)]))
        return self.measure_distance(other) <= self.share * length + self.more

    def format_values(self) -> str:
        """Return the numbers as a record holds them, on a line."""
        return " ".join(f"{value:.9g}" for value in self.values)


def parse_values(line: str) -> np.ndarray:
    """Return the numbers of a line of a record."""
    return np.array([float(word) for word in line.split()])


def digest_exactly(value: Any) -> Figure:
    """Return the figure of a JSON-able value that no rounding changes."""
    return Figure(np.array([float(int(digest_json(value)[:7], 16))]))


def sketch_numbers(parts: Iterable[Tensor | np.ndarray]) -> np.ndarray:
    """Return random sums [K] of all numbers of these tensors. They are linear in the numbers, and keep lengths and
    distances roughly, up to a common factor."""
    draws = np.random.RandomState(0)  # which draws the same in every version of NumPy
    factors_WK, total_W = draws.standard_normal((WIDTH, SKETCH)), np.zeros(WIDTH)
    for part in parts:
        for block in torch.as_tensor(part).detach().flatten().split(BLOCK * WIDTH):
            numbers = block.cpu().double().nan_to_num(0.0, 0.0, 0.0).numpy()
            numbers_mW = np.pad(numbers, (0, -len(numbers) % WIDTH)).reshape(-1, WIDTH)
            total_W += np.einsum("m,mw->w", draws.choice((-1.0, 1.0), len(numbers_mW)), numbers_mW)
        total_W = np.roll(total_W, 97)  # so that small tensors do not share their factors
    return total_W @ factors_WK
