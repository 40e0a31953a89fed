"""The rule of triage for large data: skip the hardest samples, and keep the most influential of the rest.

A model that has learned a sample quickly is hardly changed by it, so such samples can go. The samples that it has
learned last are the most influential of all. But they are exceptions, and a model that gets few samples cannot afford
them. The final model cannot tell which they are, because a long training memorizes them all. So the learning record
decides (workers/learning_record.py).

Legend: k samples that compete for places, m samples, G folds of the validation set.
"""

from __future__ import annotations

import numpy as np
import pandas as pd
from scipy.stats import rankdata

from decentralized.pruning.rules.quotas import QUOTA, RARE

FEWEST_SAMPLES = 5000  # of all workers, before the pruning; of fewer, a cover is better
GAP_GROWTH = 0.4  # the generalization gap is taken to grow as the kept share to the power of minus this


def is_large(samples: int) -> bool:
    """Return whether triage keeps the influential ones of so many samples. Otherwise it keeps a cover."""
    return samples >= FEWEST_SAMPLES


def measure_sizes(influences_mG: np.ndarray) -> np.ndarray:
    """Return the root mean square [m] of the influences on the folds. Unlike their mean, it does not cancel."""
    return np.sqrt(np.square(influences_mG).mean(1))


def choose_skipped_share(kept_share: float, training_error: float, validation_error: float) -> float:
    """Return which share of the samples is skipped: the removed share, times the error to expect of the new model.

    Fewer samples widen the gap between the two errors. What stage 1 could not even fit does not depend on them."""
    gap = max(0, validation_error - training_error)
    return (1 - kept_share) * min(1, training_error + gap * kept_share**-GAP_GROWTH)


def order_samples(samples: pd.DataFrame, skipped_share: float) -> np.ndarray:
    """Return the order [k] in which samples are kept, whatever their class. Skipped ones come last, the easiest first.

    The others go by the sum of two ranks: of their size, and of how slowly they were learned."""
    learned_k = samples.learned.to_numpy()
    hardest = np.argsort(learned_k, kind="stable")
    hardest = hardest[~samples.is_helpful.to_numpy()[hardest]]
    is_skipped_k = np.zeros(len(samples), bool)
    is_skipped_k[hardest[: round(skipped_share * len(samples))]] = True
    ranks_k = rankdata(samples["size"]) + rankdata(-learned_k)
    return np.lexsort((np.where(is_skipped_k, -learned_k, -ranks_k), is_skipped_k))


def place_in_order(labels_k: pd.Series, offsets_k: float | np.ndarray, kept_share: float) -> np.ndarray:
    """Return the places [k] in [0, 1) of ordered samples. First each class gets a part of its share, and a rare one all
    of it. The classes then compete by the order. ``offsets_k``: how each sample's class is rounded."""
    classes = labels_k.groupby(labels_k)
    sizes_k = classes.transform("size").to_numpy()
    earlier_k = (classes.cumcount().to_numpy() + offsets_k) / sizes_k  # the share of its class before a sample
    is_rare_k = sizes_k * classes.ngroups < RARE * len(labels_k)
    is_reserved_k = earlier_k < kept_share * np.where(is_rare_k, 1, QUOTA)
    keys_k = np.where(is_reserved_k, earlier_k - 1, np.arange(len(labels_k)))
    return (rankdata(keys_k, "ordinal") - 0.5) / len(labels_k)
