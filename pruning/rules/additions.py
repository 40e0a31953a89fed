"""Choose the samples that a worker adds to those that it keeps: the ones that a model of the kept samples gets wrong.

A sample gains as much as that model's error on it exceeds the error of stage 1. What stage 1 did not learn from all
samples is not worth a place among few (the reducible loss of Mindermann et al., arXiv 2206.07137). Errors come in
groups of similar samples, of which one will do. So each choice lowers the gains of the samples that resemble it.

Legend: k samples of a worker, b samples of a block, F features.
"""

from __future__ import annotations

import math

import numpy as np

from decentralized.pruning.rules.cover import BLOCK, LEVELS

LEAST_GAIN = 1e-3  # times the error: it orders the samples on which the small model is as good as stage 1
MOST_SIMILAR = 0.999  # a copy of a chosen sample keeps a little of its gain, and precedes samples without any


def measure_gains(errors_k: np.ndarray, stage1_errors_k: np.ndarray) -> np.ndarray:
    """Return how much [k] a model of the kept samples still has to learn from each sample."""
    return np.maximum(errors_k - stage1_errors_k, 0) + LEAST_GAIN * errors_k


def choose_additions(features_kF: np.ndarray, classes_k: np.ndarray, gains_k: np.ndarray, count: int) -> np.ndarray:
    """Return the places of the ``count`` samples to add, best first. Among equal gains the earlier sample wins."""
    centre_F = features_kF.mean(0, dtype=np.float64)
    remaining_gains_k = np.zeros(len(gains_k))
    for label in np.unique(classes_k):
        members = np.flatnonzero((classes_k == label) & (gains_k > 0))
        num_blocks = math.ceil(len(members) / BLOCK)  # blocks keep the cost linear in the size of a class
        for first in range(num_blocks):
            block_b = members[first::num_blocks]
            similarities_bb = measure_similarities(features_kF[block_b] - centre_F)
            remaining_gains_k[block_b] = discount_similar(gains_k[block_b], similarities_bb, count)
    return np.argsort(-remaining_gains_k, kind="stable")[:count]


def measure_similarities(features_bF: np.ndarray) -> np.ndarray:
    """Return the positive part of the cosines [b, b]. They are rounded, so that the order of sums does not matter."""
    lengths_b1 = np.linalg.norm(features_bF, axis=1, keepdims=True)
    directions_bF = features_bF / np.where(lengths_b1 > 0, lengths_b1, 1)
    cosines_bb = np.round(directions_bF @ directions_bF.T * LEVELS) / LEVELS
    return cosines_bb.clip(0, MOST_SIMILAR)


def discount_similar(gains_b: np.ndarray, similarities_bb: np.ndarray, count: int) -> np.ndarray:
    """Choose up to ``count`` samples greedily. Return the gain [b] that each had left at its turn; 0 for the others."""
    open_gains_b = gains_b.astype(np.float64)
    chosen_gains_b = np.zeros(len(gains_b))
    for _ in range(min(count, len(gains_b))):
        best = open_gains_b.argmax()
        if open_gains_b[best] == 0:  # many copies have worn down all that is left
            break
        chosen_gains_b[best] = open_gains_b[best]
        open_gains_b *= 1 - similarities_bb[best] ** 2
        open_gains_b[best] = 0
    return chosen_gains_b
