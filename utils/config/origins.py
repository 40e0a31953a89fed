"""Record in config.json which settings of a run the user has given.

A configuration holds only values. So the running command remembers its flags here. No default depends on them.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from decentralized.storage.origin_names import COMPUTED, GIVEN
from decentralized.utils.args import Config
from decentralized.utils.config.defaults import is_default
from decentralized.utils.config.parser import read_given_settings
from decentralized.utils.process.command import is_in_command, undo_at_end

FROM_FILES = ("dataset_name", "model", "partition")  # to find their defaults again would read the data again

_given: list[Mapping[str, Any]] = []  # the last entry belongs to the running command


def remember_flags(command: type[Config], flags: Mapping[str, Any]) -> None:
    """Keep the user's flags, and those of the record that they name, until the running command ends."""
    if is_in_command():
        _given.append({**read_given_settings(command, flags), **flags})
        undo_at_end(_given.pop)


def describe_seeds() -> dict[str, int]:
    """Return the range of ``--seeds``, so that ``--resume`` knows those that have not begun."""
    flags = _given[-1] if _given else {}
    first, count = flags.get("seed", Config.seed), flags.get("seeds", 1)
    return {"first_seed": first, "end_of_seeds": first + count} if count > 1 else {}


def find_origins(config: Config) -> dict[str, str] | None:
    """Return the origin of each setting that changes results and is no default; None if that is unknown."""
    if not _given:
        return None
    origins = {}
    for name in Config().changing_results():
        value = getattr(config, name)
        flags = ("model", "model_B") if name == "model" else (name,)
        if any(flag in _given[-1] and _given[-1][flag] == value for flag in flags):
            origins[name] = GIVEN
        elif value != getattr(Config, name) and name not in FROM_FILES and not is_default(config, name):
            origins[name] = COMPUTED
    return origins
