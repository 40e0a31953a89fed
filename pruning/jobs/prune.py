"""Prune by scores: keep a share of the samples, train again (stage 2), and measure what that was worth.

    results/<run_name>/sweep.json    several methods at several ratios

Legend: n samples of the data set, N workers.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

import torch

from decentralized.attribution.dice import score_centred_pairs, score_worker_pairs
from decentralized.pruning.choosing.kept_samples import select_stage2
from decentralized.pruning.choosing.ratio_choice import count_choosing_folds
from decentralized.pruning.outputs.removal_reasons import remember_verdicts
from decentralized.pruning.outputs.score_table import write_score_table
from decentralized.pruning.outputs.stage2_results import publish_stage2
from decentralized.pruning.outputs.worker_table import write_worker_table
from decentralized.pruning.retraining import train_again, train_and_compare, train_control
from decentralized.pruning.rules.request import select_best
from decentralized.pruning.rules.stored_harm import explain_missing_harm
from decentralized.pruning.rules.triage import list_rules
from decentralized.pruning.stage2.placed_plan import derive_full_control, resolve_plan
from decentralized.pruning.stage2.stage2_record import describe_check_failure, describe_selection
from decentralized.pruning.stage2.stage2_run import Trained, train_by_plan
from decentralized.pruning.stage2.stage_comparison import describe_judging, describe_training_change
from decentralized.scoring.formulas import is_centred
from decentralized.scoring.own_methods import describe_formula
from decentralized.scoring.reliability import doubt_scores
from decentralized.scoring.score_cache import load_scores, select_fold
from decentralized.scoring.stage1 import Stage1
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import write_json
from decentralized.storage.run_result import Metric
from decentralized.training.core.validation_set import advise_more_validation
from decentralized.training.storage.sweep_files import write_sweep
from decentralized.utils.errors import UsageError
from decentralized.utils.influence import select_steps
from decentralized.utils.process.progress import bar, within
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


def sweep(stage1: Stage1) -> dict[str, Any]:
    """Train stage 2 of all ``--methods`` at all ratios of ``--sweep``. Return their test metrics, and write
    sweep.json."""
    config = stage1.config
    runs = [(method, ratio) for method in config.methods for ratio in config.sweep]
    key = f"test_{stage1.job.dataset.task.metric.name}"
    values: dict[str, list[float]] = {method: [] for method in config.methods}
    plans = []
    for i, (method, ratio) in enumerate(runs):
        with within(f"run {i + 1} of {len(runs)}, {stage1.label(method)}, {ratio:.4g} kept"):
            plans.append(resolve_plan(stage1, select_stage2(stage1, method, ratio)))
            summary, _ = train_by_plan(stage1, plans[-1], reuse=True)
        values[method].append(summary[key])
    smallest = min(plans, key=lambda plan: plan.record["ratio"])
    equal_steps = train_control(stage1, derive_full_control(stage1, smallest))
    record = {
        "ratios": list(config.sweep),
        "methods": {stage1.label(method): {key: values[method], f"{key}_std": None} for method in config.methods},
        "stage1": {key: stage1.summary[key]},
        "metric": vars(Metric.of(stage1.summary)),
        **({"equal_steps": {key: equal_steps[0][key]}} if equal_steps else {}),
        **describe_training_change(stage1),
    }
    record |= list_rules(stage1, config.methods, config.sweep)
    for method in config.methods:
        record |= describe_selection(stage1, method, *config.sweep)
        record |= describe_formula(config, method)
        record |= describe_check_failure(stage1, method, min(config.sweep))
        record |= describe_judging(stage1, method, min(config.sweep))
        record |= explain_missing_harm(stage1, method, min(config.sweep))
    write_sweep(stage1.folder, record)
    remember_verdicts(stage1)
    write_score_table(stage1)
    write_worker_table(stage1)
    return record


def run_stage2(stage1: Stage1, method: str, ratio: Share, reuse: bool = False) -> Trained:
    """Train on the samples that a method keeps, without controls. ``reuse``: as of :func:`prune`."""
    return train_again(stage1, select_stage2(stage1, method, ratio), reuse)


def check_ratios(stage1: Stage1) -> None:
    """Raises :class:`UsageError` where a ratio would leave a worker with nothing, or folds would be too small."""
    config, worker_n = stage1.config, stage1.run.worker_of_n.cpu()
    is_pruned = config.prunes_by not in (None, "noprune")
    if is_pruned or config.sweep:
        select_fold(stage1.run, 0, config.val_folds)
    if config.chooses and len(stage1.job.val_ids) < 2 * (F := count_choosing_folds(config)):
        raise UsageError(
            f"--choose_ratio needs at least {2 * F} validation samples, but there are {len(stage1.job.val_ids)}: "
            f"{advise_more_validation(stage1.job.dataset)}."
        )
    flags = {"sweep": config.sweep}
    if config.chooses:
        flags["choose_ratio"] = config.choose_ratio
    elif is_pruned and config.train_ratio != AUTO:
        flags["train_ratio"] = (config.train_ratio,)
    for flag, ratios in flags.items():
        for ratio in ratios:
            select_best(torch.zeros(len(worker_n)), worker_n, ratio, config.prune_scope, flag)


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
