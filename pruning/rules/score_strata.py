"""``--selection ccs``: coverage-centric coreset selection (Zheng et al., ICLR 2023), by each worker for itself.

It removes the hardest samples, divides the range of the other scores into strata, and draws evenly from these. As in
the authors' code, the hardest samples are those with the lowest margins, whichever score forms the strata. Where there
are no margins, as in regression, they are those with the largest absolute scores.

Legend: n samples of the data set, k samples of a worker.
"""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
import torch
from torch import Tensor

from decentralized.labels.margins import load_margins
from decentralized.pruning.rules.request import Request
from decentralized.utils.random import numpy_rng

STRATA = 50  # as in the paper
# The share of hardest samples that goes first, by the kept share. The paper tunes it for each data set, and its authors
# use 0.3 for a tenth of CIFAR-10. Here it is fixed, so that no test sample has a say.
CUTOFFS = {0.1: 0.3, 0.2: 0.1, 0.3: 0.1, 0.5: 0.0}


def keep_by_ccs(request: Request) -> Tensor:
    """Return the ids of the samples to keep."""
    stage1 = request.stage1
    has_margins = stage1.job.dataset.task.one_class and choose_cutoff(request.share) > 0
    margins_n = load_margins(stage1) if has_margins else None
    shards = request.scored.job.shards
    return keep_strata(shards, request.counts_N, request.scores_n.numpy(), stage1.config.seed, margins_n)


def keep_strata(
    shards: Sequence[Tensor], counts: Sequence[int], scores_n: np.ndarray, seed: int,
    margins_n: np.ndarray | None = None, cutoff: float | None = None,
) -> Tensor:  # fmt: skip
    """Return the ids that the workers keep, so many of each shard. ``cutoff``: by default from CUTOFFS."""
    generator = numpy_rng(seed, "ccs")
    kept = []
    for shard, count in zip(shards, counts, strict=True):
        hard_share = choose_cutoff(count / len(shard)) if cutoff is None else cutoff
        if margins_n is None:
            ids_k = generator.permutation(shard.numpy())  # so that ties fall at random
            by_size_k = ids_k[np.argsort(np.abs(scores_n[ids_k]), kind="stable")]
            easy = by_size_k[: len(shard) - int(hard_share * len(shard))]
            kept.append(easy[draw_from_strata(scores_n[easy], count, generator)])
        else:
            ids_k = shard.numpy()
            kept.append(ids_k[draw_evenly(margins_n[ids_k], count, hard_share, generator, scores_n[ids_k])])
    return torch.from_numpy(np.sort(np.concatenate(kept)))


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
