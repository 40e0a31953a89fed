"""Test the differences of a table: paired by seed, and corrected for their number.

Legend: S seeds, K comparisons, M methods, L values of a flag.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Any, NamedTuple

import numpy as np
import scipy

from decentralized.utils.statistics import mean_interval

LEVEL = 0.05  # the chance of any false mark among the answers to one question
FEWEST_SEEDS = 3  # for a test over seeds


class Difference(NamedTuple):
    """Hold a mean with its 95 % interval, whose ends may be NaN. ``freedom``: infinite over the test samples."""

    interval: tuple[float, float, float]
    freedom: float

    @property
    def standard_error(self) -> float:
        """Return the standard error that the interval was made from."""
        _, low, high = self.interval
        return float((high - low) / 2 / scipy.stats.t.ppf(0.975, self.freedom))

    @property
    def p_value(self) -> float:
        """Return the two-sided p-value of no difference; 1 without an interval."""
        _, low, high = self.interval
        if not high > low:
            return 1.0
        return float(2 * scipy.stats.t.sf(abs(low + high) / 2 / self.standard_error, self.freedom))


def subtract_seeds(values_S: Sequence[float], others_S: Sequence[float], intervals_S: Sequence[Any]) -> Difference:
    """Return the mean of the paired differences. ``intervals_S``: of each seed over the test samples, or None.

    Seeds that all give the same difference show no variance. They count as one, with its interval."""
    differences_S = np.subtract(values_S, others_S)
    if np.ptp(differences_S) > 1e-6 * np.abs(values_S).max():  # beyond the rounding of float32
        return Difference(mean_interval(differences_S.tolist()), len(differences_S) - 1)
    low = high = math.nan
    if all(interval is not None for interval in intervals_S):
        _, low, high = np.array(intervals_S, dtype=float).mean(0).tolist()
    if not high > low:
        low = high = math.nan
    return Difference((float(differences_S.mean()), low, high), math.inf)


def correct_by_holm(p_values_K: Sequence[float]) -> list[float]:
    """Return the adjusted p-values of Holm's step-down method (1979), which holds for dependent tests too."""
    order_K = np.argsort(p_values_K)
    adjusted_K = np.maximum.accumulate(np.take(p_values_K, order_K) * np.arange(len(order_K), 0, -1))
    return adjusted_K.clip(max=1)[order_K.argsort()].tolist()


def judge_interaction(values_LSM: np.ndarray) -> float:
    """Return the p-value of differences between the methods that are the same at all values of a flag.

    This is the F-test of the interaction for repeated measures. Its degrees of freedom have the correction of
    Greenhouse and Geisser (1959), because small shares vary more than large ones."""
    rest_LSM = values_LSM - values_LSM.mean(0)
    rest_LSM -= rest_LSM.mean(2, keepdims=True)
    mean_LM = rest_LSM.mean(1)
    noise_LSM = rest_LSM - mean_LM[:, None]
    if np.abs(noise_LSM).max() <= 1e-6 * np.abs(values_LSM).max():  # the rounding of float32
        return 1.0
    products_SS = np.einsum("lsm,ltm->st", noise_LSM, noise_LSM)
    seeds = len(products_SS)
    ratio = seeds * (seeds - 1) * np.square(mean_LM).sum() / products_SS.trace()
    freedom = products_SS.trace() ** 2 / np.square(products_SS).sum()
    return float(scipy.stats.f.sf(ratio, freedom, freedom * (seeds - 1)))


def find_ties(values_MS: np.ndarray) -> np.ndarray:
    """Return for each method whether it may be the best, because no other one is measurably higher. Any method whose
    mean lies above such a one counts too.

    Each method has one-sided paired t-tests against the others, with Bonferroni's correction. So one that is truly the
    best is left out in at most 5 % of the cases, although the results have chosen its rival."""
    methods, seeds = values_MS.shape
    leads_MMS = values_MS[None] - values_MS[:, None]
    errors_MM = leads_MMS.std(2, ddof=1) / math.sqrt(seeds)
    errors_MM[errors_MM <= 1e-6 * np.abs(values_MS).max()] = np.inf  # equal differences show no variance
    critical = scipy.stats.t.isf(LEVEL / max(1, methods - 1), seeds - 1)
    is_unbeaten_M = (leads_MMS.mean(2) <= critical * errors_MM).all(1)
    mean_M = values_MS.mean(1)
    return mean_M >= mean_M[is_unbeaten_M].min()


def estimate_by_jackknife(estimate: float, without_seed_S: Sequence[float]) -> Difference:
    """Return an estimate with the interval that follows from its values without each seed; none with too few seeds."""
    freedom = len(without_seed_S) - 1
    half = math.nan
    if len(without_seed_S) >= FEWEST_SEEDS:
        half = float(scipy.stats.t.ppf(0.975, freedom) * math.sqrt(freedom * np.var(without_seed_S)))
    return Difference((estimate, estimate - half, estimate + half), freedom)
