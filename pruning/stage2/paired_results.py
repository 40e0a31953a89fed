"""Compare two models on the same samples. That needs only sums, so a simulation and a team call the same function.

Legend: k own samples.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Any, Protocol

import numpy as np
import pandas as pd
import scipy

from decentralized.storage.run_result import Interval
from decentralized.utils.statistics import paired_interval


class Sums(Protocol):
    """Add the vectors of all owners, as peers/exchange/pools.py does under masks."""

    def add(self, parts: Sequence[np.ndarray]) -> np.ndarray: ...

    def count(self, parts: Sequence[Any]) -> np.ndarray: ...


class PlainSums:
    """Add the vectors of a simulation, which has all samples."""

    def add(self, parts: Sequence[Any]) -> np.ndarray:
        """Return the sum of the vectors."""
        return np.sum(parts, axis=0)

    count = add


def compare(
    new: pd.DataFrame, other: pd.DataFrame, count: int | None = None, sums: Sums | None = None
) -> dict[str, Interval]:
    """Return the mean of each column for the new model minus that for the other, with its paired 95 % interval.

    The tables have a row for each own sample, with ``is_right``, ``loss`` or both. ``count``: of all owners' samples.
    """
    count = len(new) if count is None else count
    sums = sums or PlainSums()
    changes = {}
    if "is_right" in new:
        won, lost = sums.count([[(new.is_right & ~other.is_right).sum(), (other.is_right & ~new.is_right).sum()]])
        changes["is_right"] = compare_counts(won, lost, count)
    if "loss" in new:
        differences_k = (new.loss - other.loss).to_numpy()
        total, squares = sums.add([np.array([differences_k.sum(), np.square(differences_k).sum()])]).tolist()
        changes["loss"] = estimate_mean(total, squares, count)
    return changes


def compare_counts(won: int, lost: int, count: int) -> Interval:
    """Return the lead in accuracy, from the samples that only one of the models gets right."""
    differences = np.repeat([1, -1, 0], [won, lost, count - won - lost])
    return paired_interval(differences > 0, differences < 0)


def estimate_mean(total: float, squares: float, count: int) -> Interval:
    """Return the mean of some numbers and Student's interval, from their sum and the sum of their squares."""
    mean = total / count
    if count < 2:
        return mean, math.nan, math.nan
    variance = max(squares - count * mean**2, 0) / (count - 1)
    half = float(scipy.stats.t.ppf(0.975, count - 1)) * math.sqrt(variance / count)
    return mean, mean - half, mean + half
