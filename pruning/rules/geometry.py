"""``--selection herding`` and ``kcenter``: baselines that read only the features of each worker's final model.

Legend: m training samples, k samples of a worker, b of one of its classes, F features.
"""

from __future__ import annotations

import numpy as np
import pandas as pd

from decentralized.pruning.rules.kept_counts import count_kept
from decentralized.pruning.rules.request import Request


def keep_by_herding(request: Request) -> pd.DataFrame:
    """Keep of each class the samples whose mean follows that of the class (Welling, ICML 2009)."""
    features_mF, labels_m = request.read_features(), request.samples.label.to_numpy()
    priorities_m = np.full(len(labels_m), -np.inf)
    for worker, rows_k in request.list_shards().items():
        classes = [rows_k[labels_m[rows_k] == label] for label in np.unique(labels_m[rows_k])]
        counts = count_kept([len(rows_b) for rows_b in classes], min(1, request.counts_N[worker] / len(rows_k)))
        for rows_b, count in zip(classes, counts, strict=True):
            priorities_m[rows_b[herd(features_mF[rows_b], count)]] = -(np.arange(count) + 0.5) / len(rows_b)
    return request.keep(request.keep_highest(priorities_m).is_kept.to_numpy())


def herd(features_bF: np.ndarray, count: int) -> list[int]:
    """Return so many rows. Each brings the mean of the chosen ones closest to the mean of all."""
    centred_bF = features_bF - features_bF.mean(0, dtype=np.float64)
    costs_b = np.square(centred_bF).sum(1)  # |sum of the chosen + x|^2, without the term that all have
    chosen = []
    for _ in range(count):
        chosen.append(int(costs_b.argmin()))
        costs_b += 2 * (centred_bF @ centred_bF[chosen[-1]])
        costs_b[chosen[-1]] = np.inf
    return chosen


def keep_by_k_center(request: Request) -> pd.DataFrame:
    """Keep samples such that no sample is far from a kept one, whatever its class (Sener and Savarese, ICLR 2018)."""
    features_mF = request.read_features()
    is_kept_m = np.zeros(len(features_mF), bool)
    for worker, rows_k in request.list_shards().items():
        is_kept_m[rows_k[choose_centers(features_mF[rows_k], request.counts_N[worker])]] = True
    return request.keep(is_kept_m)


def choose_centers(features_kF: np.ndarray, count: int) -> list[int]:
    """Return so many rows: the most central one, and then always the one that is farthest from all chosen ones."""
    centred_kF = features_kF - features_kF.mean(0)
    squares_k = np.square(centred_kF).sum(1)
    distances_k = np.full(len(squares_k), np.inf)
    chosen = [int(squares_k.argmin())]
    while len(chosen) < min(count, len(squares_k)):
        last = chosen[-1]
        distances_k = np.minimum(distances_k, squares_k + squares_k[last] - 2 * (centred_kF @ centred_kF[last]))
        distances_k[last] = -np.inf
        chosen.append(int(distances_k.argmax()))
    return chosen
