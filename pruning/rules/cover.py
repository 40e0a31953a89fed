"""``--selection cover``: order the samples of a worker so that the first ones, however many, cover its data.

Within a class, each next sample is the one that lowers most the weighted distance of all samples to their nearest
chosen one: greedy facility location, as in CRAIG (Mirzasoleiman et al., arXiv 1906.01827). Samples that the model
contradicts join late, since a few hard samples mislead where many refine (CCS: Zheng et al., arXiv 2210.15809).

Hard samples weigh most. But a network that fits them only by memorizing learns little else from a few of them. Its
small covers weight all samples alike, and keep the proportions of the classes (see Sorscher et al., arXiv 2206.14486).
That holds for covers of less than half, if 7 % of the samples are memorized: the model predicts their labels, but no
longer does once the label check takes memorization out. ``grow`` always starts from the weighted cover.

A class with less than half the average size keeps at least the requested share. Other classes keep at least about half
of that share. The less sure the model is, the more equal the shares are. Classes are covered in parts of at most 2,048
samples.

The constants were chosen on other seeds than those of docs/measurements/pruning-results.md.

Legend: m training samples, N workers, k samples of a worker, b samples of a block, F features, C classes.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np
import pandas as pd
import torch

from decentralized.data.tasks.multilabel import UNKNOWN
from decentralized.pruning.rules.quotas import divide_places, group_samples
from decentralized.pruning.rules.request import Request
from decentralized.utils.process.progress import say_once

BLOCK = 2048  # samples that are compared with each other: a larger class is covered in interleaved parts
LEVELS = 2**16  # of distances. They and the weights are whole numbers, so that sums are exact in any order.
WEIGHT_LEVELS = 2**10  # in a weight of 1
REACH = 2.0  # how far a sample counts as lying before any is chosen, in root mean square distances from the centre
LEAST_WEIGHT, POWER = 0.1, 0.75  # the power keeps a few huge scores from taking all weight
FIRST_DELAY = 0.25  # of a sample that the model barely contradicts
LARGE_ERROR, HUGE_ERROR = 3, 9  # of values, in median errors: the first delay, and the last
SURE, UNSURE = 0.72, 0.45  # mean probabilities of the labels, from chance (0) to certainty (1): evenness 0 and 1
SMALL_SHARE = 0.5  # on CIFAR-10, the weights gained at 60 % and lost at 20 %
MEMORIZED = 0.07  # of the samples; the weights gained with up to 5 %, and lost from 9 % on


class Candidates(NamedTuple):
    """The samples of a worker: where they lie, their classes, how much it counts that each is covered, and the share of
    its class that is chosen before it counts at all. ``evenness``: see :func:`choose_evenness`."""

    points_kF: np.ndarray
    classes_k: np.ndarray
    weights_k: np.ndarray
    delays_k: np.ndarray
    evenness: float = 0.0


def keep_cover(request: Request) -> pd.DataFrame:
    """Keep the beginning of each worker's cover."""
    return divide_places(request, rank_samples(request, needs_typical(request)))


def needs_typical(request: Request) -> bool:
    """Tell whether a cover weights all samples alike: few are kept, and the network memorizes the hard ones."""
    memorized = request.samples.is_memorized.mean()
    if request.ratio >= SMALL_SHARE or memorized < MEMORIZED:
        return False
    say_once(f"stage 1 has merely memorized {100 * memorized:.0f} % of its samples: a small cover ignores the scores")
    return True


def rank_samples(request: Request, is_typical: bool = False) -> np.ndarray:
    """Return the priority [m] of each sample. It is the same for all shares."""
    name = "cover by typical samples" if is_typical else "cover by weights"
    return -request.remember(name, lambda: place_in_covers(request, is_typical))


def place_in_covers(request: Request, is_typical: bool = False) -> np.ndarray:
    """Return the share [m] of its worker's samples from which on each one is kept. Wrong labels lie beyond 1, and
    samples without weight at 3."""
    samples, features_mF = request.samples, request.read_features()
    shares_m = np.where(samples.has_weight, 1 + samples.suspicion, 3.0)
    is_sound_m = shares_m == 1
    classes_m, quota_C, offsets_NC = group_samples(request, is_sound_m)
    for worker, rows in request.list_shards().items():
        if len(rows_k := rows[is_sound_m[rows]]):
            candidates = describe_samples(request, rows_k, features_mF[rows_k], classes_m[rows_k])
            if is_typical:
                candidates = candidates._replace(weights_k=np.ones(len(rows_k)), evenness=1.0)
            shares_m[rows_k] = place_in_cover(candidates, quota_C, offsets_NC[worker])
    return shares_m


def describe_samples(
    request: Request, rows_k: np.ndarray, features_kF: np.ndarray, classes_k: np.ndarray
) -> Candidates:
    """Return what a cover knows of some samples of a worker. Targets other than classes are part of where one lies."""
    samples = request.samples.iloc[rows_k]
    errors_k = samples.error.to_numpy()
    weights_k = weigh_samples(samples.score.to_numpy(), errors_k)
    if request.targets_mC is None:
        delays_k = delay_contradicted(samples.rival_lead.to_numpy())
        evenness = choose_evenness(samples.probability.mean(), request.classes)
        return Candidates(features_kF, classes_k, weights_k, delays_k, evenness)
    labels_kC = torch.from_numpy(request.targets_mC[rows_k]).float()
    if request.kind == "regression":
        labels_kC, delays_k = labels_kC.nan_to_num(), delay_outliers(errors_k)
    else:  # no delays: a model errs on most samples of a rare finding
        labels_kC, delays_k = labels_kC.where(labels_kC != UNKNOWN, 0.5), np.zeros(len(errors_k))
    parts = [torch.from_numpy(features_kF), labels_kC]
    parts = [part / (float(part.var(0, correction=0).sum().sqrt()) or 1.0) for part in parts]
    return Candidates(torch.cat(parts, 1).numpy(), classes_k, weights_k, delays_k)


