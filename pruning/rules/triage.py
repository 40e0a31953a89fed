"""The default selection of a classifier: one order of all samples, of which every share keeps the beginning.

Harmful samples (harm.py) go first, and then the labels that the check calls wrong. The rest is a cover of each class of
each worker: the next sample to stay is the one that most lowers the distance of its class to the kept samples. The size
of a sample's score weights its distance. A doubted sample joins late, and a helpful sample is never doubted.

Legend: m training samples, k samples of a worker, b samples of one of its classes, F features.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np
from scipy.stats import rankdata

from decentralized.pruning.rules.cover import BLOCK, REACH, measure_distances, order_by_gain

# A sample's place lies in [0, 1) in the cover, or in the unit interval that begins here:
RESERVED = -1
WRONG = 1
HARMFUL = 2

LEAST_WEIGHT = 0.02
FEWEST_OF_WORKER = 2  # BatchNorm needs two samples
GOLDEN = (5**0.5 - 1) / 2  # its multiples fill the unit interval evenly


class Evidence(NamedTuple):
    """Hold what is known of each training sample."""

    workers_m: np.ndarray
    labels_m: np.ndarray
    scores_m: np.ndarray
    is_harmful_m: np.ndarray
    is_helpful_m: np.ndarray
    is_wrong_m: np.ndarray  # the label check calls the label wrong
    doubt_m: np.ndarray  # the check's probability that it is wrong
    margin_m: np.ndarray  # the model's probability of the label, minus that of the likeliest other class

    @property
    def is_sound_m(self) -> np.ndarray:
        """Return which samples neither harm nor count as wrong."""
        return ~self.is_harmful_m & (self.is_helpful_m | ~self.is_wrong_m)


def place_samples(evidence: Evidence, features_mF: np.ndarray) -> np.ndarray:
    """Return the place [m] of each sample. A share keeps the lowest places, and ``auto`` keeps those below WRONG."""
    m = len(evidence.labels_m)

    # 1. The lowest score of the harmful samples goes first, and later the likeliest wrong label.
    places_m = np.where(
        evidence.is_harmful_m,
        HARMFUL + rankdata(-evidence.scores_m) / (m + 1),
        WRONG + rankdata(evidence.doubt_m) / (m + 1),
    )

    # 2. Each worker covers its sound samples.
    for worker in np.unique(evidence.workers_m[evidence.is_sound_m]):
        own = np.flatnonzero(evidence.is_sound_m & (evidence.workers_m == worker))
        places_m[own] = cover_classes(Evidence(*(values_m[own] for values_m in evidence)), features_mF[own])

    # 3. No class and no worker is emptied.
    order_m = np.argsort(places_m, kind="stable")
    is_reserved_m = np.zeros(m, bool)
    for groups_m, fewest in (evidence.labels_m[order_m], 1), (evidence.workers_m[order_m], FEWEST_OF_WORKER):
        for group in np.unique(groups_m):
            is_reserved_m[order_m[groups_m == group][:fewest]] = True
    return np.where(is_reserved_m, RESERVED + places_m / (HARMFUL + 1), places_m)


def cover_classes(samples: Evidence, features_kF: np.ndarray) -> np.ndarray:
    """Return the share [k] of its class that a worker keeps before each of its samples."""
    sizes_k = np.abs(samples.scores_m)
    weights_k = LEAST_WEIGHT + np.sqrt(sizes_k / (sizes_k.mean() or 1.0))  # the root tames a few huge scores
    delays_k = delay_doubted(samples)
    reach = REACH * float(np.sqrt(features_kF.var(0, dtype=np.float64).sum())) or 1.0
    places_k = np.empty(len(sizes_k))
    for label in np.unique(samples.labels_m):
        own = np.flatnonzero(samples.labels_m == label)
        offset = (label + samples.workers_m[0]) * GOLDEN % 1  # so that not all workers round a rare class away
        parts = -(-len(own) // BLOCK)
        for part_b in (own[first::parts] for first in range(parts)):
            distances_bb = measure_distances(features_kF[part_b], reach)
            order_b, _ = order_by_gain(distances_bb, weights_k[part_b], delays_k[part_b])
            places_k[part_b[order_b]] = (np.arange(len(part_b)) + offset) / len(part_b)
    return places_k


def delay_doubted(samples: Evidence) -> np.ndarray:
    """Return the share [k] of its class that is chosen before a sample joins the cover."""
    delays_k = np.maximum(2 * samples.doubt_m, -samples.margin_m).clip(0, 1)
    return np.where(samples.is_helpful_m, 0, delays_k)
