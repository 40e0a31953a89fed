"""Make a cell of each combination of several values: its flags, and its configuration."""

from __future__ import annotations

import contextlib
import dataclasses
import itertools
import json
import math
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from decentralized.experiments.several_values import GridConfig, remove_flags, spell_settings, split_flags
from decentralized.experiments.shared_defaults import choose_shared_settings, read_shared_settings
from decentralized.utils.args import Config
from decentralized.utils.config.conditions import (
    check_options,
    list_later_takers,
    list_training_takers,
    name_option,
    select_taken,
    without_effect,
)
from decentralized.utils.config.idle_flags import check_given, describe_idle_flags, is_of_training
from decentralized.utils.config.parser import parse, read_flags
from decentralized.utils.errors import UsageError
from decentralized.utils.user_code import parse_options

MOST_RUNS = 10_000


@dataclass(frozen=True)
class Cell:
    """A run of a grid: its folder's name, the values that make it, and its command line."""

    name: str
    settings: dict[str, str]
    words: list[str]
    config: Any  # a GridConfig, or the configuration of another command


def list_cells(argv: Sequence[str], kind: type[Config]) -> tuple[dict[str, list[str]], list[Cell]]:
    """Return the flags with several values, and a cell for each combination. The cells have no folder yet."""
    fixed, axes, options = split_flags(argv, kind)
    varied_flags = list(axes)
    axes |= {name_option(name, GridConfig): values for name, values in options.items() if len(values) > 1}
    count = math.prod(map(len, axes.values()))
    if count > MOST_RUNS:
        raise UsageError(f"this grid has {count:,} runs, but at most {MOST_RUNS:,} are allowed: give fewer values")

    # 1. Each combination gets its flags, and the defaults that it shares with the others.
    combinations = [dict(zip(axes, values, strict=True)) for values in itertools.product(*axes.values())]
    lines, given = [], []
    for settings in combinations:
        lines.append([*fixed, *(word for name in varied_flags for word in (f"--{name}", settings[name]))])
        with name_cell({name: settings[name] for name in varied_flags}):
            given.append(read_flags(kind, lines[-1], ""))
    stored = read_shared_settings(kind, given[0] | ({"option": ()} if options else {})) if axes or options else {}
    shared = choose_shared_settings(kind, given, stored)

    # 2. Each becomes a cell, unless an earlier one trains the same, as with 0.1 and 0.10.
    cells: dict[str, Cell] = {}
    trainings = set()
    for settings, words, defaults in zip(combinations, lines, shared, strict=True):
        with name_cell({name: settings[name] for name in varied_flags}):
            words = add_options(kind, [*words, *spell_settings(defaults)], settings, options)
            config = parse(kind, words, "", varied=True)
        shown = {*varied_flags, *(name_option(key, GridConfig) for key in parse_options(config.option))}
        settings = {key: value for key, value in settings.items() if key in shown}
        parts = [f"{key}-{re.sub(r'[^A-Za-z0-9.+-]', '-', value)}" for key, value in settings.items()]
        name = "_".join(parts)[:150]
        while name in cells:
            name += "+"
        if (training := json.dumps(config.changing_results(), sort_keys=True)) not in trainings:
            trainings.add(training)
            cells[name] = Cell(name, settings, words, config)

    # 3. A flag or an option must count in some cell.
    taken = {word for cell in cells.values() for word in cell.words}
    unused = [key for key in sorted(options) if not any(word.startswith(f"{key}=") for word in taken)]
    check_options(config, [f"{key}=" for key in unused])
    return axes, drop_idle_flags(list(cells.values()))


@contextlib.contextmanager
def name_cell(settings: Mapping[str, str]) -> Iterator[None]:
    """Begin an error with the values of the cell that has it."""
    try:
        yield
    except UsageError as error:
        if not settings:
            raise
        raise UsageError(f"{' '.join(spell_settings(settings))}: {error}") from error


def add_options(
    kind: type[Config], words: list[str], settings: Mapping[str, str], options: Mapping[str, Sequence[str]]
) -> list[str]:
    """Return the words of a cell with those options that its algorithm, network or scoring method takes."""
    if not options:
        return words
    config = parse(kind, words, "", varied=True)
    chosen = [f"{key}={settings.get(name_option(key, GridConfig), values[0])}" for key, values in options.items()]
    taken = select_taken(chosen, list_training_takers(config) | list_later_takers(config))
    return [*words, "--option", *taken] if taken else words


def drop_idle_flags(cells: Sequence[Cell]) -> list[Cell]:
    """Return the cells without the flags that their training ignores. Report a flag that every cell ignores."""
    kind = type(cells[0].config)
    # Flags of scoring methods count for some of a cell's prunings, which are not known here.
    given = []
    for cell in cells:
        flags = read_flags(kind, cell.words, "")
        given.append({name: value for name, value in flags.items() if value is not None and hasattr(Config, name)})
    ignored = [dict(without_effect(cell.config, flags)) for cell, flags in zip(cells, given, strict=True)]
    everywhere = set.intersection(*map(set, ignored))

    kept = []
    for cell, flags in zip(cells, given, strict=True):
        check_given(cell.config, {name: flags[name] for name in flags if name in everywhere})
        idle = [name for name, _ in describe_idle_flags(cell.config, flags) if is_of_training(cell.config, name)]
        if idle:
            words = remove_flags(cell.words, idle)
            cell = dataclasses.replace(cell, words=words, config=parse(kind, words, "", varied=True))
        kept.append(cell)
    return kept