def weigh_samples(scores_k: np.ndarray, errors_k: np.ndarray) -> np.ndarray:
    """Return weights [k] by the size of the scores and of the model's errors, which carry where scores are noise."""
    sizes = np.abs(scores_k), np.abs(errors_k)
    return LEAST_WEIGHT + sum((sizes_k / (sizes_k.mean() or 1.0)) ** POWER for sizes_k in sizes)


def delay_contradicted(lead_k: np.ndarray) -> np.ndarray:
    """Return delays [k]: 0 where the model agrees with a label, and up to 1, the further another class is ahead."""
    return np.where(lead_k > 0, FIRST_DELAY + (1 - FIRST_DELAY) * lead_k, 0.0)


def delay_outliers(errors_k: np.ndarray) -> np.ndarray:
    """Return delays [k] for samples with values: 0 for usual errors of the model, and up to 1 for large ones."""
    excess_k = (errors_k / (np.median(errors_k) or np.inf) - LARGE_ERROR) / (HUGE_ERROR - LARGE_ERROR)
    return np.where(excess_k > 0, FIRST_DELAY + (1 - FIRST_DELAY) * excess_k.clip(max=1), 0.0)


def choose_evenness(mean_probability: float, classes: int) -> float:
    """Return how strictly all classes keep their proportional parts, from 0 to 1. A model that is still unsure follows
    the sizes of the classes, so more samples of those that it misses would only make it miss the others."""
    chance = 1 / max(2, classes)
    return float(np.clip((SURE - (mean_probability - chance) / (1 - chance)) / (SURE - UNSURE), 0, 1))


def place_in_cover(samples: Candidates, quota_C: np.ndarray, offset_C: np.ndarray) -> np.ndarray:
    """Return the share [k] of a worker's samples from which on each is kept. Classes take turns by their gains, but
    each has at least ``quota_C`` of its proportional part; ``offset_C``: how it is rounded, from 0 (up) to 1 (down)."""
    k = len(samples.classes_k)
    reach = REACH * float(np.sqrt(samples.points_kF.var(0, dtype=np.float64).sum())) or 1.0
    gains_k = np.empty(k)
    earliest_k = np.empty(k)
    even_k = np.empty(k)
    for c in np.unique(samples.classes_k):
        own = np.flatnonzero(samples.classes_k == c)
        count = -(-len(own) // BLOCK)
        for block_b in (own[first::count] for first in range(count)):
            distances_bb = measure_distances(samples.points_kF[block_b], reach)
            order_b, gains_b = order_by_gain(distances_bb, samples.weights_k[block_b], samples.delays_k[block_b])
            chosen_b = block_b[order_b]
            gains_k[chosen_b] = np.minimum.accumulate(gains_b)
            earliest_k[chosen_b] = np.maximum.accumulate(samples.delays_k[chosen_b])
            even_k[chosen_b] = (np.arange(len(block_b)) + offset_C[c]) / len(block_b)
    latest_k = even_k / quota_C[samples.classes_k]

    def spread(keys_k: np.ndarray) -> np.ndarray:
        """Return the share [k] of the samples that have lower keys."""
        return np.lexsort((latest_k, keys_k)).argsort() / k

    by_gain_k = spread(np.minimum(np.maximum(spread(-gains_k), earliest_k), latest_k))
    return spread(by_gain_k + samples.evenness * (even_k - by_gain_k))


def order_by_gain(
    distances_bb: np.ndarray, weights_b: np.ndarray, delays_b: np.ndarray
) -> tuple[np.ndarray, np.ndarray]:
    """Return the samples [b] in the order of the greedy choice, and the gain of each choice [b]. Gains are updated for
    the samples that got a nearer neighbour alone, which are few after the first steps."""
    b = len(weights_b)
    weights_b = np.round(weights_b * WEIGHT_LEVELS)
    waiting_b = np.argsort(delays_b, kind="stable")
    joined_b = np.maximum(np.searchsorted(delays_b[waiting_b] * b, np.arange(b), "right"), np.arange(1, b + 1))
    nearest_b = np.full(b, float(LEVELS))
    gains_b = np.zeros(b)
    has_joined_b = np.zeros(b, bool)
    is_open_b = np.zeros(b, bool)
    order, gained = [], []

    def sum_gains(rows: np.ndarray) -> np.ndarray:
        """Return how much nearer each sample [b] is to these rows than their nearest chosen one, weighted."""
        return weights_b[rows] @ np.maximum(nearest_b[rows, None] - distances_bb[rows], 0)

    for joining in np.split(waiting_b, joined_b[:-1]):
        gains_b += sum_gains(joining)
        has_joined_b[joining] = is_open_b[joining] = True
        chosen = np.where(is_open_b, gains_b, -1).argmax()
        order.append(chosen)
        gained.append(gains_b[chosen])
        is_open_b[chosen] = False
        nearer = np.flatnonzero(has_joined_b & (distances_bb[chosen] < nearest_b))
        gains_b -= sum_gains(nearer)
        np.minimum(nearest_b, distances_bb[chosen], out=nearest_b)
        gains_b += sum_gains(nearer)
    return np.array(order), np.array(gained)


def measure_distances(points_bF: np.ndarray, reach: float) -> np.ndarray:
    """Return the Euclidean distances [b, b] as whole numbers, of which LEVELS is the ``reach``."""
    centred_bF = torch.from_numpy(points_bF - points_bF.mean(0, dtype=np.float64))
    return torch.cdist(centred_bF, centred_bF).fill_diagonal_(0).mul_(LEVELS / reach).round_().numpy()
