"""Say how many samples each worker keeps for a share, in a simulation and in a team.

Legend: N workers, m training samples.
"""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np

from decentralized.storage.pruning_sentences import format_share
from decentralized.utils.errors import UsageError, name_flag

NOTABLE = 0.005  # the difference between two shares from which a line gives the true one


def count_kept(sizes_N: Sequence[int], share: float) -> list[int]:
    """Return counts that add up to the share of all samples, unless that would empty a worker.

    This is the method of Sainte-Laguë, so no worker keeps fewer samples for a larger share."""
    workers_m = np.repeat(np.arange(len(sizes_N)), sizes_N)
    places_m = np.concatenate([np.arange(size) for size in sizes_N])
    shares_m = (places_m + 0.5) / np.repeat(sizes_N, sizes_N)  # from which rounding would keep a sample
    shares_m[places_m == 0] = 0
    total = max(round(share * len(workers_m)), np.count_nonzero(sizes_N))
    kept_workers = workers_m[np.argsort(shares_m, kind="stable")[:total]]
    return np.bincount(kept_workers, minlength=len(sizes_N)).tolist()


def check_share(sizes_N: Sequence[int], share: float, flag: str = "train_ratio") -> None:
    """Refuse a share that would leave a worker with nothing. The smallest worker decides."""
    size, worker = min((size, worker) for worker, size in enumerate(sizes_N) if size)
    if round(share * size) == 0:
        raise UsageError(
            f"{name_flag(flag)} {share} would remove all {size} samples of worker {worker}: use at least "
            f"{1 / size:.2g}, or --prune_scope global."
        )


def describe_true_share(share: float, kept: int, samples: int) -> str:
    """Return the true share if a pruning has missed the named one; otherwise an empty string."""
    if kept == round(share * samples) or abs(kept / samples - share) < NOTABLE:
        return ""
    return (
        f"the shards are too small for {format_share(share)}: the pruning keeps {kept:,} of {samples:,} samples, "
        f"which is {100 * kept / samples:.1f} %"
    )
