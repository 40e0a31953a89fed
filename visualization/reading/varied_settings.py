"""Find the settings in which runs differ. Tables and legends show all of them, also those that only follow from
defaults, since any of them may explain a difference in the results."""

from __future__ import annotations

import dataclasses
from collections import Counter
from collections.abc import Sequence

from decentralized.utils.args import Config
from decentralized.utils.config.conditions import without_effect
from decentralized.utils.errors import UsageError
from decentralized.visualization.drawing.measures import setting_text
from decentralized.visualization.reading.run_rows import MACHINE, OWN_FILES, Row, differing, list_settings, number_data

DEFAULTS = {flag.name: flag.default for flag in dataclasses.fields(Config)}
OF_MACHINE = {
    flag.name for flag in dataclasses.fields(Config)
    if flag.metadata["group"] in MACHINE and not flag.metadata["changes_results"]
}  # fmt: skip
OF_DATA = ("dataset_name", "dataset_path")  # the column 'data' stands for both
UNREADABLE = (UsageError, AttributeError, TypeError, ValueError)  # of settings that another version or a hand wrote
OF_PRUNING = ("pruning", "kept")  # 'pruning' stands for the method and its selection
OF_STAGE1 = ("patience", "max_rounds")  # a stage 2 gets these from the length of its stage 1


def choose_settings(rows: Sequence[Row]) -> list[str]:
    """Return the settings that name these runs: "data" where it differs, all others that differ, and the pruning.

    A setting that changes no result is added only where runs would look alike without it.
    """
    data = ["data"] if len(set(number_data(rows))) > 1 else []
    pruning = list(OF_PRUNING) if any(row.config.get("pruning") for row in rows) else []
    names = [name for name in (*list_settings(rows), "seed") if name not in (*OF_DATA, *OF_PRUNING)]
    recorded = differing(rows)
    taken = [*data, *pruning]
    taken += [name for name in names if name not in OF_MACHINE and _differs(rows, name, name in recorded)]
    for name in [name for name in ("seed", *recorded) if name in names and name not in taken]:
        if len(set(list_keys(rows, [*taken, name]))) > len(set(list_keys(rows, taken))):
            taken.append(name)
    return [name for name in (*data, *names, *pruning) if name in taken]


def _differs(rows: Sequence[Row], name: str, is_recorded_differently: bool) -> bool:
    """Return whether a setting differs among the runs that it applies to. A run that is older than a flag has trained
    as with its plain default."""
    if name not in DEFAULTS:  # an option of the user's code, or a flag of the pruning
        return is_recorded_differently
    if name in (*OF_STAGE1, *OWN_FILES):
        rows = [row for row in rows if not row.config.get("pruning")]
    if name == "seed":  # a mean over seeds has none
        rows = [row for row in rows if row.config.get("seeds", 1) == 1]
    texts = [spell_setting(row.config.get(name, DEFAULTS[name])) for row in rows]
    if len(set(texts)) < 2:
        return False
    return len({text for text, row in zip(texts, rows, strict=True) if has_effect(row, name)}) > 1


def find_alike(rows: Sequence[Row], settings: Sequence[str]) -> list[bool]:
    """Return for each run whether another run has the same values of these settings."""
    keys = list_keys(rows, settings)
    counts = Counter(keys)
    return [counts[key] > 1 for key in keys]


def list_keys(rows: Sequence[Row], settings: Sequence[str]) -> list[tuple[str, ...]]:
    """Return for each run its values of these settings, as texts."""
    columns = [_list_values(rows, name) for name in settings]
    return [tuple(column[k] for column in columns) for k in range(len(rows))]


def _list_values(rows: Sequence[Row], name: str) -> list[str]:
    """Return for each run a text that is the same where the setting is."""
    if name == "data":
        return [str(number) for number in number_data(rows)]
    if name == "pruning":
        return [f"{row.config.get('pruning')} {row.config.get('selection')}" for row in rows]
    return [spell_setting(get_effective_setting(row, name)) for row in rows]


def spell_setting(value: object) -> str:
    """Return a setting as a reader expects it: 10, where the record has 10.0."""
    return f"{value:.12g}" if isinstance(value, float) else setting_text(value)


def get_effective_setting(row: Row, name: str) -> object:
    """Return a setting of a run; None where it does not apply to the run."""
    is_own_file = name in OWN_FILES and row.config.get("pruning")
    return row.config.get(name) if has_effect(row, name) and not is_own_file else None


def list_left_out(rows: Sequence[Row], columns: Sequence[str]) -> list[str]:
    """Return the settings of the machine in which the runs differ, and that these columns do not show."""
    return [name for name in differing(rows) if name in OF_MACHINE and name not in columns]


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
