"""Statistics of scores and results: rank correlation, detection of known bad samples, confidence intervals.

Legend: M groups of the audit, B draws of them, R repeats of a retraining, n samples.
"""

from __future__ import annotations

from itertools import combinations

import numpy as np
import scipy  # its statistics take a second to load, at their first use

BOOTSTRAP = 2000
FEWEST_TO_COMPARE = 20  # test samples: intervals over fewer are far too narrow


def spearman(predicted_M: np.ndarray, actual_M: np.ndarray) -> float:
    """Return Spearman's rank correlation; 0 where one side is constant (no information)."""
    if (predicted_M == predicted_M[0]).all() or (actual_M == actual_M[0]).all():
        return 0.0
    return float(scipy.stats.spearmanr(predicted_M, actual_M).statistic)


def correlate_rows(predicted_BM: np.ndarray, actual_BM: np.ndarray) -> np.ndarray:
    """Return :func:`spearman` of each pair of rows [B], rounded as it is."""
    M = predicted_BM.shape[1]
    x_BM, y_BM = (scipy.stats.rankdata(side_BM, axis=1) - (M + 1) / 2 for side_BM in (predicted_BM, actual_BM))
    pairs = (x_BM, y_BM), (x_BM, x_BM), (y_BM, y_BM)
    xy_B, xx_B, yy_B = ((a_BM * b_BM).sum(1) * (1 / max(1, M - 1)) for a_BM, b_BM in pairs)
    with np.errstate(invalid="ignore"):
        return np.where((xx_B == 0) | (yy_B == 0), 0.0, (xy_B / np.sqrt(yy_B) / np.sqrt(xx_B)).clip(-1, 1))


def lds(predicted_M: np.ndarray, actual_M: np.ndarray, seed: int = 0) -> tuple[float, tuple[float, float]]:
    """Return the linear datamodeling score (Park et al. 2023): Spearman's correlation of predicted and actual
    changes over groups, with a 95 % percentile bootstrap interval over the groups. A retraining that diverged (NaN) is
    the worst that a removal can do: it ranks with infinity."""
    actual_M = np.where(np.isnan(actual_M), np.inf, actual_M)
    rng = np.random.default_rng(seed)
    count = len(actual_M)
    draws = rng.integers(count, size=(BOOTSTRAP, count))
    low, high = np.quantile(correlate_rows(predicted_M[draws], actual_M[draws]), [0.025, 0.975])
    return spearman(predicted_M, actual_M), (float(low), float(high))


def correlate_repeats(actual_RM: np.ndarray) -> float:
    """Return the mean rank correlation between R retrainings of the same groups with different seeds."""
    actual_RM = np.where(np.isnan(actual_RM), np.inf, actual_RM)
    return float(np.mean([spearman(*pair) for pair in combinations(actual_RM, 2)]))


def compute_ceiling(correlation: float, R: int) -> float:
    """Return the LDS that perfect scores can expect against the mean of R retrainings with this correlation.

    It is the root of the Spearman-Brown formula: sqrt(2r / (1 + r)) for two."""
    r = max(correlation, 0.0)
    return (R * r / (1 + (R - 1) * r)) ** 0.5


def auroc(scores_n: np.ndarray, bad_n: np.ndarray) -> float:
    """Return the probability that a bad sample scores below a good one (ties count half)."""
    ranks_n = scipy.stats.rankdata(scores_n)
    bad, good = int(bad_n.sum()), int((~bad_n).sum())
    if bad == 0 or good == 0:
        return float("nan")
    above = ranks_n[~bad_n].sum() - good * (good + 1) / 2
    return float(above / (bad * good))


def found_among_lowest(scores_n: np.ndarray, bad_n: np.ndarray, share: float) -> float:
    """Return the share of all bad samples that are among the lowest-scored ``share`` of the samples."""
    lowest = np.argsort(scores_n, kind="stable")[: round(share * len(scores_n))]
    return float(bad_n[lowest].sum() / bad_n.sum())


def measure_detection(scores_n: np.ndarray, bad_n: np.ndarray) -> dict[str, float]:
    """Return how well low scores find the bad samples: AUROC, the share of them among the lowest 10 and 20 %, and the
    share of bad ones among as many lowest-scored samples as there are bad ones, which is ``chance`` for random
    scores."""
    chance = float(bad_n.mean())
    return {
        "auroc": auroc(scores_n, bad_n),
        "found_10": found_among_lowest(scores_n, bad_n, 0.1),
        "found_20": found_among_lowest(scores_n, bad_n, 0.2),
        "found_as_many": found_among_lowest(scores_n, bad_n, chance),
        "chance": chance,
    }


def paired_interval(
    right_a_m: np.ndarray, right_b_m: np.ndarray, largest: float | None = 1.0
) -> tuple[float, float, float]:
    """Return the mean of a - b over the same test samples, and its 95 % interval. It covers the choice of the test
    samples, not that of the seed.

    The interval counts two more samples: a wins one by the ``largest`` difference, and b the other (Bonett and Price
    2012). So a few lucky samples are no clear difference, and equal hits leave some doubt. The default suits hits. For
    losses pass None, which takes the largest difference that was seen; equal losses then have no interval (NaN)."""
    difference_m = np.asarray(right_a_m, dtype=float) - np.asarray(right_b_m, dtype=float)
    mean = float(difference_m.mean())
    extreme = float(np.abs(difference_m).max(initial=0)) if largest is None else largest
    if len(difference_m) < 2 or extreme == 0:
        return mean, float("nan"), float("nan")
    padded_k = np.append(difference_m, [extreme, -extreme])
    middle = float(padded_k.mean())
    half = float(1.96 * padded_k.std() / np.sqrt(len(padded_k)))
    return mean, max(middle - half, -extreme), min(middle + half, extreme)


def share_interval(shares: list[float]) -> tuple[float, float, float]:
    """Return :func:`mean_interval` of shares, whose ends cannot leave the range from 0 to 1."""
    mean, low, high = mean_interval(shares)
    return mean, max(low, 0.0), min(high, 1.0)


def mean_interval(values: list[float]) -> tuple[float, float, float]:
    """Return the mean and its 95 % t interval over seeds."""
    array = np.asarray(values, dtype=float)
    mean = float(array.mean())
    if len(array) < 2:
        return mean, float("nan"), float("nan")
    half = float(scipy.stats.t.ppf(0.975, len(array) - 1) * array.std(ddof=1) / np.sqrt(len(array)))
    return mean, mean - half, mean + half
