"""Choose the columns of a table for a paper: the few that tell its runs apart."""

from __future__ import annotations

import dataclasses
import re
from collections.abc import Sequence

from decentralized.utils.config import Config
from decentralized.utils.config.conditions import without_effect
from decentralized.utils.config.defaults import find_defaults
from decentralized.utils.errors import UsageError
from decentralized.utils.stored.folder_reader import RunFolder
from decentralized.visualization.runs import MACHINE, Row, differing, number_data, spell_setting

MOST_SETTINGS = 5  # with the data
DEFAULTS = {flag.name: flag.default for flag in dataclasses.fields(Config)}
OF_MACHINE = {
    flag.name for flag in dataclasses.fields(Config)
    if flag.metadata["group"] in MACHINE and not flag.metadata["changes_results"]
}  # fmt: skip
OF_DATA = ("dataset_name", "dataset_path")  # the column 'data' stands for both
LEADING = ("dataset_name", "model", "protocol", "trainable")  # defaults of other settings follow from these
UNREADABLE = (UsageError, AttributeError, TypeError, ValueError)  # of settings that another version or a hand wrote


def choose_columns(rows: Sequence[Row]) -> list[str]:
    """Return the default columns: the data, settings that differ among runs on the same data, and the result. Names
    are there where a user gave them all, or where nothing else tells two rows apart."""
    numbers = number_data(rows)
    data = ["data"] * (len(set(numbers)) > 1)
    texts = {"data": [str(number) for number in numbers]}
    candidates = []
    for name in differing(rows):
        if name not in OF_MACHINE and name not in OF_DATA:
            texts[name] = [spell_setting(row.config.get(name)) if has_effect(row, name) else "" for row in rows]
            candidates += [name] * _is_varied(rows, numbers, name)

    def count_different(names: Sequence[str]) -> int:
        return len({tuple(texts[name][k] for name in names) for k in range(len(rows))})

    taken = list(data)
    while len(taken) < MOST_SETTINGS and (rest := [name for name in candidates if name not in taken]):
        taken.append(max(rest, key=lambda name: count_different([*taken, name])))
    settings = data + [name for name in candidates if name in taken]
    texts["seed"] = [spell_setting(row.config.get("seed")) for row in rows]
    if count_different(settings) < count_different([*settings, "seed"]) == len(rows):
        settings.append("seed")
    is_grid = all(RunFolder(row.folder).parent.grid_path.is_file() for row in rows)
    has_names = count_different(settings) < len(rows) or not (is_grid or any(map(_has_default_name, rows)))
    if not settings and not has_names:  # a single run
        settings = ["data"]
    return ["run"] * has_names + [*settings, "result"] + ["seeds"] * any(len(row.values) > 1 for row in rows)


def list_left_out(rows: Sequence[Row], columns: Sequence[str]) -> list[str]:
    """Return the settings in which the runs differ and that these columns do not show."""
    return [name for name in differing(rows) if name not in columns and name not in OF_DATA]


def has_effect(row: Row, name: str) -> bool:
    """Return whether a setting applies to a run: a server has no graph, digits have no column of labels."""
    if name not in DEFAULTS:
        return True
    config = object.__new__(Config)  # without its checks: the run's files and code need not be here
    vars(config).update(DEFAULTS | {key: value for key, value in row.config.items() if key in DEFAULTS})
    try:
        return not any(without_effect(config, {name: None}))
    except UNREADABLE:
        return True


def _is_varied(rows: Sequence[Row], numbers: Sequence[int], name: str) -> bool:
    """Return whether a setting was varied among runs on the same data or files, and not just by their defaults."""
    if any(name in row.options for row in rows):
        return True
    groups: dict[object, list[Row]] = {}
    for row, number in zip(rows, numbers, strict=True):
        if name in row.config and has_effect(row, name):
            groups.setdefault(number, []).append(row)
            groups.setdefault(row.source, []).append(row)
    varied = (group for group in groups.values() if len({spell_setting(row.config[name]) for row in group}) > 1)
    return any(not _is_default(row, name) for group in varied for row in group)


def _is_default(row: Row, name: str) -> bool:
    """Return whether a setting has the value that follows from the data, the network and the algorithm of a run."""
    if name not in DEFAULTS or name in LEADING:
        return False
    try:
        needed, suitable = find_defaults({key: row.config[key] for key in (*LEADING, "rules") if key in row.config})
    except UNREADABLE:
        return False
    return bool(row.config[name] == (DEFAULTS | suitable | needed)[name])


def _has_default_name(row: Row) -> bool:
    return not row.config.get("run_name") and re.search(r"_seed-?\d+(_replay)?$", row.folder.name) is not None
