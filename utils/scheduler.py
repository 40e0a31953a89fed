"""The learning rate as a pure function of the round: nothing to step, store or restore.

A schedule is a function ``(epoch, progress, gamma, milestones) -> factor`` of the base rate, where
``epoch`` counts passes over the data (a float) and ``progress`` goes from 0 to 1 over the run.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from itertools import pairwise

from decentralized.utils.errors import UsageError
from decentralized.utils.registry import SCHEDULERS, load


def constant(epoch: float, progress: float, gamma: float, milestones: Sequence[float]) -> float:
    """1 throughout."""
    return 1.0


def multistep(epoch: float, progress: float, gamma: float, milestones: Sequence[float]) -> float:
    """gamma to the power of the milestones (in epochs) that have been reached."""
    return gamma ** sum(epoch >= milestone for milestone in milestones)


def exponential(epoch: float, progress: float, gamma: float, milestones: Sequence[float]) -> float:
    """gamma to the power of the epochs completed (a staircase, as torch's ExponentialLR)."""
    return gamma ** int(epoch)


def cosine(epoch: float, progress: float, gamma: float, milestones: Sequence[float]) -> float:
    """Half a cosine from 1 at the start to 0 at the end (Loshchilov & Hutter 2017, arXiv:1608.03983,
    without restarts)."""
    return 0.5 * (1.0 + math.cos(math.pi * progress))


def linear(epoch: float, progress: float, gamma: float, milestones: Sequence[float]) -> float:
    """A straight line from 1 at the start to 0 at the end."""
    return 1.0 - progress


def learning_rate(
    name: str,
    round_index: int,
    *,
    base_lr: float,
    rounds_per_epoch: float,
    total_rounds: int,
    gamma: float = 0.1,
    warmup_step: int = 0,
    milestones: Sequence[float] = (),
) -> float:
    """The learning rate of round ``round_index`` (from 0) of ``total_rounds``.

    ``milestones`` are in epochs, increasing; ``rounds_per_epoch`` may be a fraction. Every schedule
    has a linear warm-up: in the first ``warmup_step`` rounds its value is multiplied by
    (round_index + 1) / warmup_step. Python floats only, so the same on every device.

    Raises UsageError for an unknown schedule or milestones that do not increase.
    """
    schedule = load(SCHEDULERS, name, "scheduler")
    if not all(a < b for a, b in pairwise([0, *milestones, math.inf])):
        shown = " ".join(f"{m:g}" for m in milestones)
        raise UsageError(f"--milestones must be positive, increasing epochs, not {shown}.")
    if not rounds_per_epoch > 0 or total_rounds < 1:
        raise ValueError(f"no rounds: {rounds_per_epoch} an epoch, {total_rounds} in all")
    # Rounded, so that round 5 at 5/3 rounds an epoch is epoch 3 and not 2.9999999999999996.
    epoch = round(round_index / rounds_per_epoch, 9)
    progress = min(round_index / total_rounds, 1.0)
    warmup = (round_index + 1) / warmup_step if round_index < warmup_step else 1.0
    return base_lr * schedule(epoch, progress, gamma, milestones) * warmup
