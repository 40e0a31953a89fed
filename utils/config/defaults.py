"""The defaults that follow from the data once they are read, and thin calls of the presets (presets.py)."""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import Any

from decentralized.utils.args import Config
from decentralized.utils.config.preset_conditions import is_preference
from decentralized.utils.config.presets import RECIPES
from decentralized.utils.errors import name_flag
from decentralized.utils.process.progress import say_once

TABLE_EPOCHS, FEWEST_STEPS, MOST_STEPS = 100, 150, 2000  # measured in docs/measurements/networks-results.md
WIDE_COLUMNS = 40  # a wide table has at least so many,
WIDE_ROWS = 10  # and at most so many training rows for each


def find_defaults(given: Mapping[str, Any]) -> tuple[dict[str, Any], dict[str, Any]]:
    """Return the values of the final presets for the ``given`` flags, and those of the ordinary ones."""
    now = Config.apply_presets(given)
    is_suitable = {name: not (preset.is_final or preset.is_for_all) for name, preset in now.origins.items()}
    return now.final, {name: value for name, value in now.values.items() if is_suitable[name]}


def choose_concentration(given: Mapping[str, Any], recorded: Mapping[str, Any]) -> dict[str, Any]:
    """Return a given ``--alpha`` as the concentration of a recorded run with the partition ``preference``."""
    flags = {**recorded, **given}
    if is_preference(flags) and "alpha" in given:
        return {"concentration": given["alpha"]}
    return {}


def choose_table_epochs(rows: int, workers: int, batch_size: int) -> int:
    """Return the epochs for so many training rows: a hundred passes over them, within limits on the steps of a worker,
    and one epoch at least."""
    steps_per_pass = rows / (workers * batch_size)
    steps = min(max(TABLE_EPOCHS * steps_per_pass, FEWEST_STEPS), MOST_STEPS)
    epochs = math.ceil(steps / math.ceil(steps_per_pass))
    return epochs if epochs < 20 else round(epochs, -1)  # a few more rows seldom change the name of a run


def choose_network_by_width(rows: int, columns: int) -> str:
    """Return the default network for so many training rows, and say so if the table is wide."""
    if columns < WIDE_COLUMNS or rows > WIDE_ROWS * columns:
        return "mlp_table"
    say_once(f"{columns:,} columns are many for {rows:,} rows: the network is mlp_wide; --model mlp_table changes it")
    return "mlp_wide"


def describe_recipe(given: Mapping[str, Any]) -> str | None:
    """Return a line with the flags that ``--recipe`` stands for, or None without one."""
    name = given.get("recipe")
    if name not in RECIPES:
        return None
    final = Config.apply_presets(given).final
    flags = [f"{name_flag(flag)} {final[flag]}" for flag in RECIPES[name] if flag in final and flag not in given]
    return f"--recipe {name} stands for {' '.join(flags)}"
