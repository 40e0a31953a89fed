"""``--selection ccs`` as in its paper: margins also form the strata, and the cutoff can be tuned.

Legend: n samples of the data set.
"""

from __future__ import annotations

import numpy as np
import torch
from torch import Tensor

from decentralized.pruning.rules.score_strata import keep_strata
from decentralized.scoring.stage1 import Stage1


def select_by_ccs(stage1: Stage1, margins_n: np.ndarray, ratio: float, cutoff: float) -> Tensor:
    """Return the ids that the workers keep. ``cutoff``: the share of their hardest samples that they remove first."""
    shards = [shard.numpy() for shard in stage1.job.shards]
    counts = [round(ratio * len(shard)) for shard in shards]
    return torch.from_numpy(keep_strata(shards, counts, margins_n, stage1.config.seed, margins_n, cutoff))
