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

from decentralized.training.labels.calibration import ColumnCalibration, QuickCalibration
from decentralized.training.labels.label_noise import (
    FIRST_RATE,
    MANY_CLASSES,
    PAIR_EVIDENCE,
    ROUNDS,
    Judgement,
    Noise,
    add_batches,
    apply_bayes_rule,
    choose_noise,
    find_known_classes,
)
from decentralized.training.labels.memorization import remove_memorization
from decentralized.training.labels.misfiled_batches import find_batches


def judge_by_one_fit(
    outputs_SmC: np.ndarray, labels_m: np.ndarray, is_trained_k: np.ndarray, group_k: np.ndarray
) -> tuple[Judgement, Judgement]:
    """Return the verdicts on the first k labels, and a second judgement of all m. Use that only for the test labels,
    since they can change its misfiled batches."""
    _, m, C = outputs_SmC.shape
    k = len(group_k)
    labels_k = labels_m[:k]
    is_label_kC = labels_k[:, None] == np.arange(C)
    centred_SmC = outputs_SmC - outputs_SmC.mean(2, keepdims=True)
    centred_SmC[:, :k] = remove_memorization(centred_SmC[:, :k], is_label_kC, is_trained_k, partial(softmax, axis=1))
    kind = QuickCalibration if C > MANY_CLASSES else ColumnCalibration
    calibration = kind.of_outputs(centred_SmC, fitted=k)
    probabilities_mC, noise = choose_noise(calibration, labels_k, group_k, PAIR_EVIDENCE)
    is_known_C = find_known_classes(probabilities_mC[:k], labels_k)

    def judge_first_labels(count: int, noise: Noise, group_m: np.ndarray) -> Judgement:
        labels = labels_m[:count]
        judgement = apply_bayes_rule(probabilities_mC[:count], noise, labels, group_m, is_known_C)
        outputs = centred_SmC[:, :count].mean(0)
        return add_batches(judgement, find_batches(outputs, labels, judgement.probability_m, is_known_C, False))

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
