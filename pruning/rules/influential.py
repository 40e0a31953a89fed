"""The rule of triage for large data: skip what stage 1 has not learned, and keep the most influential of the rest.

A model that has learned a sample well is hardly changed by it, so such samples can go. The samples that it has not
learned are the most influential of all. If all of them stayed, they would outweigh the others, and the new model would
fit the exceptions. So they are thinned more than the data as a whole, and all go if labels are noisy. Fewer data leave
more samples misclassified, so the cut grows as the data shrink.

On large data, this rule beat a cover by up to 2.4 points, and trailed it by 0.3 at worst. On small data, it lost up to
2.9 points.

Legend: k samples that compete for places, b of one class.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np

from decentralized.utils.registry import AUTO, Share

FEWEST_KEPT = 5000  # samples; with fewer, or with fewer
FEWEST_OF_CLASS = 400  # in the mean class, a cover is better
# With half of CIFAR-10 kept, skipping 20, 55 and 75 % of the misclassified images gave 85.3, 87.0 and 87.4 %.
CUT_FACTOR = 1.5  # the skipped share of the misclassified samples, over the removed share of all samples
NOISY = 0.03  # the estimated share of wrong labels, from which all misclassified samples are skipped


class Demand(NamedTuple):
    """Say how many samples a pruning keeps. An owner knows all of this without a further message."""

    share: Share
    samples: int  # of all workers, before the pruning
    classes: int


def is_large(demand: Demand) -> bool:
    """Return whether triage keeps the influential samples. Otherwise it keeps a cover."""
    if demand.share == AUTO:
        return False
    kept = demand.share * demand.samples
    return kept >= FEWEST_KEPT and kept / demand.classes >= FEWEST_OF_CLASS


def measure_sizes(influences_mG: np.ndarray) -> np.ndarray:
    """Return the root mean square [m] of the influences on the folds. Unlike their mean, it does not cancel."""
    return np.sqrt(np.square(influences_mG).mean(1))


def choose_skipped_share(kept_share: float, noise: float) -> float:
    """Return which share of the misclassified samples is skipped. ``noise``: the estimated share of wrong labels."""
    return min(1, max(CUT_FACTOR * (1 - kept_share), noise / NOISY))


def choose_margins(final_k: np.ndarray, early_k: np.ndarray, noise: float) -> np.ndarray:
    """Return the margins [k] that decide. What is learned late is hard in clean data, and wrong in noisy data."""
    return final_k + min(1, noise / NOISY) * (early_k - final_k)


def find_skipped(margins_k: np.ndarray, is_spared_k: np.ndarray, skipped_share: float) -> np.ndarray:
    """Return which samples [k] are skipped: this share of the misclassified ones, from the lowest margin on."""
    misclassified = np.flatnonzero((margins_k <= 0) & ~is_spared_k)
    lowest = misclassified[np.argsort(margins_k[misclassified], kind="stable")]
    is_skipped_k = np.zeros(len(margins_k), bool)
    is_skipped_k[lowest[: round(skipped_share * len(lowest))]] = True
    return is_skipped_k


def order_class(sizes_b: np.ndarray, margins_b: np.ndarray, is_skipped_b: np.ndarray) -> np.ndarray:
    """Return the order [b] in which a class keeps its samples: the largest sizes, and last the skipped samples.

    Those stay in their class, so that a class which stage 1 has not learned keeps its share. Margins break ties: a
    class without validation samples has no influence."""
    keys_b = np.where(is_skipped_b, -margins_b, -sizes_b)
    return np.lexsort((margins_b, keys_b, is_skipped_b))
