"""Find how long a run really is, and warn where its length or its schedule is not what the flags suggest.

A run makes whole rounds, so long rounds can carry it beyond its epochs. Each warning names a remedy.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import Any

from decentralized.training.core.prepared_job import Job
from decentralized.training.protocols import Protocol
from decentralized.utils.config.algorithm_flags import IN_STEPS
from decentralized.utils.errors import name_flag
from decentralized.utils.wording import count_noun

NOTABLY_LONGER = 1.05  # the true length over the asked one; below it, the asked one stands for both
VANISHED = 0.01  # of --lr, in the middle of a run
SELDOM = 1.5  # epochs between evaluations


def count_true_epochs(job: Job, protocol: Protocol) -> float:
    """Return the epochs that all rounds of a run amount to."""
    rounds, needed_rounds = protocol.rounds(job), protocol.count_needed_rounds(job)
    is_rounded_up = rounds == math.ceil(needed_rounds)  # a user's subclass may count in its own way
    if not is_rounded_up or rounds <= NOTABLY_LONGER * needed_rounds:
        return job.config.epochs
    return round(job.config.epochs * rounds / needed_rounds, 9)


def get_asked_epochs(summary: Mapping[str, Any]) -> float:
    """Return the length of a finished run as its flags count it. Later stages are planned by this number."""
    return summary.get("asked_epochs", summary["epochs"])


def list_surprises(job: Job, protocol: Protocol, evaluation_interval: int, is_stage2: bool) -> list[str]:
    """Return the warnings on a run that begins. ``evaluation_interval`` is in rounds."""
    if not protocol.has_steps:
        return []
    warnings = [describe_long_rounds(job, protocol, is_stage2), describe_vanishing_rate(job, protocol)]
    if not is_stage2:  # which has these two settings from stage 1
        warnings += [describe_unreached_limit(job, protocol), describe_patience(job, protocol, evaluation_interval)]
    return list(filter(None, warnings))


def describe_long_rounds(job: Job, protocol: Protocol, is_stage2: bool) -> str:
    """Return that whole rounds make a run longer than asked; empty where they do not."""
    config, rounds, true_epochs = job.config, protocol.rounds(job), count_true_epochs(job, protocol)
    if true_epochs == config.epochs or (config.max_rounds or rounds) < rounds:
        return ""
    if IN_STEPS.counts(config):
        flag, steps = "local_steps", job.total_steps
        candidates = range(min(config.local_steps, steps), 0, -1)
        fitting: float = next(k for k in candidates if k * math.ceil(steps / k) <= NOTABLY_LONGER * steps)
    else:
        flag = "local_epochs"
        fitting = float(f"{1.01 * config.local_epochs * config.epochs / true_epochs:.3g}")  # no further round
    subject, remedy = ("stage 2", "train stage 1 with") if is_stage2 else ("the run", "use")
    return (
        f"{subject} trains {true_epochs:.4g} epochs instead of {config.epochs:g}, because it makes whole rounds of "
        f"{name_flag(flag)} {getattr(config, flag):g}: {remedy} {name_flag(flag)} {fitting:g}"
    )


def describe_vanishing_rate(job: Job, protocol: Protocol) -> str:
    """Return that the schedule leaves next to no learning rate for half of the run; empty where it does not."""
    config, rounds = job.config, protocol.rounds(job)
    first_part = min(rounds, config.max_rounds or rounds, *job.restarts)
    middle = (first_part - 1) // 2
    share = job.learning_rate(middle, rounds) / config.lr
    if config.scheduler not in ("exponential", "multistep") or middle < config.warmup_step or share > 1.001 * VANISHED:
        return ""
    epochs = config.epochs * first_part / rounds
    remedy = f"{name_flag('gamma')} {VANISHED ** (1 / epochs):.4g}"
    if config.scheduler == "multistep":
        remedy = f"{name_flag('milestones')} {epochs / 2:.4g} {epochs * 3 / 4:.4g}"
    return (
        f"the learning rate vanishes early: in the middle of the run, {name_flag('gamma')} {config.gamma:g} has left "
        f"{share * config.lr:.2g} of {config.lr:g}: use {remedy}"
    )


def describe_unreached_limit(job: Job, protocol: Protocol) -> str:
    """Return that the epochs end before ``--max_rounds``; empty where they do not."""
    config, rounds = job.config, protocol.rounds(job)
    if (config.max_rounds or 0) <= rounds:
        return ""
    assert config.max_rounds is not None
    enough_epochs = math.ceil(config.max_rounds * config.epochs / protocol.count_needed_rounds(job))
    return (
        f"{name_flag('max_rounds')} {config.max_rounds} is never reached, because the run ends after "
        f"{count_noun(rounds, 'round')}: use {name_flag('epochs')} {enough_epochs}"
    )


def describe_patience(job: Job, protocol: Protocol, interval: int) -> str:
    """Return that ``--patience`` waits far longer than so many epochs; empty where it does not."""
    config = job.config
    rounds_per_epoch = protocol.rounds(job) / count_true_epochs(job, protocol)
    each_epoch = max(1, round(rounds_per_epoch))
    if not config.patience or config.eval_every or interval <= SELDOM * each_epoch:
        return ""
    return (
        f"{name_flag('patience')} counts evaluations, and this run has one only every "
        f"{interval / rounds_per_epoch:.3g} epochs: use {name_flag('eval_every')} {each_epoch}"
    )
