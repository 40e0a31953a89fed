"""The default selection of a classifier: an order of all samples, of which a share keeps the beginning.

Harmful samples go first, and then the labels that the check calls wrong. Of the rest of large data, the influential
samples stay, except the hardest ones (influential.py).

Of small data, each class of each worker keeps the same share. That is a cover, whose order is the same for all shares:
the next sample to stay is the one that most lowers the distance of its class to the kept samples. The size of a
sample's score weights its distance. A doubted sample joins late, and a helpful sample is never doubted.

Legend: m training samples, k samples of a worker, b of one of its classes, F features.
"""

from __future__ import annotations

import numpy as np
import pandas as pd
from scipy.stats import rankdata

from decentralized.pruning.rules.cover import BLOCK, REACH, measure_distances, order_by_gain
from decentralized.pruning.rules.influential import choose_skipped_share, order_samples, place_in_order
from decentralized.pruning.rules.last_of_class import keep_every_class
from decentralized.pruning.rules.request import Request
from decentralized.storage.pruning_sentences import COVER, INFLUENTIAL
from decentralized.utils.registry import AUTO

# A sample's place lies in [0, 1) in the cover, or in the unit interval that begins here:
RESERVED = -1
WRONG = 1
HARMFUL = 2
WITHOUT_WEIGHT = 3  # the place of a sample that --drop_samples has switched off

LEAST_WEIGHT = 0.02
FEWEST_OF_WORKER = 2  # BatchNorm needs two samples
GOLDEN = (5**0.5 - 1) / 2  # its multiples fill the unit interval evenly


def keep_by_triage(request: Request) -> pd.DataFrame:
    """Keep the beginning of the order. ``auto`` keeps all but the harmful samples and the wrong labels."""
    rows_m = np.argsort(request.samples.index)
    rows_m = rows_m[request.samples.has_weight.to_numpy()[rows_m]]
    samples = request.samples.iloc[rows_m]
    if request.share == AUTO:
        places_m = place_samples(samples, features_mF=None)
    elif choose_rule(request) == INFLUENTIAL:
        places_m = place_influential(samples, request.ratio, request.is_global)
    else:
        places_m = request.remember("cover", lambda: place_samples(samples, request.read_features()[rows_m]))
    places = pd.Series(places_m, samples.index).reindex(request.samples.index, fill_value=WITHOUT_WEIGHT)
    if request.share == AUTO:
        return request.samples.assign(priority=-places, is_kept=(places < WRONG) | (places == WITHOUT_WEIGHT))
    return keep_every_class(request, request.keep_highest(-places))


def choose_rule(request: Request) -> str:
    """Return the rule that chooses among the sound samples. Only large data have a column ``size``."""
    return INFLUENTIAL if "size" in request.samples else COVER


def find_sound(samples: pd.DataFrame) -> np.ndarray:
    """Return which samples [m] neither harm nor count as wrong."""
    return (~samples.is_harmful & (samples.is_helpful | ~samples.is_wrong)).to_numpy()


def place_samples(samples: pd.DataFrame, features_mF: np.ndarray | None) -> np.ndarray:
    """Return the place [m] of each sample under a cover. A share keeps the lowest places, and ``auto`` keeps those
    below WRONG. For that it needs no features: without them, all sound samples tie."""
    places_m = place_unsound(samples)
    is_sound_m = find_sound(samples)
    for rows in samples.groupby("worker").indices.values():
        if len(own := rows[is_sound_m[rows]]):
            places_m[own] = 0 if features_mF is None else cover_classes(samples.iloc[own], features_mF[own])
    return reserve_places(samples, places_m)


def place_influential(samples: pd.DataFrame, share: float, is_global: bool = False) -> np.ndarray:
    """Return the same for large data, where the order suits only this share. A worker's places depend on its own
    samples alone, unless all compete in a global scope."""
    places_m = place_unsound(samples)
    is_sound_m = find_sound(samples)
    groups_m = np.zeros(len(samples), int) if is_global else samples.worker.to_numpy()
    for group in np.unique(groups_m[is_sound_m]):
        own_k = np.flatnonzero(is_sound_m & (groups_m == group))
        training_error = samples.is_misclassified.to_numpy()[groups_m == group].mean()
        skipped_share = choose_skipped_share(share, training_error, samples.validation_error.iloc[0])
        own_k = own_k[order_samples(samples.iloc[own_k], skipped_share)]
        labels_k = samples.label.iloc[own_k]
        places_m[own_k] = place_in_order(labels_k, choose_offset(labels_k.to_numpy(), group), share)
    return reserve_places(samples, places_m)


def place_unsound(samples: pd.DataFrame) -> np.ndarray:
    """Return the places [m] that the samples have unless they are sound. The lowest score of the harmful samples goes
    first, and later the likeliest wrong label."""
    m = len(samples)
    return np.where(
        samples.is_harmful,
        HARMFUL + rankdata(-samples.score) / (m + 1),
        WRONG + rankdata(samples.doubt) / (m + 1),
    )


def reserve_places(samples: pd.DataFrame, places_m: np.ndarray) -> np.ndarray:
    """Return the places [m] with which no class and no worker is emptied."""
    order_m = np.argsort(places_m, kind="stable")
    ordered = samples.iloc[order_m]
    is_first = ~ordered.label.duplicated() | (ordered.groupby("worker").cumcount() < FEWEST_OF_WORKER)
    is_reserved_m = np.zeros(len(places_m), bool)
    is_reserved_m[order_m] = is_first
    return np.where(is_reserved_m, RESERVED + places_m / (HARMFUL + 1), places_m)


def choose_offset(label: int | np.ndarray, worker: int) -> float | np.ndarray:
    """Return how a worker rounds its share of a class, so that not all workers round a rare class away."""
    return (label + worker) * GOLDEN % 1


def cover_classes(samples: pd.DataFrame, features_kF: np.ndarray) -> np.ndarray:
    """Return the share [k] of its class that a worker keeps before each of its samples."""
    sizes_k = np.abs(samples.score.to_numpy())
    weights_k = LEAST_WEIGHT + np.sqrt(sizes_k / (sizes_k.mean() or 1.0))  # the root tames a few huge scores
    delays_k = delay_doubted(samples)
    reach = REACH * float(np.sqrt(features_kF.var(0, dtype=np.float64).sum())) or 1.0
    places_k = np.empty(len(sizes_k))
    for label, own in samples.groupby("label").indices.items():
        offset = choose_offset(label, samples.worker.iloc[0])
        parts = -(-len(own) // BLOCK)
        for part_b in (own[first::parts] for first in range(parts)):
            distances_bb = measure_distances(features_kF[part_b], reach)
            order_b, _ = order_by_gain(distances_bb, weights_k[part_b], delays_k[part_b])
            places_k[part_b[order_b]] = (np.arange(len(part_b)) + offset) / len(part_b)
    return places_k


def delay_doubted(samples: pd.DataFrame) -> np.ndarray:
    """Return the share [k] of its class that is chosen before a sample joins the cover."""
    delays_k = np.maximum(2 * samples.doubt.to_numpy(), -samples.margin.to_numpy()).clip(0, 1)
    return np.where(samples.is_helpful, 0, delays_k)
