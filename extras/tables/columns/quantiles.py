"""Quantiles of values that lie with several owners, from summed histograms on a fixed logarithmic grid.

The grid has 32 points between two powers of two, so a histogram places a value within 1.6 %. That is too coarse for
years or latitudes: the next histogram is therefore of the distances from the median so far, until that is exact. Counts
are whole numbers, so the result does not depend on how the values are divided.

Legend: R values, G points of the grid.
"""

from __future__ import annotations

import math
from collections.abc import Generator, Sequence

import numpy as np

from decentralized.extras.tables.columns.description import Scale

STEPS = 32  # points between two powers of two
LOWEST, HIGHEST = -100, 62  # the powers of two at the ends of the grid
MOST_ROUNDS = 6  # each finds 6 of the 24 bits of a float32
SHARES = (0, 0.25, 0.5, 0.75, 1)
_POSITIVE = np.ldexp(1 + np.arange(STEPS) / STEPS, np.arange(LOWEST, HIGHEST)[:, None]).ravel()
GRID_G = np.concatenate([-_POSITIVE[::-1], [0.0], _POSITIVE])
ZERO = len(_POSITIVE)


def count_on_grid(values_R: np.ndarray) -> np.ndarray:
    """Return how many of the finite values are nearest to each point of the grid [G]."""
    values_R = values_R[np.isfinite(values_R)]
    fraction_R, power_R = np.frexp(np.abs(values_R))
    place_R = (power_R - 1 - LOWEST) * STEPS + np.rint((2 * fraction_R - 1) * STEPS).astype(np.int64) + 1
    signed_R = np.sign(values_R).astype(np.int64) * place_R.clip(0, ZERO)
    return np.bincount(ZERO + signed_R, minlength=len(GRID_G))


def round_to_grid(value: float) -> float:
    """Return the point of the grid at which :func:`count_on_grid` counts a value."""
    fraction, power = math.frexp(abs(value))
    place = (power - 1 - LOWEST) * STEPS + round((2 * fraction - 1) * STEPS) + 1
    sign = (value > 0) - (value < 0)
    return float(GRID_G[ZERO + sign * min(max(place, 0), ZERO)])


def measure_scale(parts: Sequence[np.ndarray]) -> Scale:
    """Return the scale of values that lie in one place, as float32 holds them. Where the quartiles are equal, the
    spread is the usual distance of the other values; that of a constant is 1.

    The result is that of :func:`search_scale`. Rounding keeps the order, so it suffices to round the five quantiles."""
    values_R = np.concatenate(parts).astype(np.float32)
    sorted_R = np.sort(values_R[np.isfinite(values_R)]).astype(np.float64)
    if not len(sorted_R):
        return Scale(0.0, 1.0, 0.0, 0.0)
    quantiles = [float(sorted_R[max(1, math.ceil(share * len(sorted_R))) - 1]) for share in SHARES]
    median = 0.0
    for _ in range(MOST_ROUNDS - 1):
        if quantiles[2] != median:
            median += round_to_grid(quantiles[2] - median)
    low, first, _, third, high = (round_to_grid(quantile - median) for quantile in quantiles)
    spread = third - first or _measure_usual_distance(count_on_grid(sorted_R - median))
    return Scale(median, spread, median + low, median + high)


def search_scale(parts: Sequence[np.ndarray]) -> Generator[list[np.ndarray], np.ndarray, tuple[Scale, np.ndarray]]:
    """Yield the owners' histograms, and receive their sum. Return the scale, and the histogram [G] of the values."""
    parts = [part.astype(np.float32).astype(np.float64) for part in parts]
    median = 0.0
    totals = []
    for rounds_left in reversed(range(MOST_ROUNDS)):
        count_G = yield [count_on_grid(part - median) for part in parts]
        totals.append(count_G)
        low, first, middle, third, high = find_quantiles(count_G, SHARES)
        if middle == 0 or not rounds_left:
            break
        median += middle
    spread = third - first or _measure_usual_distance(count_G)
    return Scale(median, spread, median + low, median + high), totals[0]


def _measure_usual_distance(count_G: np.ndarray) -> float:
    """Return the median size of the values that are not 0, or 1 if there are none."""
    away_G = np.where(GRID_G > 0, count_G + count_G[::-1], 0)
    return find_quantiles(away_G, (0.5,))[0] or 1.0


def find_quantiles(count_G: np.ndarray, shares: Sequence[float]) -> list[float]:
    """Return the points of the grid at which a histogram reaches these shares; 0 of an empty one."""
    below_G = count_G.cumsum()
    if not below_G[-1]:
        return [0.0] * len(shares)
    return GRID_G[np.searchsorted(below_G, np.maximum(1, np.asarray(shares) * below_G[-1]))].tolist()
