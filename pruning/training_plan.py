"""Word the line with which main_pruned.py announces its trainings."""

from __future__ import annotations

from decentralized.pruning.stage2.folders import SMALL_SHARE
from decentralized.training.storage.resolve import find_pruning_folder
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.registry import AUTO, Share, get_selection_entry
from decentralized.utils.stored.folder_reader import RunFolder
from decentralized.utils.stored.sentences import EQUAL_STEPS, UNSCORED, describe_trainings, format_share
from decentralized.utils.wording import count_noun


def describe_plan(config: PruningConfig, has_small_share: bool) -> str:
    """Return which trainings a command makes."""
    runs = RunFolder(find_pruning_folder(config)).locate_seeds(config.seed, config.seeds)
    has_stage1 = bool(config.stage1_dir) or all(run.stage1.is_finished for run in runs)
    is_replaced = config.stage == 1 and config.overwrite and not config.stage1_dir
    trainings = [] if has_stage1 and not is_replaced else ["stage 1 on all samples"]
    if config.compare_alone:
        trainings.append("each worker alone")
    if config.stage == 2:
        trainings += list_later_trainings(config, has_small_share)
    return describe_trainings(trainings, config.seeds, config.resume)


def list_later_trainings(config: PruningConfig, has_small_share: bool) -> list[str]:
    """Return the trainings that follow stage 1."""
    trainings = []
    if config.audit:
        trainings.append(f"{count_noun(config.audit_groups, 'retraining')} for the audit")
    if config.audit or config.smoothness:
        trainings.append("retrainings for the metasmoothness")
    if config.sweep:
        trainings.append(f"{count_noun(len(config.methods) * len(config.sweep), 'pruning')} for the sweep")
    if config.wrong_labels:
        has_control = config.control and config.wrong_labels == "drop"
        stage2 = "without the wrong labels" if config.wrong_labels == "drop" else "on the corrected labels"
        trainings.append(f"stage 2 {stage2}{' and its random control' * has_control}")
    elif config.prunes_by:
        if config.chooses or config.prune_steps > 1 or get_selection_entry(config.selection).count_trainings:
            trainings.append("those that choose the samples")
        shares: list[Share] = [config.train_ratio, SMALL_SHARE] if has_small_share else [config.train_ratio]
        trainings += [describe_stage2(config, share) for share in shares]
    if config.control and config.stage2_epochs and (config.prunes_by != "noprune" or config.sweep):
        trainings.append(EQUAL_STEPS)
    return trainings


def describe_stage2(config: PruningConfig, share: Share) -> str:
    """Return a stage 2 with its random control."""
    if config.prunes_by == "noprune" or (share == 1 and not config.chooses):
        return "stage 2 on all samples"
    kept = "the chosen share" if config.chooses else "what does not harm" if share == AUTO else format_share(share)
    has_control = config.control and config.prunes_by not in UNSCORED
    return f"stage 2 on {kept}{' and its random control' * has_control}"
