"""Test which training samples harm the validation cross-entropy, and which help it.

A sample's influence (IF, utils/influence.py) is taken on each fold of the validation set. Their mean over its standard
error is Student's t. All samples are judged by the same folds, so chance alone can make a tenth of them significant.
Random signs on the folds show how many: a sign-flip test. Unless more are significant than that, none counts.

Otherwise a lenient threshold finds more of the wrong labels. It also catches many right samples that the model fits
well, so their tiny influences are ignored.

Legend: m training samples, b of them, G folds, R draws of signs, F features, A = F + 1 with a bias, C classes.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

import numpy as np
import scipy.stats
import torch
from torch import Tensor

from decentralized.utils.influence import Curvature
from decentralized.utils.random import numpy_rng

MOST_FOLDS = 200  # up to so many validation samples, each is a fold of its own
FEWEST_FOLDS = 5
STRICT, LENIENT = 0.025, 0.16  # one-sided levels: about two standard errors, and one
DRAWS = 1000
CHANCE = 0.01  # the share of the draws that may reach the true count
NEGLIGIBLE = 0.5  # of the mean absolute influence
# A larger validation set counts as this many samples. It would prove mere overfitting, which no removal mends.
MOST_EVIDENCE = 500
BLOCK = 2048


class Harm(NamedTuple):
    """Say of each sample whether it harms, and whether it helps."""

    is_harmful_m: np.ndarray
    is_helpful_m: np.ndarray

    @classmethod
    def none(cls, m: int) -> Harm:
        """Return that none of so many samples does either."""
        return cls(np.zeros(m, bool), np.zeros(m, bool))


def measure_fold_influences(
    curvature: Curvature, gradients: Iterable[Tensor], inputs_mA: Tensor, residuals_mC: Tensor
) -> np.ndarray:
    """Return the influence [m, G] of each sample on each fold, from the sum of the gradients [C, A] of that fold."""
    influences = [(inputs_mA @ curvature.solve(gradient_CA).T * residuals_mC).sum(1) for gradient_CA in gradients]
    return torch.stack(influences, 1).cpu().numpy()


def find_harm(influences_mG: np.ndarray, validation_samples: int) -> Harm:
    """Return which samples harm and which help. A sample whose influences are all zero does neither."""
    m, G = influences_mG.shape
    if G < FEWEST_FOLDS or not is_beyond_chance(count_significant(influences_mG, validation_samples)):
        return Harm.none(m)
    return mark_samples(influences_mG, mean_size=np.abs(influences_mG.mean(1)).mean())


def count_significant(influences_mG: np.ndarray, validation_samples: int) -> np.ndarray:
    """Return how many samples harm significantly [R]: first in truth, and then under each draw of signs."""
    m, G = influences_mG.shape
    signs_GR = numpy_rng("signs of folds").choice([-1.0, 1.0], (G, DRAWS))
    signs_GR = np.column_stack([np.ones(G), signs_GR[:, (signs_GR < 0).any(0)]])
    limit_R = np.full(signs_GR.shape[1], scipy.stats.t.ppf(STRICT, G - 1))
    limit_R[0] *= max(1, validation_samples / MOST_EVIDENCE) ** 0.5
    blocks = np.split(influences_mG, range(BLOCK, m, BLOCK))
    return np.sum([(compute_t(influences_bG, signs_GR) < limit_R).sum(0) for influences_bG in blocks], axis=0)


def is_beyond_chance(counts_R: np.ndarray) -> bool:
    """Return whether the true count exceeds nearly all counts under random signs."""
    return bool(np.mean(counts_R[1:] >= counts_R[0]) < CHANCE)


def mark_samples(influences_mG: np.ndarray, mean_size: float) -> Harm:
    """Return the harmful and the helpful samples, once chance is ruled out. ``mean_size``: of all mean influences."""
    G = influences_mG.shape[1]
    t_m = compute_t(influences_mG, np.ones((G, 1)))[:, 0]
    is_large_m = influences_mG.mean(1) < -NEGLIGIBLE * mean_size
    return Harm(is_large_m & (t_m < scipy.stats.t.ppf(LENIENT, G - 1)), t_m > scipy.stats.t.isf(STRICT, G - 1))


def compute_t(influences_bG: np.ndarray, signs_GR: np.ndarray) -> np.ndarray:
    """Return each sample's mean influence in standard errors [b, R], with these signs on the folds."""
    G = len(signs_GR)
    means_bR = influences_bG @ signs_GR / G
    variances_bR = (np.square(influences_bG).mean(1, keepdims=True) - np.square(means_bR)) / (G - 1)
    return means_bR / np.sqrt(variances_bR.clip(min=1e-300))


def mark_by_scores(harm: Harm, scores_m: np.ndarray, is_tested_m: np.ndarray) -> Harm:
    """Return as many harmful and helpful samples, but those with the lowest and the highest of other scores."""
    order = np.argsort(scores_m, kind="stable")
    order = order[is_tested_m[order]]
    marks = Harm.none(len(scores_m))
    marks.is_harmful_m[order[: harm.is_harmful_m.sum()]] = True
    marks.is_helpful_m[order[::-1][: harm.is_helpful_m.sum()]] = True
    return marks
