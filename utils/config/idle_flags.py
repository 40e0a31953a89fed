"""Report the flags that a user gives and a run ignores.

An ignored flag of the training is refused, because the user would take the run for another experiment. Flags of the
machine, of files and of later stages get a warning, so that one command line serves several machines and both stages.
"""

from __future__ import annotations

import os
import warnings
from collections.abc import Iterator, Mapping
from typing import Any

from decentralized.utils.args import Config
from decentralized.utils.config.conditions import without_effect
from decentralized.utils.config.defaults import ADAM, find_default
from decentralized.utils.errors import UsageError, name_flag, spell_flags

NOTHING: Mapping[str, Any] = {}


def check_given(config: Config, flags: Mapping[str, Any], recorded: Mapping[str, Any] = NOTHING) -> None:
    """Raise :class:`UsageError` for a flag that the training ignores, and warn of other flags without effect.

    ``recorded``: the settings of the run that the flags name."""
    for name, text in describe_idle_flags(config, flags, recorded):
        if is_of_training(config, name):
            raise UsageError(f"{text}. Remove the flag, or change that.")
        if os.environ.get("RANK", "0") == "0":
            warnings.warn(text, stacklevel=3)


def describe_idle_flags(
    config: Config, flags: Mapping[str, Any], recorded: Mapping[str, Any] = NOTHING
) -> Iterator[tuple[str, str]]:
    """Yield the name of each flag without effect, and a line on it. A flag may always restate its setting."""
    for name, condition in without_effect(config, flags):
        if is_of_training(config, name):
            default = recorded[name] if name in recorded else find_default(type(config), vars(config), name)
            if flags[name] == (getattr(type(config), name) if default is None else default):
                continue
        spelt = name_flag(f"no-{name}" if flags[name] is False else name)
        yield name, f"{spelt} has no effect here: {spell_flags(condition.needs).format(**vars(config))}"


def is_of_training(config: Config, name: str) -> bool:
    """Return whether a flag describes the training, and not the machine or a later step."""
    metadata = config.__dataclass_fields__[name].metadata
    return metadata["changes_results"] and metadata["group"] != "machine"


def check_momentum(config: Config, flags: Mapping[str, Any]) -> None:
    """Refuse a ``--momentum`` that was probably meant for SGD, where the default optimizer would take it as beta1."""
    if config.optimizer in ADAM and "optimizer" not in flags and config.momentum != Config.momentum:
        raise UsageError(
            f"--momentum {config.momentum:g} does not choose SGD, and {config.model} trains with {config.optimizer} "
            f"here: add --optimizer sgd, or --optimizer {config.optimizer} to set its beta1."
        )
