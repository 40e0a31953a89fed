"""Prune by scores: keep a share of the samples, train again (stage 2), and measure what that was worth.

    results/<run_name>/sweep.json    several methods at several ratios

Legend: n samples of the data set, N workers.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

import numpy as np
import torch

from decentralized.attribution.dice import score_worker_pairs
from decentralized.pruning import stage2_run
from decentralized.pruning.distillation import list_soft_labels
from decentralized.pruning.kept_samples import select_kept_samples
from decentralized.pruning.ratio_choice import count_choosing_folds
from decentralized.pruning.rules.request import select_best
from decentralized.pruning.score_table import write_score_table
from decentralized.pruning.selections import choose_selection
from decentralized.pruning.stage_comparison import compare_stages, describe_training_change
from decentralized.training.core.validation_set import advise_more_validation
from decentralized.training.scoring.own_methods import digest_method
from decentralized.training.scoring.reliability import doubt_scores
from decentralized.training.scoring.stage1 import Stage1, load_pruning_scores, load_scores, select_fold
from decentralized.training.storage.resolve import find_pruning_folder
from decentralized.training.storage.stored_run import is_continued
from decentralized.training.storage.sweep_files import write_sweep
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.digest import digest_tensors
from decentralized.utils.errors import UsageError
from decentralized.utils.influence import select_steps
from decentralized.utils.process.progress import bar, say, within
from decentralized.utils.registry import AUTO, Share
from decentralized.utils.stored.folder_reader import RunFolder
from decentralized.utils.stored.run_files import read_json, read_partition, write_json
from decentralized.utils.stored.run_result import Metric
from decentralized.utils.stored.score_files import describe_weights, is_outdated

Trained = tuple[dict[str, Any], Path]  # the summary and the folder of a training


def prune(
    stage1: Stage1, method: str, ratio: Share, reuse: bool = False, shares: dict[str, Any] | None = None
) -> dict[str, Any]:
    """Train stage 2 and its controls (``--no-control``: without), compare them, and return the comparison, which
    is also written. ``reuse``: as of :func:`run_stage2`. ``shares``: how the ratio was chosen, for the record."""
    if method != "noprune" and ratio != 1:
        load_pruning_scores(stage1, method)  # first: they are kept where training is interrupted
    random_control, equal_steps = train_controls(stage1, method, ratio)
    with within("stage 2"):
        run_dir, pruning, files = plan_stage2(stage1, method, ratio, select_kept_samples(stage1, method, ratio))
        stage2 = stage2_run.train_stage2(stage1, run_dir, pruning, files, reuse)
    write_score_table(stage1)
    return compare_stages(stage1, pruning["algorithm"], ratio, stage2, random_control, shares, equal_steps)


def train_controls(stage1: Stage1, method: str, ratio: Share) -> tuple[Trained | tuple[None, None], Trained | None]:
    """Train on a random share and, with ``--stage2_epochs``, on all samples for as many steps. These come before stage
    2, so that a control which is refused costs nothing."""
    random_control: Trained | tuple[None, None] = (None, None)
    if stage1.config.control and method not in ("random", "noprune") and ratio != 1:
        try:
            with within("random control"):
                random_control = run_stage2(stage1, "random", ratio, reuse=True)
        except UsageError as error:
            raise UsageError(f"{error} (This is the run with random pruning; --no-control omits it.)") from error
    return random_control, None if method == "noprune" else stage2_run.train_for_equal_steps(stage1)


def sweep(stage1: Stage1) -> dict[str, Any]:
    """Train stage 2 of all ``--methods`` at all ratios of ``--sweep``. Return their test metrics, and write
    sweep.json."""
    config = stage1.config
    runs = [(method, ratio) for method in config.methods for ratio in config.sweep]
    key = f"test_{stage1.job.dataset.task.metric.name}"
    values: dict[str, list[float]] = {method: [] for method in config.methods}
    equal_steps = stage2_run.train_for_equal_steps(stage1)
    for i, (method, ratio) in enumerate(runs):
        with within(f"run {i + 1} of {len(runs)}, {stage1.label(method)}, {ratio:.4g} kept"):
            values[method].append(run_stage2(stage1, method, ratio, reuse=True)[0][key])
    record = {
        "ratios": list(config.sweep),
        "methods": {stage1.label(method): {key: values[method], f"{key}_std": None} for method in config.methods},
        "stage1": {key: stage1.summary[key]},
        "metric": vars(Metric.of(stage1.summary)),
        **({"equal_steps": {key: equal_steps[0][key]}} if equal_steps else {}),
        **describe_training_change(stage1),
    }
    for method in config.methods:
        record |= stage2_run.describe_selection(stage1, method, *config.sweep)
        record |= stage2_run.describe_check_failure(stage1, method, min(config.sweep))
    write_sweep(stage1.folder, record)
    write_score_table(stage1)
    return record


def run_stage2(stage1: Stage1, method: str, ratio: Share, reuse: bool = False) -> tuple[dict[str, Any], Path]:
    """Train on the samples that a method keeps, for as many rounds as stage 1. Return the summary and the run's folder.

    Stage 2 is an ordinary run with ``--keep_samples``: its config.json replays it. ``reuse``: take a finished stage 2
    made under the same settings without asking (the sweep does). One that was trained as a control is taken the first
    time that it is asked for, and said to be there.
    """
    run_dir, pruning, files = plan_stage2(stage1, method, ratio, select_kept_samples(stage1, method, ratio))
    return stage2_run.train_stage2(stage1, run_dir, pruning, files, reuse)


def plan_stage2(
    stage1: Stage1, method: str, ratio: Share, ids: torch.Tensor
) -> tuple[Path, dict[str, Any], dict[str, str | bytes]]:
    """Return the folder of the stage 2 that keeps these samples, its record of the pruning, and its files by flag."""
    how = stage2_run.count_steps_and_folds(stage1.config, method)
    selection = stage2_run.describe_selection(stage1, method, ratio)
    default = choose_selection(stage1.config, stage1.job, ratio, asked=None)
    suffix = "" if selection.get("selection", default) == default else selection["selection"]
    code = stage1.describe_code(method)
    rule = stage1.describe_rule() if selection else {}
    if method == "random" and ratio == AUTO:  # its counts change with the code of a user's method
        if controlled := stage1.describe_code(stage2_run.find_controlled_method(stage1.config)):
            suffix = f"_code{controlled['code'][:6]}"
    name, run_dir = stage2_run.locate_pruning(stage1.config, stage1.folder, method, ratio, code.get("code"), suffix)
    is_stored = RunFolder(run_dir).has_run
    stored = read_json(RunFolder(run_dir).config_path).get("pruning") if is_stored else None
    weights = describe_weights(vars(stage1.config), method) if ratio != 1 else {}
    is_by_old_scores = weights and isinstance(stored, dict) and is_outdated(stored, vars(stage1.config))
    if is_by_old_scores and not stage1.config.overwrite:
        say(f"{run_dir} was pruned by scores that ignored the weights of the samples: --overwrite prunes it again")
        ids, weights = torch.from_numpy(np.sort(np.concatenate(read_partition(run_dir)))), {}
    pruning = {
        "algorithm": name,
        **code,
        **rule,
        "ratio": ratio,
        **{key: count for key, count in how.items() if count > 1},
        **selection,
        "scope": stage1.config.prune_scope,
        "kept": len(ids),
        "kept_digest": digest_tensors({"ids": ids}),
        "stage1": stage1.final_state,
        **weights,
        **stage2_run.describe_check_failure(stage1, method, ratio),
    }
    if ratio == AUTO:
        pruning |= {"ratio": len(ids) / len(stage1.job.train_ids), "scope": "global", "is_auto": method != "noprune"}
    files: dict[str, str | bytes] = {}
    if stage2_run.is_distilled(stage1.config, method, ratio):
        pruning["is_distilled"] = True
        files["soft_labels"] = list_soft_labels(stage1, ids)
    if (code or rule) and not stage1.config.overwrite:
        if same_choice := stage2_run.find_same_choice(stage1.config, run_dir, pruning):
            pruning["algorithm"], run_dir = same_choice
        elif rule and stored and stored.get("rule") != rule["rule"]:
            run_dir = run_dir.with_name(f"{run_dir.name}_rule{rule['rule'][:6]}")
            say(f"{suffix} has changed since it pruned this run: the new pruning is {run_dir.name}")
        elif name != stage1.label(method) and not is_stored:
            say(f"{stage1.label(method)} has changed since it pruned this run: the new pruning is {run_dir.name}")
    if method != "noprune" or stage1.config.keep_samples:
        files["keep_samples"] = stage2_run.list_kept_samples(ids, pruning["algorithm"])
    return run_dir, pruning, files


def check_stage2(config: PruningConfig) -> None:
    """Raises :class:`UsageError` where stage 2 is stored already and no flag says what becomes of it. (Whether a
    control is the answer shows once the samples to keep are known, and the folder of a ``--selection`` once stage 1
    is open.)"""
    is_decided = config.resume or config.overwrite or config.audit or config.sweep or config.chooses
    if config.prunes_by and not is_decided and config.selection is None:
        folder, code = find_pruning_folder(config), digest_method(config.prunes_by)
        _, run_dir = stage2_run.locate_pruning(config, folder, config.prunes_by, config.train_ratio, code)
        if not stage2_run.is_only_control(run_dir):
            is_continued(config, run_dir)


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
    if method == "dice" and config.plots:
        steps = len(select_steps(stage1.run.num_steps, config.dice_hops, config.dice_rounds))
        with bar(steps, "influence between workers (dice)", "step", config.quiet) as ticks:
            table = score_worker_pairs(stage1.run, config.dice_hops, config.dice_rounds, ticks.update).tolist()
    record = {
        "algorithm": stage1.label(method),
        "worker_influence": sums_N.tolist(),
        "doubt": doubt_scores(stage1, method),
        "table": table,
        "hops": None if table is None else config.dice_hops,
        "bad_workers": stage1.job.corruption.get("bad_workers", []),
    }
    path = RunFolder(stage1.folder).locate_node_view(stage1.label(method))
    write_json(path, record)
    return path
