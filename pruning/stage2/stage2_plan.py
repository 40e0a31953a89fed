"""Plan a stage 2, and derive its controls. They show what else than the choice of samples could explain its result.

A control has the start, the length, the schedule, the network and the workers' weights of its stage 2. It differs only
in its folder, its record and its data:

- The random control keeps as many samples, drawn at random, and follows --distill. For a given share, the draw has the
  same --prune_scope. Under --train_ratio auto and --wrong_labels drop, it is from all samples alike. If each worker
  kept as many as in stage 2, the control would profit from the method's finding of which workers have bad data.
- The control on all samples keeps all that stage 1 had, with their labels, and ignores --distill. It exists only if
  stage 2 has its own start or length. Otherwise stage 1 is compared as it is, and the verdict says how it differs.

A continued pruning that removes nothing has neither, since both would repeat it.

Legend: n samples of the data set.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, NamedTuple

import torch

from decentralized.pruning.kept_samples import draw_as_many, select_stage2
from decentralized.pruning.legacy import recall_outdated_pruning
from decentralized.pruning.stage2 import folders, legacy
from decentralized.pruning.stage2.continuation import describe_start
from decentralized.pruning.stage2.stage2_course import Course, is_trained_alike, resolve_course
from decentralized.pruning.stage2.stage2_record import (
    Origin,
    Stage2,
    describe_cleaning,
    describe_pruning,
    is_weighted_by_samples,
    list_files,
    list_kept_samples,
)
from decentralized.training.scoring.stage1 import FinishedRun, Stage1
from decentralized.utils.config.conditions import WITHOUT_SERVER
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.random import uniform
from decentralized.utils.stored.folder_reader import RunFolder


@dataclass(frozen=True)
class TrainingPlan:
    """Hold all that tells a second training from stage 1."""

    data: Stage2  # its samples and labels, and what has chosen them
    course: Course  # its start, length and schedule
    worker_weights: str
    run_dir: Path
    record: dict[str, Any]  # the entry ``pruning`` of its config.json
    files: Mapping[str, str | bytes]  # its data as the contents of files, by their flags
    is_needless: bool = False  # auto removes nothing, so stage 1 stands for it


class Plans(NamedTuple):
    """Hold a stage 2 and its controls; None where there is none."""

    stage2: TrainingPlan
    random: TrainingPlan | None
    all_samples: TrainingPlan | None


def resolve_plans(stage1: Stage1 | FinishedRun, data: Stage2) -> Plans:
    """Return the plan of the stage 2 on these data, and those of its controls."""
    plan = resolve_plan(stage1, data)
    if is_own_control(stage1, plan):
        return Plans(plan, None, None)
    is_compared = not plan.is_needless and data.origin.method != "noprune"
    return Plans(plan, derive_random_control(stage1, plan), derive_full_control(stage1, plan) if is_compared else None)


def resolve_plan(stage1: Stage1 | FinishedRun, data: Stage2) -> TrainingPlan:
    """Return the plan of one training."""
    config, origin = stage1.config, data.origin
    if origin.cleaning:
        run_dir = folders.locate_cleaning(stage1, origin.cleaning)
        files = list_files(stage1, data, origin.method)
        record = describe_cleaning(stage1, origin, files)
    else:
        assert isinstance(stage1, Stage1) and data.kept_ids is not None  # scores have chosen them
        name, run_dir = folders.name_pruning_folder(stage1, origin)
        record = describe_pruning(stage1, origin, data.kept_ids, name)
        if outdated := recall_outdated_pruning(config, run_dir, folders.read_pruning(run_dir), record):
            kept_ids, record = outdated
            data = replace(data, kept_ids=kept_ids)
        record["algorithm"], run_dir = folders.follow_edited_code(stage1, origin.method, run_dir, record)
        files = list_files(stage1, data, record["algorithm"])
    return complete_plan(stage1, data, run_dir, record, files)


def complete_plan(
    stage1: Stage1 | FinishedRun, data: Stage2, run_dir: Path, record: dict[str, Any], files: Mapping[str, str | bytes]
) -> TrainingPlan:
    """Return a plan with the course and the workers' weights that follow from the flags and from its record."""
    is_weighted = is_weighted_by_samples(stage1, record) and WITHOUT_SERVER.counts(stage1.config)  # as a server does
    worker_weights = "samples" if is_weighted else stage1.config.worker_weights
    is_needless = bool(record.get("is_auto")) and record["ratio"] == 1 and is_trained_alike(stage1)
    return TrainingPlan(data, resolve_course(stage1), worker_weights, run_dir, record, files, is_needless)


