"""Functions that the project no longer calls, for the released programs that do (former_names.txt)."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
from torch import Tensor

from decentralized.attribution import harm
from decentralized.attribution.harm import Harm
from decentralized.attribution.method import load_method
from decentralized.data.tasks.task import Task
from decentralized.pruning.choosing.kept_samples import describe_unsound
from decentralized.pruning.choosing.selections import find_missing_need
from decentralized.pruning.jobs.cleaned_run import suggest_labels
from decentralized.pruning.jobs.inspections import has_advice
from decentralized.pruning.retraining import train_control
from decentralized.pruning.rules.stored_harm import examine_run
from decentralized.pruning.stage2 import placed_plan, stage2_course, stage2_plan
from decentralized.pruning.stage2.legacy import is_control_reweighted
from decentralized.pruning.stage2.stage2_record import Origin, Stage2, describe_cleaning
from decentralized.pruning.stage2.stage2_run import Trained, train_by_plan
from decentralized.pruning.stage2.stage2_settings import read_basis
from decentralized.training.core.new_labels import format_new_labels
from decentralized.training.core.prepared_job import Job
from decentralized.training.grid import take_flags
from decentralized.training.labels.pruning_doubts import suspect_labels
from decentralized.training.labels.sample_record import SampleRecord
from decentralized.training.scoring.method_limits import is_deep
from decentralized.training.scoring.stage1 import FinishedRun, Stage1
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import say
from decentralized.utils.process.shell_words import join_words
from decentralized.utils.registry import AUTO, Share
from decentralized.utils.stored import pruning_sentences
from decentralized.utils.stored.pruning_sentences import UNSCORED

LARGE_SHARE = 0.9


def advise_shares(config: PruningConfig, argv: Sequence[str]) -> None:
    """Say before the training that a large share shows little, and give the command for several shares."""
    if config.train_ratio == AUTO:
        return
    is_one_share = config.only_prunes and not (config.sweep or config.chooses or config.compare_alone)
    if is_one_share and config.prunes_by not in (None, "noprune") and LARGE_SHARE <= config.train_ratio < 1:
        words, _ = take_flags(argv, ["train_ratio"])
        words = [word for word in words if word != "--overwrite"]
        command = join_words(["python", "main_pruned.py", *words, "--train_ratio", "0.2", "0.6", "0.9"])
        share = pruning_sentences.format_share(config.train_ratio)
        say(f"keeping {share} removes little; to compare shares, run: {command}")


def describe_wrong_labels(stage1: Stage1, kept_ids: np.ndarray, ratio: float) -> str:
    """Return :func:`describe_unsound` for a selection without the test of harm."""
    return describe_unsound(stage1, np.zeros(0, int), np.flatnonzero(suspect_labels(stage1)), kept_ids, ratio)


def check_triage(config: PruningConfig, task: Task) -> None:
    """Refuse ``auto`` and ``triage`` for other tasks than single-label classification."""
    if not task.one_class:
        flag = "--train_ratio auto" if config.train_ratio == AUTO else "--selection triage"
        remedy = "give a number" if config.train_ratio == AUTO else "remove the flag"
        raise UsageError(f"{flag} needs one class per sample, but the task is {task.kind}: {remedy}.")


def find_obstacle(job: Job) -> str | None:
    """Return what ``--selection influence`` needs and this run lacks, or None."""
    return find_missing_need("influence", job)


class Plan(NamedTuple):
    """Hold the folder of a stage 2, the entry ``pruning`` of its config.json, and its files by their flags."""

    run_dir: Path
    pruning: dict[str, Any]
    files: Mapping[str, str | bytes]


def plan_training(stage1: FinishedRun, stage2: Stage2) -> Plan:
    plan = placed_plan.resolve_plan(stage1, stage2)
    return Plan(plan.run_dir, plan.record, plan.files)


def _complete(stage1: FinishedRun, plan: Plan) -> placed_plan.TrainingPlan:
    return placed_plan.complete_plan(stage1, Stage2(Origin("", 1.0)), *plan)


def train_planned(stage1: FinishedRun, plan: Plan, reuse: bool) -> Trained:
    return train_by_plan(stage1, _complete(stage1, plan), reuse)


def is_needless(stage1: FinishedRun, plan: Plan) -> bool:
    return _complete(stage1, plan).is_needless


def train_random_control(stage1: FinishedRun, stage2: Stage2) -> Trained | None:
    data = draw_random_control(stage1, stage2) if stage1.config.control else None
    return train_control(stage1, placed_plan.resolve_plan(stage1, data)) if data else None


def train_for_equal_steps(stage1: FinishedRun) -> Trained | None:
    plan = _complete(stage1, Plan(stage1.folder, {"is_reweighted": is_control_reweighted(stage1)}, {}))
    return train_control(stage1, placed_plan.derive_full_control(stage1, plan))


def plan_stage2(stage1: Stage1, method: str, ratio: Share, ids: Tensor) -> Plan:
    """Return the folder, the record and the files of the stage 2 that keeps these samples."""
    return plan_training(stage1, Stage2(Origin(method, ratio), ids))


def train_stage2(
    stage1: FinishedRun, run_dir: Path, pruning: dict[str, Any], files: Mapping[str, str | bytes], reuse: bool
) -> Trained:
    """Train or finish the stage 2 of :func:`plan_stage2`."""
    return train_planned(stage1, Plan(run_dir, pruning, files), reuse)


def train_controls(stage1: Stage1, method: str, ratio: Share) -> tuple[Trained | tuple[None, None], Trained | None]:
    """Train both controls of a pruning."""
    random = train_random_control(stage1, Stage2(Origin(method, ratio), stage1.job.train_ids))
    return random or (None, None), None if method == "noprune" else train_for_equal_steps(stage1)


def train_variant(run: FinishedRun, run_dir: Path, algorithm: str, ratio: float, files: dict[str, str]) -> Trained:
    """Train stage 1 again with these files, or take the run that was."""
    return train_stage2(run, run_dir, describe_cleaning(run, Origin(algorithm, ratio), files), files, reuse=True)


def list_suggested_labels(check: SampleRecord) -> str:
    """Return the text of a file for ``--new_labels``."""
    return format_new_labels(*suggest_labels(check))


def find_harm(influences_mG: np.ndarray, validation_samples: int) -> Harm:
    """Return which samples harm and which help, from their influences on the folds."""
    m, G = influences_mG.shape
    if G < harm.FEWEST_FOLDS or not harm.is_beyond_chance(harm.count_significant(influences_mG, validation_samples)):
        return Harm.none(m)
    return harm.mark_samples(influences_mG, mean_size=np.abs(influences_mG.mean(1)).mean())


def measure_influences(stage1: Stage1) -> np.ndarray:
    """Return each sample's influence on each fold of the test of harm."""
    return examine_run(stage1).influences_mG


