"""The controls of a stage 2 before format 16."""

from __future__ import annotations

from collections.abc import Sequence

import torch
from torch import Tensor

from decentralized.pruning.stage2.stage2_record import is_weighted_by_samples
from decentralized.training.scoring.stage1 import FinishedRun, Stage1
from decentralized.utils.config.conditions import WITHOUT_SERVER
from decentralized.utils.registry import AUTO


def is_control_reweighted(stage1: Stage1 | FinishedRun) -> bool:
    """Return whether the continued control on all samples must change its workers' weights, because stage 2 does."""
    config = stage1.config
    if not config.is_continued or config.wrong_labels or config.worker_weights == "samples":
        return False
    share = min([*config.sweep, *config.choose_ratio], default=config.train_ratio)
    pruning = {"scope": config.prune_scope, "selection": config.selection, "ratio": share}
    return WITHOUT_SERVER.counts(config) and (share == AUTO or is_weighted_by_samples(stage1, pruning))


def match_counts(shards: Sequence[Tensor], kept_ids: Tensor, random_n: Tensor) -> Tensor:
    """Return as many ids of each shard as ``kept_ids`` has of it: those with the highest random numbers."""
    drawn = []
    for shard in shards:
        count = int(torch.isin(shard, kept_ids).sum())
        drawn.append(shard[random_n[shard].argsort(descending=True, stable=True)[:count]])
    return torch.cat(drawn).sort().values
