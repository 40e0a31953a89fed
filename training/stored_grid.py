"""Continue the grid under ``--run_name`` with the settings that its runs share."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from decentralized.utils.args import Config
from decentralized.utils.config.conditions import without_effect
from decentralized.utils.config.defaults import is_default
from decentralized.utils.config.named_run import list_continued_cells
from decentralized.utils.config.parser import make_config


def read_shared_settings(command: type[Config], flags: Mapping[str, Any]) -> dict[str, Any]:
    """Return the settings that all stored runs have, unless they are given or follow from the others."""
    cells = list_continued_cells(command, flags)
    if not cells:
        return {}
    place = {"results_dir": str(cells[0].path.parent), "resume": True}
    first, *others = (make_config(Config, {**place, "run_name": cell.path.name}) for cell in cells)
    names = [name for name in dict.fromkeys([*first.changing_results(), "seeds"]) if name not in flags]
    shared = [name for name in names if all(getattr(other, name) == getattr(first, name) for other in others)]
    settings = {name: getattr(first, name) for name in shared if getattr(first, name) not in (None, ())}
    idle = dict(without_effect(first, settings))
    return {name: value for name, value in settings.items() if name not in idle and not is_default(first, name)}
