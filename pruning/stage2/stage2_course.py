"""Plan the start, the length and the schedule that a stage 2 shares with its controls.

With ``--stage2_from stage1``, they start near stage 1's model, and train briefly. The start lies a little towards the
initial weights. From the model itself, a short training does not forget the wrong labels that stage 1 has memorized
(compare "shrink and perturb", Ash and Adams, NeurIPS 2020). On noisy CIFAR-10, the constants below ended 0.6 points
under a full retraining, and 2.1 at worst.

Legend: D floats a row, of which the first P are trained.
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from itertools import pairwise
from typing import Any, NamedTuple

from torch import Tensor

from decentralized.training.core.prepared_job import Job

LEARNED_SHARE = 0.75  # of the start; the rest is the initial weights
LENGTH = 0.25  # of stage 1
FEWEST_STEPS = 60  # fewer do not regain what the start has forgotten


@dataclass(frozen=True)
class Basis:
    """Hold what a plan is made from: a job that has been trained, and the flags for its stage 2."""

    job: Job
    model_epochs: float  # after which stage 1 had its model
    is_continued: bool
    stage2_epochs: float | None
    has_controls: bool = True
    has_other_network: bool = False

    @property
    def trained_epochs(self) -> float:
        """Return the length of stage 1. Under ``--keep_best``, each training finds its own best round within it."""
        return self.job.config.epochs if self.job.config.ends_at_best else self.model_epochs

    @property
    def has_own_course(self) -> bool:
        """Return whether the flags give stage 2 a start, a network or a length that stage 1 did not have."""
        if self.is_continued or self.has_other_network:
            return True
        if self.stage2_epochs is None:
            return False
        return self.stage2_epochs != self.trained_epochs or bool(self.job.config.restarts)


class Course(NamedTuple):
    """Say how a second training proceeds, whatever its samples are."""

    is_continued: bool  # it starts near the model of stage 1, and not from the initial weights
    epochs: float | None  # None: as long as stage 1
    schedule: dict[str, Any]  # the settings of the learning rate that differ from stage 1
    keeps_last: bool = False  # the user has given its length, so it does not return to its best round

    @property
    def settings(self) -> dict[str, Any]:
        """Return the settings that replace those of stage 1."""
        if self.epochs is None:
            return {}
        ending = {"keep_best": False} if self.keeps_last else {}
        return {"epochs": self.epochs, "restarts": (), "max_rounds": None, **self.schedule, **ending}


def plan_course(basis: Basis) -> Course:
    """Return the course that the flags ask for."""
    job, epochs = basis.job, choose_epochs(basis)
    if epochs is None:
        return Course(False, None, {})
    schedule = fit_schedule(basis, epochs)
    keeps_last = job.config.keep_best and basis.stage2_epochs not in (None, basis.trained_epochs)
    if epochs == basis.trained_epochs and not basis.is_continued:
        schedule = {}
    return Course(basis.is_continued, epochs, schedule, keeps_last)


def choose_epochs(basis: Basis) -> float | None:
    """Return the epochs of stage 2 and of its controls; None where the flags leave their length as it is."""
    if basis.stage2_epochs is not None or not basis.is_continued:
        return basis.stage2_epochs
    epochs = LENGTH * basis.trained_epochs
    epochs = min(max(epochs, FEWEST_STEPS / basis.job.steps_per_epoch), basis.trained_epochs)
    return math.floor(round(epochs * 1e6, 3)) / 1e6  # an error of rounding must not add a round


def fit_schedule(basis: Basis, epochs: float) -> dict[str, Any]:
    """Return the settings that fit stage 1's schedule into so many epochs. A cosine or a line fits itself."""
    config = basis.job.config
    scale = epochs / basis.trained_epochs
    planned_epochs = max(end - start for start, end in pairwise([0, *config.restarts, config.epochs]))
    changes: dict[str, Any] = {
        "warmup_step": math.ceil(config.warmup_step * scale),
        "milestones": tuple(milestone * epochs / planned_epochs for milestone in config.milestones),
    }
    if config.scheduler == "exponential":  # which could fall only after whole epochs
        steps = range(1, math.ceil(min(planned_epochs, basis.trained_epochs)))
        changes["scheduler"] = "multistep" if steps else "constant"
        changes["gamma"] = config.gamma
        changes["milestones"] = tuple(epoch * scale for epoch in steps)
    return changes


def mix_start(job: Job, model_D: Tensor) -> Tensor:
    """Return the start [D] of a continued training. Buffers, such as BatchNorm's statistics, are those of the model."""
    P = job.engine.layout.P
    start_D = model_D.cpu().clone()
    start_D[:P] = LEARNED_SHARE * start_D[:P] + (1 - LEARNED_SHARE) * job.initial_ND[0, :P].cpu()
    if job.engine.sharing is not None:  # as after reading a model file, which lacks the workers' own statistics
        job.engine.sharing.trust_statistics(start_D[None], P)
    return start_D
