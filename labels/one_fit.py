"""Judge classes as label_noise.py does, but by one quick fit. That suits short trainings, whose check must be cheap.

The fit sees only the training and validation samples. Test labels are then judged by its calibration and its pairs of
classes, and only their own rate of mistakes is estimated. So they have no bearing on any other verdict.

Legend: S states, m samples, k of them for training and validation, t for testing, C classes.
"""

from __future__ import annotations

from dataclasses import replace
from functools import partial

import numpy as np
from scipy.special import softmax

from decentralized.labels.calibration import Calibration, QuickCalibration
from decentralized.labels.label_noise import (
    FIRST_RATE,
    MANY_CLASSES,
    PAIR_EVIDENCE,
    ROUNDS,
    Judgement,
    Noise,
    add_batches,
    apply_bayes_rule,
    find_known_classes,
    fit_both_noises,
)
from decentralized.labels.memorization import remove_memorization
from decentralized.labels.misfiled_batches import find_batches

# Without their memorization, clean photographs lean towards similar classes, such as cats and dogs. Rates of pairs
# then gain up to 0.005 for each sample. Labels that confuse three pairs can reach 0.02.
EVIDENCE_IF_CLEAN = 0.01  # of log likelihood
CLEAN_RATE = 0.005  # of wrong labels under one rate for all pairs, below which labels look clean


def judge_by_one_fit(
    outputs_SmC: np.ndarray, labels_m: np.ndarray, is_trained_k: np.ndarray, group_k: np.ndarray
) -> tuple[Judgement, Judgement]:
    """Return the verdicts on the first k labels, and a second judgement of all m. Use that only for the test labels,
    since they can change its misfiled batches."""
    C = outputs_SmC.shape[2]
    k = len(group_k)
    labels_k = labels_m[:k]
    is_label_kC = labels_k[:, None] == np.arange(C)
    centred_SmC = outputs_SmC - outputs_SmC.mean(2, keepdims=True)
    centred_SmC[:, :k] = remove_memorization(centred_SmC[:, :k], is_label_kC, is_trained_k, partial(softmax, axis=1))
    kind = QuickCalibration if C > MANY_CLASSES else Calibration
    calibration = kind.of_outputs(centred_SmC, fitted=k)
    fits = fit_both_noises(calibration, labels_k, group_k)
    outputs_mC = centred_SmC.mean(0)

    likelier = fits.choose(PAIR_EVIDENCE)
    learned, whole = judge_both_parts(*likelier, outputs_mC, labels_m, group_k)
    _, even_noise = fits.even
    is_clean = even_noise.rate_G[group_k].mean() < CLEAN_RATE and fits.gain < EVIDENCE_IF_CLEAN * k
    if likelier is fits.even or not is_clean:
        return learned, whole
    # Such weak evidence for confused pairs still ranks the labels, but calls none wrong.
    even_learned, even_whole = judge_both_parts(*fits.even, outputs_mC, labels_m, group_k)
    return replace(even_learned, suspicion_m=learned.suspicion_m), replace(even_whole, suspicion_m=whole.suspicion_m)


def judge_both_parts(
    probabilities_mC: np.ndarray, noise: Noise, outputs_mC: np.ndarray, labels_m: np.ndarray, group_k: np.ndarray
) -> tuple[Judgement, Judgement]:
    """Return what :func:`judge_by_one_fit` does, for one fit."""
    m, k = len(labels_m), len(group_k)
    is_known_C = find_known_classes(probabilities_mC[:k], labels_m[:k])

    def judge_first_labels(count: int, noise: Noise, group_m: np.ndarray) -> Judgement:
        labels = labels_m[:count]
        judgement = apply_bayes_rule(probabilities_mC[:count], noise, labels, group_m, is_known_C)
        batches = find_batches(outputs_mC[:count], labels, judgement.probability_m, is_known_C, is_table=False)
        return add_batches(judgement, batches)

    learned = judge_first_labels(k, noise, group_k)
    if m == k:
        return learned, learned
    test_rate = estimate_rate(noise, probabilities_mC[k:], labels_m[k:])
    group_m = np.append(group_k, np.full(m - k, len(noise.rate_G)))
    return learned, judge_first_labels(m, replace(noise, rate_G=np.append(noise.rate_G, test_rate)), group_m)


def estimate_rate(noise: Noise, probabilities_tC: np.ndarray, labels_t: np.ndarray) -> float:
    """Return how often these labels are wrong, if their mistakes follow the pairs of this noise."""
    noise = replace(noise, rate_G=np.array([FIRST_RATE]), is_even=True)  # which leaves the pairs as they are
    for _ in range(ROUNDS):
        noise = Noise.estimate(noise, probabilities_tC, labels_t, np.zeros_like(labels_t))
    return float(noise.rate_G[0])
