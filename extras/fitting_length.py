"""Raise ``--context``, ``--sound_seconds`` and ``--sample_rate`` to what the data need, unless they are given.

The data are first read with the defaults, and their reader says what would fit (extras/sample_length.py). Short
texts and clips keep the defaults, and are read only once.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Mapping
from typing import Any, TypeVar

from decentralized.data.dataset_loader import Dataset
from decentralized.training.core.start_model import find_start
from decentralized.utils.args import Config
from decentralized.utils.config.fields import AtLeast
from decentralized.utils.config.network_kinds import LONGEST_CONTEXT, models_language
from decentralized.utils.errors import name_flag
from decentralized.utils.process.progress import say_once
from decentralized.utils.registry import NETWORKS, get_reader_name, load
from decentralized.utils.wording import spell_list

C = TypeVar("C", bound=Config)

FLAGS = {"text": ("context",), "audiofolder": ("sound_seconds", "sample_rate")}
SPECIAL_POSITIONS = 4  # RoBERTa skips two positions, and puts two tokens around a text


def fit_lengths(config: C, load_data: Callable[[C], Dataset]) -> C:
    """Return the configuration with the lengths and the rate that its data need, and say which were raised."""
    if not list_open_flags(config):
        return config
    values = choose_values(config, load_data(config).fitting_flags)
    changes = {name: value for name, value in values.items() if value != getattr(config, name)}
    if changes and not config.quiet:
        say_once(describe_changes(changes))
    return dataclasses.replace(config, **values)


def list_open_flags(config: Config) -> list[str]:
    """Return the flags that are left to the data. A language model loses nothing, since it divides long texts."""
    names = FLAGS.get(get_reader_name(config.dataset_name), ())
    open_names = [name for name in names if isinstance(getattr(config, name), AtLeast)]
    return [] if open_names and models_language(config.model) else open_names


def choose_values(config: Config, fitting_flags: Mapping[str, Any]) -> dict[str, Any]:
    """Return the value of each open flag, as a plain number."""
    values = {name: max(getattr(config, name), fitting_flags.get(name, 0)) for name in list_open_flags(config)}
    start = find_start(config)
    if "context" in values:
        values["context"] = max(config.context, min(values["context"], find_longest_context(config)))
        if start is not None and "tokenizer" in start.reading:
            values["context"] = max(values["context"], start.input_shape[0])
    elif start is not None and start.reading.get("kind") == "audio":  # another rate would move its bands
        known = {"sound_seconds": start.reading["seconds"], "sample_rate": start.reading["sample_rate"]}
        values = {name: known[name] for name in values}
    return {name: float(value) if name == "sound_seconds" else int(value) for name, value in values.items()}


def find_longest_context(config: Config) -> float:
    """Return how many tokens of a text the network may get by default."""
    if not config.model.startswith("hf:"):
        return float("inf")
    positions = load(NETWORKS, config.model, "model").positions
    return min(positions - SPECIAL_POSITIONS, LONGEST_CONTEXT) if positions > 0 else LONGEST_CONTEXT


def describe_changes(changes: Mapping[str, Any]) -> str:
    """Return the line that tells the user of the choice."""
    flags = spell_list([f"{name_flag(name)} {value:g}" for name, value in changes.items()])
    if "context" in changes:
        return f"the texts are long, so they are read with {flags}; fewer tokens train faster"
    return f"the clips are read with {flags}, to keep more of their sound"
