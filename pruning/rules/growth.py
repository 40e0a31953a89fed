"""``--selection grow``: begin with a part of a cover, train on it briefly, let each worker add samples, and repeat.

The kept samples are the whole state. They are stored after each addition, so an interrupted growth continues to the
same result.

The constants were chosen on other seeds than those of docs/measurements/pruning-results.md.

1. Each worker starts with half of its cover. Rare classes start with their full share.
2. The workers train on the kept samples from the initial weights, for half as long as stage 1.
3. Each worker adds the samples on which this model falls furthest behind stage 1. Each choice lowers the priority of
   similar samples. Doubtful labels are passed over, unless the cover would keep them.

Steps 2 and 3 run six times. A run of one round, or of ridge, makes three full trainings instead. Each share grows
separately, regardless of ``--model_B`` and ``--stage2_epochs``.

Legend: m training samples, k samples of a worker, N workers, F features.
"""

from __future__ import annotations

import math
from functools import partial
from typing import NamedTuple

import numpy as np
import pandas as pd

from decentralized.pruning.rules import cover
from decentralized.pruning.rules.additions import choose_additions, measure_gains
from decentralized.pruning.rules.quotas import group_samples
from decentralized.pruning.rules.request import Request
from decentralized.utils.process.progress import say_once

START = 0.5  # the part of the kept samples that the cover chooses
FEWEST_AT_START = 2  # samples of a worker: BatchNorm needs two


class Pool(NamedTuple):
    """What stage 1 says of each sample [m]: its class in the cover, whether that class keeps its share, the error of
    its worker's model, whether a model prefers another label, and whether it seems wrong or has no weight."""

    classes_m: np.ndarray
    is_rare_m: np.ndarray
    errors_m: np.ndarray
    is_doubted_m: np.ndarray
    is_rejected_m: np.ndarray


def keep_grown(request: Request) -> pd.DataFrame:
    """Keep the grown samples. The column ``addition`` says when each has joined, from 0 for the start."""
    assert request.trainings is not None
    table = request.samples.assign(priority=cover.rank_samples(request))
    pool = describe_pool(request)
    orders = {worker: order_shard(table, rows_k) for worker, rows_k in request.list_shards().items()}
    is_kept_m = np.zeros(len(table), bool)
    for order_k in orders.values():
        is_kept_m[choose_start(order_k, pool, request.ratio)] = True
    additions_m = np.where(is_kept_m, 0, np.nan)

    for done in range(request.trainings.times):
        add = partial(add_samples, request, table.assign(is_kept=is_kept_m), pool, orders, done)
        added = request.remember(f"growth to {request.share}, addition {done + 1}", add)
        is_kept_m[added] = True
        additions_m[added] = done + 1
    return table.assign(addition=additions_m, is_kept=is_kept_m)


def describe_pool(request: Request) -> Pool:
    """Return what a growth needs to know about the samples that it may add."""
    samples = request.samples
    is_rejected_m = (samples.is_wrong | ~samples.has_weight).to_numpy()
    classes_m, quota_C, _ = group_samples(request, ~is_rejected_m)
    errors_m = samples.error.to_numpy()
    is_doubted_m = samples.is_contradicted.to_numpy(copy=True)
    if request.targets_mC is None:
        is_doubted_m |= samples.rival_lead.to_numpy() > 0
    elif request.kind == "regression":
        for rows_k in request.list_shards().values():
            is_doubted_m[rows_k] |= cover.delay_outliers(errors_m[rows_k]) > 0
    return Pool(classes_m, quota_C[classes_m] == 1, errors_m, is_doubted_m, is_rejected_m)


def order_shard(table: pd.DataFrame, rows_k: np.ndarray) -> np.ndarray:
    """Return the rows [k] of a worker in the order of its cover."""
    return rows_k[np.lexsort((table.index[rows_k], -table.priority.iloc[rows_k]))]


def choose_start(order_k: np.ndarray, pool: Pool, ratio: float) -> np.ndarray:
    """Return a worker's first rows: the beginning of its cover, and from it the whole share of rare classes."""
    cover = order_k[: round(ratio * len(order_k))]
    parts = [cover[: max(FEWEST_AT_START, round(START * len(cover)))]]
    rare_classes, sizes = np.unique(pool.classes_m[order_k[pool.is_rare_m[order_k]]], return_counts=True)
    for label, size in zip(rare_classes, sizes, strict=True):
        parts.append(cover[pool.classes_m[cover] == label][: math.ceil(ratio * size)])
    return np.concatenate(parts)


def add_samples(
    request: Request, table: pd.DataFrame, pool: Pool, orders: dict[int, np.ndarray], done: int
) -> np.ndarray:
    """Train on the kept samples, and return the rows that the workers add. Each asks its own model about its own."""
    assert request.trainings is not None
    is_kept_m, final_counts_N = table.is_kept.to_numpy(), request.counts_N
    missing = {worker: max(0, final_counts_N[worker] - is_kept_m[rows].sum()) for worker, rows in orders.items()}
    if not any(missing.values()):
        return np.zeros(0, int)
    features_mF, errors_m = request.trainings.train(table)
    additions = []
    for worker, order_k in orders.items():
        count = math.ceil(missing[worker] / (request.trainings.times - done))
        candidates = list_candidates(order_k, pool, is_kept_m, request.ratio)
        if not (np.isfinite(errors_m[order_k]).all() and np.isfinite(features_mF[order_k]).all()):
            say_once("a short training diverged, so the cover chose its addition: lower --lr")
            additions.append(candidates[:count])
        elif count > 0:
            gains = measure_gains(errors_m[candidates], pool.errors_m[candidates])
            gains[pool.is_rejected_m[candidates]] = 0  # only to fill a share that is larger than all the rest
            chosen = choose_additions(features_mF[candidates], pool.classes_m[candidates], gains, count)
            additions.append(candidates[chosen])
    return np.concatenate(additions)


def list_candidates(order_k: np.ndarray, pool: Pool, is_kept_m: np.ndarray, ratio: float) -> np.ndarray:
    """Return the rows that a worker may add, in the order of its cover. Wrong labels have the largest errors of all,
    so a sample in doubt is a candidate only if the cover would keep it too."""
    is_covered_k = np.arange(len(order_k)) < round(ratio * len(order_k))
    is_trusted_k = ~pool.is_doubted_m[order_k] & ~pool.is_rejected_m[order_k]
    return order_k[(is_covered_k | is_trusted_k) & ~is_kept_m[order_k]]
