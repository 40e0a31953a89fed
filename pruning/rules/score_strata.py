"""``--selection ccs``: coverage-centric coreset selection (Zheng et al., ICLR 2023), by each worker for itself.

It removes the hardest samples, divides the range of the other scores into strata, and draws evenly from these. As in
the authors' code, the hardest samples are those with the lowest margins, whichever score forms the strata. Where there
are no margins, as in regression, they are those with the largest absolute scores.

Legend: m training samples, k samples of a worker.
"""

from __future__ import annotations

from collections.abc import Iterable

import numpy as np
import pandas as pd

from decentralized.pruning.rules.request import Request
from decentralized.utils.random import numpy_rng

STRATA = 50  # as in the paper
# The share of hardest samples that goes first, by the kept share. The paper tunes it for each data set, and its authors
# use 0.3 for a tenth of CIFAR-10. Here it is fixed, so that no test sample has a say.
# --option cutoff=SHARE sets it.
CUTOFFS = {0.1: 0.3, 0.2: 0.1, 0.3: 0.1, 0.5: 0.0}


def keep_by_ccs(request: Request) -> pd.DataFrame:
    """Keep an even draw from the strata of the scores."""
    samples, shards = request.samples, request.list_shards()
    cutoff = choose_cutoff(request.ratio) if request.cutoff is None else request.cutoff
    has_margins = "mean_margin" in samples and cutoff > 0
    margins_m = samples.mean_margin.to_numpy() if has_margins else None
    counts = request.counts_N[list(shards)].tolist()
    rows = keep_strata(shards.values(), counts, samples.score.to_numpy(), request.seed, margins_m, request.cutoff)
    return request.keep(np.isin(np.arange(len(samples)), rows))


def keep_strata(
    shards: Iterable[np.ndarray], counts: Iterable[int], scores_m: np.ndarray, seed: int,
    margins_m: np.ndarray | None = None, cutoff: float | None = None,
) -> np.ndarray:  # fmt: skip
    """Return the rows that the workers keep, so many of each shard. ``cutoff``: by default from CUTOFFS."""
    generator = numpy_rng(seed, "ccs")
    kept = []
    for shard_k, count in zip(shards, counts, strict=True):
        hard_share = choose_cutoff(count / len(shard_k)) if cutoff is None else cutoff
        if margins_m is None:
            rows_k = generator.permutation(shard_k)  # so that ties fall at random
            by_size_k = rows_k[np.argsort(np.abs(scores_m[rows_k]), kind="stable")]
            easy = by_size_k[: max(count, len(shard_k) - int(hard_share * len(shard_k)))]
            kept.append(easy[draw_from_strata(scores_m[easy], count, generator)])
        else:
            kept.append(shard_k[draw_evenly(margins_m[shard_k], count, hard_share, generator, scores_m[shard_k])])
    return np.sort(np.concatenate(kept))


def choose_cutoff(kept_share: float) -> float:
    """Return the share of hardest samples that goes first."""
    return float(np.interp(kept_share, list(CUTOFFS), list(CUTOFFS.values())))


def draw_evenly(
    margins_k: np.ndarray, count: int, cutoff: float, generator: np.random.Generator, scores_k: np.ndarray | None = None
) -> np.ndarray:
    """Return the places of ``count`` samples without the lowest margins. ``scores_k``: by default the margins."""
    if scores_k is None:
        scores_k = margins_k
    hard_count = min(int(cutoff * len(margins_k)), len(margins_k) - count)
    easy = np.argsort(margins_k, kind="stable")[hard_count:]
    return easy[draw_from_strata(scores_k[easy], count, generator)]


def draw_from_strata(scores_k: np.ndarray, count: int, generator: np.random.Generator) -> np.ndarray:
    """Return the places of ``count`` samples, as evenly from the strata as these have samples."""
    strata_k = np.digitize(scores_k, np.linspace(scores_k.min(), scores_k.max(), STRATA + 1)[1:-1])
    groups = [np.flatnonzero(strata_k == stratum) for stratum in generator.permutation(np.unique(strata_k))]
    drawn: list[int] = []
    for done, group in enumerate(sorted(groups, key=len)):
        budget = (count - len(drawn)) // (len(groups) - done)
        drawn += generator.permutation(group)[:budget].tolist()
    return np.array(drawn)
