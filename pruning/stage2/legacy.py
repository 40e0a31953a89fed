"""The controls of a stage 2 before format 16."""

from __future__ import annotations

from decentralized.former_names import forward_names
from decentralized.pruning.stage2.stage2_record import is_weighted_by_samples
from decentralized.training.scoring.stage1 import FinishedRun
from decentralized.utils.config.conditions import WITHOUT_SERVER
from decentralized.utils.registry import AUTO


def is_control_reweighted(stage1: FinishedRun) -> bool:
    """Return whether the continued control on all samples must change its workers' weights, because stage 2 does."""
    config = stage1.config
    if not config.is_continued or config.wrong_labels or config.worker_weights == "samples":
        return False
    share = min([*config.sweep, *config.choose_ratio], default=config.train_ratio)
    pruning = {"scope": config.prune_scope, "selection": config.selection, "ratio": share}
    return WITHOUT_SERVER.counts(config) and (share == AUTO or is_weighted_by_samples(stage1, pruning))


forward_names(__name__)
