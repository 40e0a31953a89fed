"""``--selection ccs`` as in its paper: margins also form the strata, and the cutoff can be tuned.

Legend: n samples of the data set.
"""

from __future__ import annotations

import numpy as np
from torch import Tensor

from decentralized.pruning.rules.score_strata import keep_strata
from decentralized.scoring.stage1 import Stage1


def select_by_ccs(stage1: Stage1, margins_n: np.ndarray, ratio: float, cutoff: float) -> Tensor:
    """Return the ids that the workers keep. ``cutoff``: the share of their hardest samples that they remove first."""
    shards = stage1.job.shards
    counts = [round(ratio * len(shard)) for shard in shards]
    return keep_strata(shards, counts, scores_n=margins_n, seed=stage1.config.seed, margins_n=margins_n, cutoff=cutoff)
