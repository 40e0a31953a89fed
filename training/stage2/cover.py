"""Order the samples of a worker so that the first ones, however many, cover its data.

Within a class, each next sample is the one that lowers most the weighted distance of all samples to their nearest
chosen one: greedy facility location, as in CRAIG (Mirzasoleiman et al., arXiv 1906.01827). Samples that the model
contradicts join late, since a few hard samples mislead where many refine (CCS: Zheng et al., arXiv 2210.15809).

Legend: k samples of a worker, b samples of a block, F features, C classes.
"""

from __future__ import annotations

import numpy as np
import torch

BLOCK = 2048  # samples that are compared with each other: a larger class is covered in interleaved parts
LEVELS = 2**16  # of distances. They and the weights are whole numbers, so that sums are exact in any order.
WEIGHT_LEVELS = 2**10  # in a weight of 1
LEAST_WEIGHT = 0.3
FIRST_JOIN = 0.25  # share of its class that is chosen before a sample which the model barely contradicts may be
LAST_JOIN = 1.0
ERROR = 1.0


def weigh_samples(scores_k: np.ndarray, errors_k: np.ndarray) -> np.ndarray:
    """Return how much it counts [k] that each sample is covered. Roots keep a few huge scores from taking it all."""

    def compress(values_k: np.ndarray) -> np.ndarray:
        sizes_k = np.abs(values_k)
        return np.sqrt(sizes_k / (sizes_k.mean() or 1.0))

    return LEAST_WEIGHT + compress(scores_k) + ERROR * compress(errors_k)


def delay_contradicted(probabilities_kC: np.ndarray, labels_k: np.ndarray) -> np.ndarray:
    """Return the share [k] of its class from which on a sample counts: 0 where the model agrees with its label, and the
    more, the further another class is ahead."""
    lead_k = probabilities_kC.max(1) - probabilities_kC[np.arange(len(labels_k)), labels_k]
    return np.where(lead_k > 0, FIRST_JOIN + (1 - FIRST_JOIN) * lead_k / LAST_JOIN, 0.0)


def place_in_class(points_kF: np.ndarray, weights_k: np.ndarray, delays_k: np.ndarray) -> np.ndarray:
    """Return the place [k] of each sample of a class in its cover, from 0. Time and memory grow in proportion to k."""
    k = len(points_kF)
    count, places_k = -(-k // BLOCK), np.empty(k, np.int64)
    for first in range(count):
        block_b = np.arange(first, k, count)
        order_b = order_by_cover(points_kF[block_b], weights_k[block_b], delays_k[block_b])
        places_k[block_b[order_b]] = block_b  # the blocks take turns
    return places_k


def order_by_cover(points_bF: np.ndarray, weights_b: np.ndarray, delays_b: np.ndarray) -> np.ndarray:
    """Return the rows [b] in the order of the greedy choice. Gains are updated for the samples that got a nearer
    neighbour alone, which are few after the first steps."""
    b, distances_bb = len(points_bF), measure_distances(points_bF)
    weights_b, waiting_b = np.round(weights_b * WEIGHT_LEVELS), np.argsort(delays_b, kind="stable")
    joined_b = np.maximum(np.searchsorted(delays_b[waiting_b] * b, np.arange(b), "right"), np.arange(1, b + 1))
    nearest_b, gains_b = np.full(b, float(LEVELS)), np.zeros(b)
    has_joined_b, is_open_b, order_b = np.zeros(b, bool), np.zeros(b, bool), np.empty(b, np.int64)

    def sum_gains(rows: np.ndarray) -> np.ndarray:
        """Return how much nearer each sample [b] is to these rows than their nearest chosen one, weighted."""
        return weights_b[rows] @ np.maximum(nearest_b[rows, None] - distances_bb[rows], 0)

    for place, joining in enumerate(np.split(waiting_b, joined_b[:-1])):
        gains_b += sum_gains(joining)
        has_joined_b[joining] = is_open_b[joining] = True
        chosen = order_b[place] = np.where(is_open_b, gains_b, -1).argmax()
        is_open_b[chosen] = False
        nearer = np.flatnonzero(has_joined_b & (distances_bb[chosen] < nearest_b))
        gains_b -= sum_gains(nearer)
        np.minimum(nearest_b, distances_bb[chosen], out=nearest_b)
        gains_b += sum_gains(nearer)
    return order_b


def measure_distances(points_bF: np.ndarray) -> np.ndarray:
    """Return the Euclidean distances [b, b] as whole numbers from 0 to LEVELS."""
    centred_bF = torch.from_numpy(points_bF - points_bF.mean(0, dtype=np.float64))
    distances_bb = torch.cdist(centred_bF, centred_bF).fill_diagonal_(0).numpy()
    return np.round(distances_bb * (LEVELS / (distances_bb.max() or 1.0)))
