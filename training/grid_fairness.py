"""Warn of the settings that differ between the cells of a grid, although the user has not varied them.

Each cell gets its own defaults (utils/config/presets.py), so one varied flag can change several settings.
"""

from __future__ import annotations

import contextlib
import warnings
from collections.abc import Callable, Mapping, Sequence
from typing import Any, NamedTuple

from decentralized.utils.config.augmentation import resolve_augmentation
from decentralized.utils.config.conditions import without_effect
from decentralized.utils.config.parser import parse
from decentralized.utils.errors import UsageError, name_flag
from decentralized.utils.process.command import refuse_without_memory

# These say how a run is stored or read, or they merely restate a varied flag.
NOT_COMPARED = {
    "seed", "option", "dataset_name", "concentration", "min_shard", "photo_augment", "tokenizer",
}  # fmt: skip
MOST_CELLS = 200  # whose data are read for this
MOST_TRIALS = 4

ListFurther = Callable[[Any], Mapping[str, Any]]  # further values of a configuration, by the flag that sets them


class Setting(NamedTuple):
    """Hold the value of a setting in one cell."""

    value: Any
    has_effect: bool


def warn_of_unequal_cells(cells: Sequence[Any], list_further: ListFurther = lambda _: {}) -> None:
    """Name the settings that differ, and the flags that make them equal."""
    cells = list({str(cell.settings): cell for cell in cells}.values())  # one seed of each
    if len(cells) < 2:
        return
    varied = set(cells[0].settings)
    differences = find_differences([cell.config for cell in cells], varied, list_further)
    if not differences:
        return
    listed = ", ".join(f"{name} ({', '.join(map(spell_value, values))})" for name, values in differences.items())
    remedy = "no flags make them equal"
    if flags := find_equalizing_flags(cells, differences, list_further):
        remedy = f"to make them equal, add {' '.join(spell_flag(name, value) for name, value in flags.items())}"
    warnings.warn(f"the runs also differ in settings that you have not varied: {listed}; {remedy}", stacklevel=2)


def find_differences(configs: Sequence[Any], varied: set[str], list_further: ListFurther) -> dict[str, list[Any]]:
    """Return the values of each unvaried setting that differs; none unless one differs where it has an effect."""
    cells = [read_settings(config, list_further, may_read_data=len(configs) <= MOST_CELLS) for config in configs]
    names = [name for name in cells[0] if name not in NOT_COMPARED | varied]
    if "model_A" in varied:
        names.remove("model")
    differences = {}
    is_unfair = False
    for name in names:
        settings = [cell[name] for cell in cells if name in cell and cell[name].value is not None]
        values = list(dict.fromkeys(setting.value for setting in settings))
        effective = {setting.value for setting in settings if setting.has_effect}
        if len(values) > 1 and effective:
            differences[name] = values
            is_unfair = is_unfair or len(effective) > 1
    return differences if is_unfair else {}


def read_settings(config: Any, list_further: ListFurther, may_read_data: bool) -> dict[str, Setting]:
    """Return the settings of a cell, with those that its data decide."""
    from decentralized.training.core.data_split import resolve_workers  # which loads PyTorch

    further: Mapping[str, Any] = {}
    if may_read_data:
        with contextlib.suppress(UsageError), refuse_without_memory(), warnings.catch_warnings():
            warnings.simplefilter("ignore")  # the cell reports its faults in its turn
            config = resolve_workers(config)
            further = list_further(config)
    values = {name: getattr(config, name) for name in config.changing_results()}
    values["augment"] = resolve_augmentation(vars(config), has_colour_images=True)
    values["partition"] = config.partition_kind
    idle = dict(without_effect(config, dict.fromkeys(values)))
    return {name: Setting(value, name not in idle) for name, value in {**values, **further}.items()}


def find_equalizing_flags(
    cells: Sequence[Any], differences: Mapping[str, Sequence[Any]], list_further: ListFurther
) -> dict[str, Any]:
    """Return flags that give all cells the first one's values; none if some cell refuses them.

    A flag can switch a preset off, and so make further settings differ. These then get a flag too."""
    flags: dict[str, Any] = {}
    for _ in range(MOST_TRIALS):
        flags = {name: values[0] for name, values in differences.items()} | flags
        words = [word for name, value in flags.items() for word in list_words(name, value)]
        try:
            configs = [parse(type(cell.config), [*cell.words, *words], "", varied=True) for cell in cells]
        except UsageError:
            return {}
        if not (differences := find_differences(configs, set(cells[0].settings), list_further)):
            return flags
    return {}


def list_words(name: str, value: Any) -> list[str]:
    """Return the words of a flag on the command line."""
    if isinstance(value, bool):
        return [f"--{name}" if value else f"--no-{name}"]
    return [f"--{name}", spell_value(value)]


def spell_flag(name: str, value: Any) -> str:
    """Return a flag with its value, as the user writes it."""
    return list_words(name, value)[0] if isinstance(value, bool) else f"{name_flag(name)} {spell_value(value)}"


def spell_value(value: Any) -> str:
    """Return a value as it is typed."""
    return f"{value:.12g}" if isinstance(value, float) else str(value)