# ---- the controls ----------------------------------------------------------------------------------------------------


def has_random_control(config: PruningConfig, origin: Origin) -> bool:
    """Return whether a stage 2 gets that control. The flags decide, so a command can announce it before stage 1."""
    is_removing = origin.method == "drop" or origin.share != 1
    return config.control and is_removing and origin.method not in ("random", "noprune", "relabel")


def has_full_control(config: PruningConfig) -> bool:
    """Return whether the flags give stage 2 its own start or length, so that it may need a control on all samples."""
    return config.control and (config.is_continued or config.stage2_epochs is not None)


def is_own_control(stage1: Stage1 | FinishedRun, plan: TrainingPlan) -> bool:
    """Return whether stage 2 continues on the data of stage 1. One of several seeds still gets its controls, since the
    summary over seeds reads them."""
    kept_ids = plan.data.kept_ids
    has_all_samples = kept_ids is not None and len(kept_ids) == len(stage1.job.train_ids)
    has_same_labels = plan.files.keys().isdisjoint({"new_labels", "soft_labels"})
    is_repeated = plan.course.is_continued and has_all_samples and has_same_labels
    return is_repeated and stage1.job.execution.rules.has_distinct_controls and not RunFolder(stage1.folder).is_seed


def derive_random_control(stage1: Stage1 | FinishedRun, plan: TrainingPlan) -> TrainingPlan | None:
    """Return the plan with as many samples at random."""
    data = draw_random_control(stage1, plan.data) if has_random_control(stage1.config, plan.data.origin) else None
    if data is None:
        return None
    control = resolve_plan(stage1, data)  # its folder and record are those of --pruning_algorithm random
    return replace(control, worker_weights=weigh_control(stage1, plan, former=control.worker_weights))


def weigh_control(stage1: Stage1 | FinishedRun, plan: TrainingPlan, former: str) -> str:
    """Return the workers' weights of a control: those of its stage 2, or the ``former`` ones in an older run."""
    return plan.worker_weights if stage1.job.execution.rules.has_weighted_controls else former


def draw_random_control(stage1: Stage1 | FinishedRun, stage2: Stage2) -> Stage2 | None:
    """Return the data of the random control; None where stage 2 keeps all samples, or is random itself."""
    job = stage1.job
    origin, kept_ids = stage2.origin, stage2.kept_ids
    if kept_ids is None or origin.method in ("random", "noprune"):
        return None
    if not origin.cleaning:  # the method random keeps the same share, and serves all other methods
        assert isinstance(stage1, Stage1)
        return None if origin.share == 1 else select_stage2(stage1, "random", origin.share)
    if len(kept_ids) == len(job.train_ids):
        return None
    random_n = uniform(stage1.config.seed, "control", torch.arange(len(job.dataset.targets_n)))
    return Stage2(Origin("random", origin.share, f"{origin.cleaning}_random"), draw_as_many(job, kept_ids, random_n))


def derive_full_control(stage1: Stage1 | FinishedRun, plan: TrainingPlan) -> TrainingPlan | None:
    """Return the plan with all samples; None where stage 1 is that training."""
    config, ids = stage1.config, stage1.job.train_ids
    run_dir = folders.locate_equal_steps(stage1) if has_full_control(config) else None
    if run_dir is None:
        return None
    former = "samples" if legacy.is_control_reweighted(stage1) else config.worker_weights
    plan = replace(plan, worker_weights=weigh_control(stage1, plan, former))
    record = {"algorithm": "noprune", "ratio": 1.0, "stage1": stage1.final_state, **describe_start(stage1)}
    if plan.worker_weights != config.worker_weights:
        run_dir = run_dir.with_name(f"{run_dir.name}_by_samples")
        record["is_reweighted"] = True
    files = {"keep_samples": list_kept_samples(ids, "stage 1")} if config.keep_samples else {}
    data = Stage2(Origin("noprune", 1.0), ids)
    return replace(plan, data=data, run_dir=run_dir, record=record, files=files, is_needless=False)
