"""Warn where the length or the schedule of a run is not what its flags suggest. Each warning names a remedy."""

from __future__ import annotations

import math

from decentralized.training.core.prepared_job import Job
from decentralized.training.protocols import Protocol
from decentralized.utils.errors import name_flag
from decentralized.utils.wording import count_noun

VANISHED = 0.01  # of --lr, in the middle of a run


def list_surprises(job: Job, protocol: Protocol, is_stage2: bool) -> list[str]:
    """Return the warnings on a run that begins."""
    if not protocol.has_steps:
        return []
    warnings = [describe_vanishing_rate(job, protocol)]
    if not is_stage2:  # which has this setting from stage 1
        warnings.append(describe_unreached_limit(job, protocol))
    return list(filter(None, warnings))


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
    enough_epochs = math.ceil(config.max_rounds * config.epochs / protocol.count_needed_rounds(job, config.epochs))
    return (
        f"{name_flag('max_rounds')} {config.max_rounds} is never reached, because the run ends after "
        f"{count_noun(rounds, 'round')}: use {name_flag('epochs')} {enough_epochs}"
    )
