"""Warn where a run ends before its ``--max_rounds``."""

from __future__ import annotations

import math

from decentralized.training.core.prepared_job import Job
from decentralized.training.protocols import Protocol
from decentralized.utils.errors import name_flag
from decentralized.utils.wording import count_noun


def describe_unreached_limit(job: Job, protocol: Protocol) -> str:
    """Return that the epochs end before ``--max_rounds``; empty where they do not."""
    config, rounds = job.config, protocol.rounds(job)
    if not protocol.has_steps or (config.max_rounds or 0) <= rounds:
        return ""
    assert config.max_rounds is not None
    enough_epochs = math.ceil(config.max_rounds * config.epochs / protocol.count_needed_rounds(job, config.epochs))
    return (
        f"{name_flag('max_rounds')} {config.max_rounds} is never reached, because the run ends after "
        f"{count_noun(rounds, 'round')}: use {name_flag('epochs')} {enough_epochs}"
    )