def print_doubt(stage1: FinishedRun, comparison: dict[str, Any]) -> None:
    """Name kfac where it suits the network better than the method of a pruning. The report has the reasons."""
    limits = None if comparison["algorithm"] in UNSCORED else load_method(str(stage1.config.prunes_by)).limits
    if limits and limits.is_influence and limits.needs_smooth_training and has_advice(stage1) and is_deep(stage1.job):
        print("for deep networks, try --pruning_algorithm kfac")


def resolve_epochs(stage1: FinishedRun) -> float | None:
    return stage2_course.choose_epochs(read_basis(stage1))


def shrink_schedule(stage1: FinishedRun, epochs: float) -> dict[str, Any]:
    return stage2_course.fit_schedule(read_basis(stage1), epochs)


def is_trained_alike(stage1: FinishedRun) -> bool:
    return stage2_plan.can_stage1_stand_in(read_basis(stage1), Origin("if", AUTO))


def draw_random_control(stage1: FinishedRun, stage2: Stage2) -> Stage2 | None:
    return stage2_plan.draw_random_data(stage1.job, stage2, partial(placed_plan.draw_share, stage1))


def derive_random_control(stage1: FinishedRun, plan: placed_plan.TrainingPlan) -> placed_plan.TrainingPlan | None:
    data = draw_random_control(stage1, plan.data) if stage1.config.control else None
    return placed_plan.place_random_control(stage1, replace(plan, data=data)) if data else None
