"""Take out of the outputs for training samples what each has taught the models about itself.

A step on a sample moves the outputs for this sample along its residual: towards its label, right or wrong. Outputs for
held-out samples also move along their residuals, as far as the model improves. So the change of the outputs between two
states is regressed on the residual, and the slope that training samples have beyond held-out ones is memorization.

Legend: S states, m samples, C outputs, K terms of the regression.
"""

from __future__ import annotations

from collections.abc import Callable

import numpy as np

SIGNIFICANT = 2.0  # standard errors, below which a slope counts as none
GAIN = 1.5  # the slope understates memorization: with 1, long trainings hide up to a third of the wrong labels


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
    for s in range(1, len(outputs_SmC)):
        before_mC = outputs_SmC[s - 1]
        predicted_mC = predict(before_mC)
        residuals_mC = (targets_mC - predicted_mC).astype(before_mC.dtype)
        own_mC = residuals_mC * is_trained_m[:, None]
        terms_KmC = [before_mC, predicted_mC, residuals_mC, own_mC]
        slope = fit_last_slope(terms_KmC, outputs_SmC[s] - before_mC, significant)
        memorized_mC += GAIN * slope * own_mC
        corrected_SmC[s] -= memorized_mC
    return corrected_SmC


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
