"""``--stage2_from stage1``: stage 2 and its controls start near stage 1's model, and train briefly.

The start lies a little towards the initial weights. From the model itself, a short training does not forget the wrong
labels that stage 1 has memorized (compare "shrink and perturb", Ash and Adams, NeurIPS 2020).

Legend: D floats a row, of which the first P are trained.
"""

from __future__ import annotations

import math
from itertools import pairwise
from typing import Any

from decentralized.training.core.start_row import format_start_row
from decentralized.training.labels.checked_run import prepare_check
from decentralized.training.protocols import load_protocol
from decentralized.training.scoring.stage1 import FinishedRun, Stage1
from decentralized.utils.process.progress import say_once
from decentralized.utils.stored.folder_reader import RunFolder

LEARNED_SHARE = 0.75  # of the start; the rest is the initial weights
LENGTH = 0.25  # of stage 1
FEWEST_STEPS = 60  # fewer do not regain what the start has forgotten
LONG_SECONDS = 300  # of a stage 2, above which a line names the flag


def resolve_epochs(stage1: Stage1 | FinishedRun) -> float | None:
    """Return the epochs of stage 2 and of its controls; None where the flags leave their length as it is."""
    if stage1.config.stage2_epochs is not None or not stage1.config.is_continued:
        return stage1.config.stage2_epochs
    epochs = LENGTH * stage1.summary["epochs"]
    if stage1.job.execution.rules.has_shortest_continuation:
        epochs = min(max(epochs, FEWEST_STEPS / stage1.job.steps_per_epoch), stage1.summary["epochs"])
    return math.floor(round(epochs * 1e6, 3)) / 1e6  # an error of rounding must not add a round


def shrink_schedule(stage1: Stage1 | FinishedRun, epochs: float) -> dict[str, Any]:
    """Return the settings that fit stage 1's schedule into so many epochs. A cosine fits itself."""
    config = stage1.config
    scale = epochs / stage1.summary["epochs"]
    planned_epochs = max(end - start for start, end in pairwise([0, *config.restarts, config.epochs]))
    changes: dict[str, Any] = {
        "warmup_step": math.ceil(config.warmup_step * scale),
        "milestones": tuple(milestone * epochs / planned_epochs for milestone in config.milestones),
    }
    if config.scheduler == "exponential":  # which could fall only after whole epochs
        steps = range(1, math.ceil(min(planned_epochs, stage1.summary["epochs"])))
        changes["scheduler"] = "multistep" if steps else "constant"
        changes["milestones"] = tuple(epoch * scale for epoch in steps)
    return changes


def format_start(stage1: Stage1 | FinishedRun) -> bytes:
    """Return the file for ``--start_weights``. Buffers, such as BatchNorm's statistics, are those of stage 1."""
    layout = stage1.job.engine.layout
    start_D = prepare_check(stage1).read_final_models()[0].cpu().clone()
    initial_P = stage1.job.initial_ND[0, : layout.P].cpu()
    start_D[: layout.P] = LEARNED_SHARE * start_D[: layout.P] + (1 - LEARNED_SHARE) * initial_P
    return format_start_row(layout, start_D)


def describe_start(stage1: Stage1 | FinishedRun) -> dict[str, float]:
    """Return the epoch at which the curves of a continued stage 2 begin, for its config.json."""
    if not stage1.config.is_continued:
        return {}
    return {"first_epoch": RunFolder(stage1.run_dir).read_first_epoch() + stage1.summary["epochs"]}


def suggest_continuing(stage1: Stage1 | FinishedRun) -> None:
    """Name the flag before a long stage 2 that could take it."""
    config, summary = stage1.config, stage1.summary
    if config.is_continued or config.stage2_epochs or config.find_continuation_obstacle():
        return
    is_long = summary["seconds"] > LONG_SECONDS and LENGTH * stage1.job.total_steps >= FEWEST_STEPS
    if is_long and load_protocol(config).has_consensus(stage1.job):
        say_once("this stage 2 takes as long as stage 1: --stage2_from stage1 needs a quarter of the steps")
