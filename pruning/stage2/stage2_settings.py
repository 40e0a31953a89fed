"""Turn the flags of a simulation into the basis of a plan, and a planned course into the settings of a run."""

from __future__ import annotations

import dataclasses
import math
from pathlib import Path
from typing import Any

import torch

from decentralized.pruning.stage2.stage2_course import Basis, Course, plan_course
from decentralized.scoring.own_methods import list_own_options
from decentralized.scoring.stage1 import FinishedRun
from decentralized.utils.config.conditions import list_takers, select_taken
from decentralized.utils.config.pruning_flags import PruningConfig

SCHEDULE = {"warmup_step": ("warmup_step",), "scheduler": ("scheduler", "milestones", "gamma")}


def read_basis(stage1: FinishedRun) -> Basis:
    """Return what the plan of a stage 2 is made from."""
    config = stage1.config
    return Basis(
        stage1.job,
        model_epochs=stage1.summary["epochs"],
        is_continued=config.is_continued,
        stage2_epochs=config.stage2_epochs,
        has_controls=config.control,
        has_other_network=config.has_other_network,
    )


def resolve_course(stage1: FinishedRun) -> Course:
    """Return the course that the flags ask for."""
    return plan_course(read_basis(stage1))


def configure_stage2(stage1: FinishedRun, ratio: float, kept: Path | None) -> PruningConfig:
    """Return the configuration of a stage 2 on the samples that the file ``kept`` lists."""
    settings = list_settings(stage1, ratio, resolve_course(stage1))
    return dataclasses.replace(stage1.config, **settings | {"keep_samples": None if kept is None else str(kept)})


def list_settings(stage1: FinishedRun, ratio: float, course: Course) -> dict[str, Any]:
    """Return the settings that replace those of stage 1: ``--model_B``, and as many rounds as stage 1 made, or those of
    the course, or the other network's own length."""
    config = stage1.config
    rounds = stage1.summary["rounds"]
    rounds_trained = stage1.summary.get("rounds_trained")
    is_cut = stage1.summary["stopped_early"] or rounds_trained is not None and rounds < rounds_trained
    changes = config.changes_for_model_b
    if changes and config.weights and "size" in stage1.job.dataset.reading:  # which came with the weights
        changes.setdefault("image_size", stage1.job.dataset.reading["size"])
    if is_cut and not config.ends_at_best:  # --patience ended stage 1 early, and stage 2 sees as many samples
        changes["max_rounds"] = math.ceil(rounds * config.batch_size / changes.get("batch_size", config.batch_size))
    # Only the parts of a schedule that another network takes from stage 1 follow the course.
    own = {name for setting in SCHEDULE.keys() & changes for name in SCHEDULE[setting]}
    changes |= {name: value for name, value in course.settings.items() if name not in own}
    if config.keep_best and not config.ends_at_best:  # stage 2 loses the flags that have excluded it
        changes["keep_best"] = False
    if config.model_B not in (None, config.model):  # stage 1 may itself have continued
        changes["start_weights"] = None
    if config.class_weights:
        samples = stage1.job.samples
        classes_C = torch.arange(samples.task.num_outputs, device=samples.targets_n.device)
        changes["stage1_class_weights"] = tuple(samples.task.weights(classes_C).tolist())
    if config.chooses:
        changes |= {"choose_ratio": (), "train_ratio": ratio}  # the record says what it was made with
    model = config.model_B or config.model
    if config.model_B and (options := list_own_options(config)):  # the algorithm keeps those of stage 1
        of_network = select_taken(options, list_takers(networks=[model]))
        changes["option"] = (*of_network, *select_taken(config.option, list_takers(config.protocol)))
    return changes | {"model": model, "patience": 0, "keep_samples": None, "ledger": None}
