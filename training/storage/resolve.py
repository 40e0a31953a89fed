"""Complete the configuration of a command by what its flags do not say: the stored run, and the data."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

from decentralized.training.core.data_split import resolve_workers
from decentralized.training.storage.legacy import use_stored_defaults
from decentralized.training.storage.run_folder import find_run_folder
from decentralized.training.storage.stored_corrections import use_stored_corrections
from decentralized.utils.config import Config
from decentralized.utils.config.parser import Given

C = TypeVar("C", bound=Config)


def resolve_config(config: C, given: Given, find_folder: Callable[[C], Path] = find_run_folder) -> C:
    """Return the configuration that is run: with the defaults that its stored run began with, and its workers counted.
    ``given``: the flags that it was made of."""
    config = resolve_workers(use_stored_defaults(config, given, find_folder))
    return use_stored_corrections(config, find_folder)
