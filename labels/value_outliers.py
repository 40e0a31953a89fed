"""Find the values that are far from what a model predicts, in robust deviations of its errors.

Legend: S states, m samples, k samples of which a value is known, C values, B bins.
"""

from __future__ import annotations

import numpy as np
from scipy.special import erfc
from scipy.stats import rankdata

from decentralized.labels.label_noise import Judgement
from decentralized.labels.memorization import remove_memorization

FAR = 5.0  # robust deviations; errors of real data have heavier tails than a normal distribution
NORMAL = 1.4826  # the deviation of a normal distribution, in medians of its absolute values
MOST_BINS, SAMPLES_OF_BIN = 10, 100  # of predictions, each with its own deviation
WEAK = 0.5  # deviation of the errors in that of the values, above which only gross errors stand out
FEWEST_HELD_OUT, FORESEEN = 3, 0.85  # far values, and the mean rank of their outputs, from which inputs explain them
SMALLEST_DEVIATION = 0.01  # in that of the values: where most are predicted exactly, a small error is no wrong label


def judge_values(outputs_SmC: np.ndarray, values_mC: np.ndarray, is_trained_m: np.ndarray) -> Judgement:
    """Judge standardized values, NaN where unknown, by the outputs of S states of a training. The probability of a
    label is that of an error at least as large, if errors were normal."""
    distance_mC = np.zeros(values_mC.shape)
    suggested_mC = values_mC.astype(float)
    unexplained = []
    for c in range(values_mC.shape[1]):
        if not len(known := np.flatnonzero(np.isfinite(values_mC[:, c]))):
            continue
        values_k = values_mC[known, c]
        predicted_k = predict_values(outputs_SmC[:, known, c], values_k, is_trained_m[known])
        spread = NORMAL * np.median(np.abs(values_k - np.median(values_k))) or 1.0  # which gross errors leave alone
        deviations_k = np.maximum(measure_deviations(predicted_k, values_k), SMALLEST_DEVIATION * spread)
        distance_mC[known, c] = np.abs(values_k - predicted_k) / deviations_k
        is_far_k = distance_mC[known, c] > FAR
        errors_k = (values_k - predicted_k) * is_far_k
        is_foreseen_k = find_foreseen(errors_k, outputs_SmC[-1, known, c], is_trained_m[known])
        distance_mC[known[is_foreseen_k], c], is_far_k = FAR, is_far_k & ~is_foreseen_k
        usual = values_k[~is_far_k]
        suggested_mC[known[is_far_k], c] = predicted_k[is_far_k].clip(usual.min(), usual.max())
        unexplained.append(np.median(deviations_k) / spread)
    distance_m = distance_mC.max(1)
    is_wrong_m, probability_m = distance_m > FAR, erfc(distance_m / np.sqrt(2))
    is_unsure = bool(np.mean(unexplained) > WEAK)
    return Judgement(distance_m, is_wrong_m, suggested_mC, probability_m, is_wrong_m.astype(float), is_unsure)


def find_foreseen(errors_k: np.ndarray, outputs_k: np.ndarray, is_trained_k: np.ndarray) -> np.ndarray:
    """Return which far values [k] are rare events that the model only falls short of; ``errors_k`` is 0 for the others.
    Wrong values strike anywhere: where the held-out ones that are too high have high outputs, the inputs explain
    them, and likewise for low ones."""
    is_foreseen_k = np.zeros(len(errors_k), bool)
    for sign in (1, -1):
        is_beyond_k, rank_k = sign * errors_k > 0, rankdata(sign * outputs_k) / len(outputs_k)
        held_out = rank_k[is_beyond_k & ~is_trained_k]
        if len(held_out) >= FEWEST_HELD_OUT and held_out.mean() > FORESEEN:
            is_foreseen_k |= is_beyond_k & (rank_k > 2 * FORESEEN - 1)
    return is_foreseen_k


def predict_values(outputs_Sk: np.ndarray, values_k: np.ndarray, is_trained_k: np.ndarray) -> np.ndarray:
    """Return the mean output [k] of consecutive states: of those whose median error is smallest. Where gross errors
    have kept the model from learning anything, that is the median value."""
    outputs_Sk = remove_memorization(outputs_Sk[..., None], values_k[:, None], is_trained_k, np.asarray)[..., 0]
    S = len(outputs_Sk)
    means = (outputs_Sk[first:end].mean(0) for first in range(S) for end in range(first + 1, S + 1))
    centred = (mean_k + np.median(values_k - mean_k) for mean_k in (*means, np.zeros(len(values_k))))
    return min(centred, key=lambda predicted_k: float(np.median(np.abs(values_k - predicted_k))))


def measure_deviations(predicted_k: np.ndarray, values_k: np.ndarray) -> np.ndarray:
    """Return the robust deviation [k] of the errors at each prediction: prices and counts err more where they are
    large. It is nowhere far below that of all errors, which a bin may be by chance."""
    errors_k = np.abs(values_k - predicted_k)
    bins = np.array_split(np.argsort(predicted_k), np.clip(len(errors_k) // SAMPLES_OF_BIN, 1, MOST_BINS))
    medians_B, centres_B = ([np.median(of_k[one]) for one in bins] for of_k in (errors_k, predicted_k))
    medians_k = np.maximum(np.interp(predicted_k, centres_B, medians_B), 0.8 * np.median(errors_k))
    return NORMAL * medians_k
