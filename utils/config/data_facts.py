"""Tell what the defaults (defaults.py) must know of the data. These functions read files."""

from __future__ import annotations

import dataclasses
from pathlib import Path
from types import SimpleNamespace as Settings
from typing import Any

from decentralized.utils.args import Config
from decentralized.utils.errors import UsageError
from decentralized.utils.process.command import compute_once
from decentralized.utils.registry import PHOTOGRAPHS, RECOGNITION, is_published_data, load


def recognize_data(s: Settings) -> str:
    """Return the name of the data set that reads ``--dataset_path``."""
    if s.dataset_path is None:
        return Config.dataset_name
    if s.columns:
        return "table"
    arguments = [s.dataset_path, s.text_column, s.label_column]
    recognize = load(RECOGNITION, "data", "recognition")
    return compute_once("kind of data", arguments, lambda: recognize(*arguments))


def find_array_network(s: Settings) -> str | None:
    """Return the network for the rows or short sequences of a .npz file. Return None for all other data."""
    if s.data != "arrays" or not s.dataset_path:
        return None
    find_network = load(RECOGNITION, "arrays", "recognition")
    return compute_once("network for arrays", s.dataset_path, lambda: find_network(Path(s.dataset_path).expanduser()))


def has_photographs(s: Settings) -> bool:
    """Return whether the samples are colour images."""
    if is_published_data(s.dataset_name):
        return s.dataset_name in PHOTOGRAPHS
    return bool(ask_data("colours", s))


def count_owners(s: Settings) -> int | None:
    """Return how many owners have training samples."""
    return ask_data("owners", s)


def ask_data(question: str, s: Settings) -> Any:
    """Read the data, which the running command keeps. Return None if that fails, since the run reports the cause."""
    try:
        config = Config(**{field.name: getattr(s, field.name) for field in dataclasses.fields(Config)})
        return load(RECOGNITION, question, "recognition")(config)
    except UsageError:
        return None
