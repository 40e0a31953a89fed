"""Word the line with which main_pruned.py announces its trainings."""

from __future__ import annotations

from decentralized.pruning.stage2.placed_plan import has_full_control, has_random_control
from decentralized.pruning.stage2.stage2_record import Origin
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.pruning_sentences import EQUAL_STEPS, format_share
from decentralized.storage.sentences import FIRST_TRAINING, describe_trainings
from decentralized.training.storage.resolve import find_pruning_folder
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.registry import AUTO, Share, get_selection_entry
from decentralized.utils.wording import count_noun


def describe_plan(config: PruningConfig) -> str:
    """Return which trainings a command makes."""
    runs = RunFolder(find_pruning_folder(config)).locate_seeds(config.seed, config.seeds)
    has_stage1 = bool(config.stage1_dir) or all(run.stage1.is_finished for run in runs)
    is_replaced = config.stage == 1 and config.overwrite and not config.stage1_dir
    trainings = [] if has_stage1 and not is_replaced else [FIRST_TRAINING]
    if config.compare_alone:
        trainings.append("train each worker alone as a baseline")
    if config.stage == 2:
        trainings += list_inspections(config) + list_second_stages(config)
    return describe_trainings(trainings, config.seeds, config.resume)


def list_inspections(config: PruningConfig) -> list[str]:
    """Return the trainings of an audit."""
    trainings = []
    if config.audit:
        trainings.append(f"retrain {count_noun(config.audit_groups * config.audit_repeats, 'time')} for the audit")
    if config.audit and config.num_workers != 1:
        trainings.append("retrain without single workers")
    if config.audit or config.smoothness:
        trainings.append("retrain to measure the metasmoothness")
    return trainings


def list_second_stages(config: PruningConfig) -> list[str]:
    """Return each stage 2 with its controls."""
    trainings = []
    if config.wrong_labels == "relabel":
        trainings.append(name_stage2(config, "on the corrected labels"))
        if config.checked_labels:
            trainings.append("refit the last layer, if there are enough trusted samples")
    elif config.wrong_labels:
        has_control = has_random_control(config, Origin(config.wrong_labels, AUTO))
        trainings.append(add_control(name_stage2(config, "without the wrong labels"), has_control))
    elif config.drop_workers:
        trainings.append(add_control(name_stage2(config, "without the dropped workers"), config.control))
    elif config.prunes_by:
        if config.chooses or config.prune_steps > 1 or get_selection_entry(config.selection).count_trainings:
            trainings.append("train to choose the samples")
        trainings.append(describe_stage2(config, config.train_ratio))
    if has_full_control(config) and config.prunes_by != "noprune":
        is_long = config.is_continued and (config.stage2_epochs or 0) >= config.epochs
        control = "that network on all samples" if config.has_other_network else f"on {EQUAL_STEPS}"
        remark = " (--no-control trains no control)" if is_long else ""
        trainings.append(f"as a control, train {control}{remark}")
    return trainings


def name_stage2(config: PruningConfig, data: str) -> str:
    """Return how stage 2 trains. ``data``: such as "on all samples"."""
    if not config.is_continued:
        return f"retrain {data} (stage 2)"
    length = "" if config.stage2_epochs is None else f" for {count_noun(config.stage2_epochs, 'epoch')}"
    return f"continue training{length} {data} (stage 2)"


def describe_stage2(config: PruningConfig, share: Share) -> str:
    """Return a pruned stage 2 with its random control."""
    if config.chooses:
        data = "on the chosen share of the samples"
    elif config.prunes_by == "noprune" or share == 1:
        return name_stage2(config, "on all samples")
    elif share == AUTO:
        data = "without harmful samples and wrong labels"
    else:
        data = f"on {format_share(share)} of the samples"
    has_control = has_random_control(config, Origin(str(config.prunes_by), share))
    return add_control(name_stage2(config, data), has_control)


def add_control(training: str, has_control: bool) -> str:
    """Name the random control beside a training, if it has one."""
    return f"{training}, and on as many random samples as a control" if has_control else training
