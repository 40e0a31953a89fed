"""Take out of the outputs for training samples what each has taught the models about itself.

A step on a sample moves the outputs for this sample along its residual: towards its label, right or wrong. Outputs for
held-out samples also move along their residuals, as far as the model improves. So the change of the outputs between two
states is regressed on the residual, and the slope that training samples have beyond held-out ones is memorization.

That is right only to first order. What remains of a large shift lets the calibration read a sample's label from its
outputs, and then no label looks wrong. So of a classifier that has memorized, only the early states judge.

Legend: S states, m samples, v of them held out, C outputs, K terms of the regression.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from itertools import pairwise

import numpy as np
from scipy.special import entr, log_softmax, softmax

SIGNIFICANT = 2.0  # standard errors, below which a slope counts as none
GAIN = 1.5  # the slope understates memorization: with 1, long trainings hide up to a third of the wrong labels
MEMORIZED = 0.5  # the sum of the slopes, in logits; short trainings reach 0.2, and 0.7 hides most wrong labels
LEARNED = 0.9  # share of the held-out loss's whole fall, after which further states add little


def has_memorized(outputs_SmC: np.ndarray, is_label_mC: np.ndarray, is_trained_m: np.ndarray) -> bool:
    """Return whether a classifier has learned so much of its own labels that its late states cannot judge them."""
    steps = measure_steps(outputs_SmC, is_label_mC, is_trained_m, partial(softmax, axis=1), SIGNIFICANT)
    return sum(slope for slope, _ in steps) >= MEMORIZED


def select_early_states(outputs_SmC: np.ndarray, is_label_mC: np.ndarray, is_trained_m: np.ndarray) -> np.ndarray:
    """Return the logits up to the first state that predicts the held-out samples nearly as well as any."""
    is_label_vC = is_label_mC[~is_trained_m]
    losses_S = -log_softmax(outputs_SmC[:, ~is_trained_m], axis=2)[:, is_label_vC].mean(1)
    fall = max(0.0, entr(is_label_vC.mean(0)).sum() - losses_S.min())  # from a guess by the classes' shares
    last = np.argmax(losses_S <= losses_S.min() + (1 - LEARNED) * fall)
    return outputs_SmC[: last + 1]


def remove_memorization(
    outputs_SmC: np.ndarray,
    targets_mC: np.ndarray,
    is_trained_m: np.ndarray,
    predict: Callable[[np.ndarray], np.ndarray],
    significant: float = SIGNIFICANT,
) -> np.ndarray:
    """Return the outputs as they would be if their sample were held out, to first order. ``predict`` turns outputs into
    what is compared with the targets, such as probabilities. ``significant``: see SIGNIFICANT."""
    corrected_SmC, memorized_mC = outputs_SmC.copy(), np.zeros_like(outputs_SmC[0])
    for s, (slope, own_mC) in enumerate(measure_steps(outputs_SmC, targets_mC, is_trained_m, predict, significant), 1):
        memorized_mC += GAIN * slope * own_mC
        corrected_SmC[s] -= memorized_mC
    return corrected_SmC


def measure_steps(
    outputs_SmC: np.ndarray,
    targets_mC: np.ndarray,
    is_trained_m: np.ndarray,
    predict: Callable[[np.ndarray], np.ndarray],
    significant: float,
) -> Iterator[tuple[float, np.ndarray]]:
    """Yield the slope of memorization from each state to the next, and the residuals [m, C] of training samples."""
    for before_mC, after_mC in pairwise(outputs_SmC):
        predicted_mC = predict(before_mC)
        residuals_mC = (targets_mC - predicted_mC).astype(before_mC.dtype)
        own_mC = residuals_mC * is_trained_m[:, None]
        terms_KmC = [before_mC, predicted_mC, residuals_mC, own_mC]
        yield fit_last_slope(terms_KmC, after_mC - before_mC, significant), own_mC


def fit_last_slope(terms_KmC: list[np.ndarray], change_mC: np.ndarray, significant: float = SIGNIFICANT) -> float:
    """Return the slope of the last term in a linear regression with an intercept for each output: not negative, and
    shrunk towards zero by its standard error, which few held-out samples make large."""
    columns = [(one_mC - one_mC.mean(0)).ravel() for one_mC in (*terms_KmC, change_mC)]
    products = np.empty((len(columns), len(columns)))
    for i, j in zip(*np.triu_indices(len(columns)), strict=True):
        products[i, j] = products[j, i] = np.einsum("i,i", columns[i], columns[j], dtype=np.float64)
    inverse_KK = np.linalg.pinv(products[:-1, :-1], rcond=1e-9, hermitian=True)
    slopes_K = inverse_KK @ products[:-1, -1]
    unexplained = max(0.0, products[-1, -1] - slopes_K @ products[:-1, -1]) / change_mC.size
    slope, variance = slopes_K[-1], unexplained * inverse_KK[-1, -1]
    return float(max(0.0, slope - significant**2 * variance / slope)) if slope > 0 else 0.0
