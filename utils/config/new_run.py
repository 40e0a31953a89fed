"""Refuse a new run with settings that cannot learn, or with unclear data. A stored run still opens and goes on."""

from __future__ import annotations

from collections.abc import Iterable

from decentralized.utils.args import Config
from decentralized.utils.errors import UsageError
from decentralized.utils.process.notes import NoteKind, get_kind
from decentralized.utils.registry import NETWORKS, is_of_user


def check_new_run(config: Config) -> None:
    """Raise :class:`UsageError` for settings that were surely meant otherwise."""
    check_milestones(config)
    check_lora(config)


def check_new_data(notes: Iterable[str], advice: str = "") -> None:
    """Raise :class:`UsageError` where a reader has noted that its input is ambiguous."""
    for note in notes:
        if get_kind(note) == NoteKind.UNCLEAR:
            raise UsageError(f"{note}. {advice}".strip())


def check_milestones(config: Config) -> None:
    """Refuse milestones that were meant as shares of the run. They would end the learning in the first epoch."""
    if config.scheduler != "multistep" or not config.milestones or not max(config.milestones) < 1 < config.epochs:
        return
    given = " ".join(f"{share:g}" for share in config.milestones)
    meant = " ".join(f"{share * config.epochs:g}" for share in config.milestones)
    advice = f"for these shares of {config.epochs:g} epochs, use --milestones {meant}"
    if max(config.milestones) * config.epochs < 1:
        advice = "let the last one be 1 or more"
    raise UsageError(f"--milestones {given} count epochs, so all lie in the first one: {advice}.")


def check_lora(config: Config) -> None:
    """Refuse LoRA for a built-in network without trained weights. A user's code may load some itself."""
    is_built_in = config.model in NETWORKS and not is_of_user(NETWORKS, config.model)
    if config.trainable == "lora" and is_built_in and not (config.pretrained or config.weights):
        raise UsageError(
            f"--trainable lora would freeze the random weights of {config.model}: remove the flag, add --weights, or "
            "use --model hf:NAME."
        )
