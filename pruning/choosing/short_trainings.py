"""Make the short trainings of ``--selection grow`` (rules/growth.py).

Every short training starts from the initial weights of stage 1. It uses the network of stage 1 and follows its length,
so the same samples serve any ``--model_B`` and ``--stage2_epochs``.

Legend: N workers, D floats a row.
"""

from __future__ import annotations

import dataclasses
import math
from itertools import accumulate, islice
from typing import NamedTuple

import numpy as np
import torch
from torch import Tensor

from decentralized.scoring.stage1 import Stage1
from decentralized.training.protocols import count_epochs, load_protocol
from decentralized.utils.process.progress import Progress

MOST_ADDITIONS = 6
SHORT_TRAININGS = 3  # what all short trainings together may cost, in trainings of stage 1; stage 2 is the fourth


class GrowthPlan(NamedTuple):
    """How many ``additions`` are made, the ``rounds`` of the training before each, and the cost of these and stage 2
    in ``trainings`` like stage 1."""

    additions: int
    rounds: int
    trainings: float


def count_trainings(stage1: Stage1) -> float:
    """Return what a share costs at most, in trainings like stage 1."""
    return plan_growth(stage1).trainings


def plan_growth(stage1: Stage1) -> GrowthPlan:
    """Return the most and longest short trainings that the budget allows. A training of a single round, or one without
    steps (ridge), cannot be shortened, so it gets fewer additions."""
    protocol = load_protocol(stage1.job.config)
    rounds = stage1.run.rounds
    steps_so_far = list(accumulate(int(protocol.plan(stage1.job, r).steps_N.sum()) for r in range(rounds)))
    all_steps = steps_so_far[-1]
    if all_steps == 0:
        return GrowthPlan(SHORT_TRAININGS, rounds, SHORT_TRAININGS + 1.0)
    budget = SHORT_TRAININGS * all_steps
    short_rounds = max(1, sum(MOST_ADDITIONS * steps <= budget for steps in steps_so_far))
    short_steps = max(1, steps_so_far[short_rounds - 1])
    additions = min(MOST_ADDITIONS, budget // short_steps)
    return GrowthPlan(additions, short_rounds, round(1 + additions * short_steps / all_steps, 2))


def train_briefly(stage1: Stage1, kept_ids: np.ndarray, rounds: int, progress: Progress) -> Tensor:
    """Train on these samples in memory, with the schedule of stage 1 compressed to so many rounds. Return the models
    [N, D] of the workers."""
    config = stage1.job.config
    scale = count_epochs(stage1.job, load_protocol(config), rounds) / stage1.run.epochs
    short_config = dataclasses.replace(
        stage1.config,
        epochs=config.epochs * scale,
        milestones=tuple(epoch * scale for epoch in config.milestones),
        warmup_step=math.ceil(config.warmup_step * scale),
        restarts=(),
        max_rounds=rounds,
    )
    job = dataclasses.replace(stage1, config=short_config).job_on(torch.from_numpy(kept_ids))
    job.decisions.clear()  # like stage 2, it makes its own: the penalty of ridge, say
    fleet = job.make_fleet(job.sample_weights_n[None])
    protocol = load_protocol(job.config)
    protocol.start(fleet, job)
    for _ in islice(protocol.run(fleet, job), rounds):
        progress(1)
    return fleet.rows_RD
