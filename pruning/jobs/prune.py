"""Prune by scores: keep a share of the samples, train again (stage 2), and measure what that was worth.

Legend: n samples of the data set, N workers.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

import torch

from decentralized.attribution.dice import score_centred_pairs, score_worker_pairs
from decentralized.pruning.choosing.kept_samples import select_stage2
from decentralized.pruning.choosing.ratio_choice import count_choosing_folds
from decentralized.pruning.outputs.stage2_results import publish_stage2
from decentralized.pruning.retraining import train_and_compare
from decentralized.pruning.rules.kept_counts import check_share
from decentralized.scoring.formulas import is_centred
from decentralized.scoring.own_methods import describe_formula
from decentralized.scoring.reliability import doubt_scores
from decentralized.scoring.score_cache import load_scores, select_fold
from decentralized.scoring.stage1 import Stage1
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import write_json
from decentralized.training.core.validation_set import advise_more_validation
from decentralized.utils.errors import UsageError
from decentralized.utils.influence import select_steps
from decentralized.utils.process.progress import bar
from decentralized.utils.registry import AUTO, Share


def prune(
    stage1: Stage1, method: str, ratio: Share, reuse: bool = False, shares: dict[str, Any] | None = None
) -> dict[str, Any]:
    """Train stage 2 and its controls (``--no-control``: without), compare them, and return the comparison, which
    is also written. ``reuse``: take a finished stage 2 with the same settings, even without ``--resume``. ``shares``:
    how the ratio was chosen, for the record."""
    comparison = train_and_compare(stage1, select_stage2(stage1, method, ratio), reuse, tried_shares=shares)
    publish_stage2(stage1, comparison)
    return comparison


def check_ratios(stage1: Stage1) -> None:
    """Raises :class:`UsageError` where a ratio would leave a worker with nothing, or folds would be too small."""
    config = stage1.config
    is_pruned = config.prunes_by not in (None, "noprune")
    if is_pruned:
        select_fold(stage1.run, 0, config.val_folds)
    if config.chooses and len(stage1.job.val_ids) < 2 * (F := count_choosing_folds(config)):
        raise UsageError(
            f"--choose_ratio needs at least {2 * F} validation samples, but there are {len(stage1.job.val_ids)}: "
            f"{advise_more_validation(stage1.job.dataset)}."
        )
    flag = "choose_ratio" if config.chooses else "train_ratio"
    for ratio in config.choose_ratio if config.chooses else [config.train_ratio]:
        if is_pruned and ratio != AUTO and config.prune_scope == "worker":
            check_share([len(shard) for shard in stage1.job.shards], ratio, flag)


def write_node_view(stage1: Stage1, method: str) -> Path:
    """Write node_view_<method>.json, and return its path: the scores summed by worker and, for ``dice`` where plots are
    drawn, the N x N table of how much worker j's data helped worker k within r hops (it costs as much as the scores).
    """
    config, worker_n = stage1.config, stage1.run.worker_of_n.cpu()
    scores_n, _ = load_scores(stage1, method)
    is_held = worker_n >= 0
    sums_N = torch.zeros(stage1.run.num_workers, dtype=torch.float64)
    sums_N.index_add_(0, worker_n[is_held], scores_n[is_held])
    table = None
    if method == "dice" and config.plots and is_centred(config, method):
        table = score_centred_pairs(stage1.run, stage1.job.objective).tolist()
    elif method == "dice" and config.plots:
        steps = len(select_steps(stage1.run.num_steps, config.dice_hops, config.dice_rounds))
        with bar(steps, "influence between workers (dice)", "step", config.quiet) as ticks:
            table = score_worker_pairs(stage1.run, config.dice_hops, config.dice_rounds, ticks.update).tolist()
    record = {
        "algorithm": stage1.label(method),
        **describe_formula(config, stage1.label(method)),
        "worker_influence": sums_N.tolist(),
        "doubt": doubt_scores(stage1, method),
        "table": table,
        "hops": None if table is None else config.dice_hops,
        "bad_workers": stage1.job.corruption.get("bad_workers", []),
    }
    path = RunFolder(stage1.folder).locate_node_view(stage1.label(method))
    write_json(path, record)
    return path
