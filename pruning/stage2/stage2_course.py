"""Resolve the start, the length and the schedule that a stage 2 shares with its controls."""

from __future__ import annotations

import dataclasses
import math
from pathlib import Path
from typing import Any, NamedTuple

from decentralized.pruning.stage2 import continuation
from decentralized.training.scoring.own_methods import list_own_options
from decentralized.training.scoring.stage1 import FinishedRun, Stage1
from decentralized.utils.config.conditions import list_takers, select_taken
from decentralized.utils.config.pruning_flags import PruningConfig


class Course(NamedTuple):
    """Say how a second training proceeds, whatever its samples are."""

    is_continued: bool  # it starts near the model of stage 1, and not from the initial weights
    epochs: float | None  # None: as long as stage 1
    schedule: dict[str, Any]  # the settings of the learning rate that differ from stage 1


def resolve_course(stage1: Stage1 | FinishedRun) -> Course:
    """Return the course that the flags ask for."""
    epochs = continuation.resolve_epochs(stage1)
    if epochs is None:
        return Course(False, None, {})
    schedule = continuation.shrink_schedule(stage1, epochs)
    if stage1.config.is_continued:
        return Course(True, epochs, schedule)
    has_other_milestones = stage1.config.scheduler == "multistep" and epochs != stage1.summary["epochs"]
    if has_other_milestones and stage1.job.execution.rules.has_scaled_milestones:
        return Course(False, epochs, {"milestones": schedule["milestones"]})
    return Course(False, epochs, {})


def is_trained_alike(stage1: Stage1 | FinishedRun) -> bool:
    """Return whether the flags ask for no other network and no other length than stage 1 has."""
    config = stage1.config
    if config.is_continued:
        return config.stage2_epochs is None
    return config.model_B in (None, config.model) and config.stage2_epochs in (None, stage1.summary["epochs"])


def configure_stage2(
    stage1: Stage1 | FinishedRun, ratio: float, kept: Path | None, course: Course | None = None
) -> PruningConfig:
    """Return stage 1's configuration with ``--model_B``, on the samples that the file ``kept`` lists: as many rounds as
    stage 1 made, or those of the ``course``, or the other network's own length."""
    config = stage1.config
    rounds = stage1.summary["rounds"]
    rounds_trained = stage1.summary.get("rounds_trained")
    is_cut = stage1.summary["stopped_early"] or rounds_trained is not None and rounds < rounds_trained
    changes = config.changes_for_model_b if stage1.job.execution.rules.has_own_second_network else {}
    if changes and config.weights and "size" in stage1.job.dataset.reading:  # which came with the weights
        changes.setdefault("image_size", stage1.job.dataset.reading["size"])
    if is_cut:  # --patience ended stage 1 before its time, and stage 2 sees as many samples
        changes["max_rounds"] = math.ceil(rounds * config.batch_size / changes.get("batch_size", config.batch_size))
    course = course or resolve_course(stage1)
    if course.epochs is not None:
        changes |= {"epochs": course.epochs, "restarts": (), "max_rounds": None, **course.schedule}
    if config.model_B not in (None, config.model):  # stage 1 may itself have continued
        changes["start_weights"] = None
    if config.chooses:
        changes |= {"choose_ratio": (), "train_ratio": ratio}  # the record says what it was made with
    changes["rules"] = int(stage1.job.execution.rules)  # also with another network, and under --overwrite
    model, keep_samples = config.model_B or config.model, None if kept is None else str(kept)
    if config.model_B and (options := list_own_options(config)):  # the algorithm keeps those of stage 1
        of_network = select_taken(options, list_takers(networks=[model]))
        changes["option"] = (*of_network, *select_taken(config.option, list_takers(config.protocol)))
    return dataclasses.replace(config, model=model, patience=0, keep_samples=keep_samples, ledger=None, **changes)
