"""Give the planned trainings of a simulation their folders, records and files. Each is then an ordinary run."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from torch import Tensor

from decentralized.pruning.choosing.kept_samples import select_kept_samples
from decentralized.pruning.stage2 import folders
from decentralized.pruning.stage2.continuation import describe_start
from decentralized.pruning.stage2.stage2_plan import (
    Training,
    can_stage1_stand_in,
    is_removing,
    plan_controls,
    plan_full_control,
    plan_stage2,
)
from decentralized.pruning.stage2.stage2_record import (
    Origin,
    Stage2,
    describe_cleaning,
    describe_pruning,
    is_weighted_by_samples,
    list_files,
    list_kept_samples,
)
from decentralized.pruning.stage2.stage2_settings import list_settings, read_basis
from decentralized.scoring.stage1 import FinishedRun, Stage1
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.pruning_sentences import DROP_WORKERS
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.registry import Share


@dataclass(frozen=True)
class TrainingPlan(Training):
    """Hold a second training with its place."""

    run_dir: Path
    record: dict[str, Any]  # the entry ``pruning`` of its config.json
    files: Mapping[str, str | bytes]  # its data as the contents of files, by their flags
    is_needless: bool = False  # auto or --drop_workers removes nothing, so stage 1 stands for it
    settings: Mapping[str, Any] = field(default_factory=dict)  # that replace those of stage 1


class Plans(NamedTuple):
    """Hold a stage 2 and its controls; None where there is none."""

    stage2: TrainingPlan
    random: TrainingPlan | None
    all_samples: TrainingPlan | None


def resolve_plans(stage1: FinishedRun, data: Stage2) -> Plans:
    """Return the plan of the stage 2 on these data, and those of its controls."""
    plan = resolve_plan(stage1, data)
    may_repeat = "soft_labels" in plan.files or RunFolder(stage1.folder).is_seed  # a summary over seeds reads them
    random, all_samples = plan_controls(read_basis(stage1), plan, partial(draw_share, stage1), may_repeat)
    return Plans(
        plan,
        place_random_control(stage1, random) if random else None,
        place_full_control(stage1, all_samples) if all_samples and not plan.is_needless else None,
    )


def resolve_plan(stage1: FinishedRun, data: Stage2) -> TrainingPlan:
    """Return the plan of one training."""
    origin = data.origin
    if origin.cleaning:
        run_dir = folders.locate_cleaning(stage1, origin.cleaning)
        files = list_files(stage1, data, origin.method)
        record = describe_cleaning(stage1, origin, files)
    else:
        assert isinstance(stage1, Stage1) and data.kept_ids is not None  # scores have chosen them
        name, run_dir = folders.name_pruning_folder(stage1, origin)
        record = describe_pruning(stage1, origin, data.kept_ids, name)
        record["algorithm"], run_dir = folders.follow_edited_code(stage1, origin.method, run_dir, record)
        files = list_files(stage1, data, record["algorithm"])
    return complete_plan(stage1, data, run_dir, record, files)


def complete_plan(
    stage1: FinishedRun, data: Stage2, run_dir: Path, record: dict[str, Any], files: Mapping[str, str | bytes]
) -> TrainingPlan:
    """Plan the training that a record describes, and give it this place."""
    basis = read_basis(stage1)
    training = plan_stage2(basis, data, is_uneven=is_weighted_by_samples(stage1, record))
    has_found_nothing = bool(record.get("is_auto")) and record["ratio"] == 1
    if data.origin.method == DROP_WORKERS and data.kept_ids is not None:
        has_found_nothing = len(data.kept_ids) == len(stage1.job.train_ids)
    is_needless = has_found_nothing and can_stage1_stand_in(basis, data.origin)
    settings = list_settings(stage1, record.get("ratio", 1.0), training.course)
    return TrainingPlan(data, training.course, training.worker_weights, run_dir, record, files, is_needless, settings)


# ---- the controls ----------------------------------------------------------------------------------------------------


def has_random_control(config: PruningConfig, origin: Origin) -> bool:
    """Return whether a stage 2 gets that control. The flags decide, so a command can announce it before stage 1."""
    return config.control and is_removing(origin)


def has_full_control(config: PruningConfig) -> bool:
    """Return whether the flags give stage 2 its own start, network or length, so that it may need that control."""
    return config.control and (config.is_continued or config.has_other_network or config.stage2_epochs is not None)


def draw_share(stage1: FinishedRun, share: Share) -> Tensor:
    """Return the ids that the method ``random`` keeps."""
    assert isinstance(stage1, Stage1)
    return select_kept_samples(stage1, "random", share)


def place_random_control(stage1: FinishedRun, control: Training) -> TrainingPlan:
    """Return that control with the folder and the record of ``--pruning_algorithm random``."""
    plan = resolve_plan(stage1, control.data)
    return replace(plan, worker_weights=control.worker_weights)


def derive_full_control(stage1: FinishedRun, plan: Training) -> TrainingPlan | None:
    """Return the plan with all samples; None where stage 1 is that training."""
    control = plan_full_control(read_basis(stage1), plan)
    return place_full_control(stage1, control) if control else None


def place_full_control(stage1: FinishedRun, control: Training) -> TrainingPlan:
    """Return the control on all samples with its folder, which several prunings share."""
    config, run_dir = stage1.config, folders.locate_equal_steps(stage1)
    assert run_dir is not None  # it has been planned
    worker_weights = control.worker_weights
    record = {"algorithm": "noprune", "ratio": 1.0, "stage1": stage1.final_state, **describe_start(stage1)}
    if worker_weights != config.worker_weights:
        run_dir = run_dir.with_name(f"{run_dir.name}_by_samples")
        record["is_reweighted"] = True
    files = {"keep_samples": list_kept_samples(stage1.job.train_ids, "stage 1")} if config.keep_samples else {}
    settings = list_settings(stage1, 1.0, control.course)
    return TrainingPlan(control.data, control.course, worker_weights, run_dir, record, files, settings=settings)
