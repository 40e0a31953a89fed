"""Find the few settings that were varied among runs, as opposed to those that only follow from them."""

from __future__ import annotations

import dataclasses
from collections import Counter
from collections.abc import Sequence

from decentralized.storage.origin_names import COMPUTED, GIVEN
from decentralized.utils.args import Config
from decentralized.utils.config.conditions import without_effect
from decentralized.utils.config.defaults import find_default
from decentralized.utils.errors import UsageError
from decentralized.visualization.drawing.measures import setting_text
from decentralized.visualization.reading.run_rows import MACHINE, OWN_FILES, Row, differing, number_data

MOST_SETTINGS = 5  # with the data
DEFAULTS = {flag.name: flag.default for flag in dataclasses.fields(Config)}
OF_MACHINE = {
    flag.name for flag in dataclasses.fields(Config)
    if flag.metadata["group"] in MACHINE and not flag.metadata["changes_results"]
}  # fmt: skip
OF_DATA = ("dataset_name", "dataset_path")  # the column 'data' stands for both
LEADING = ("dataset_name", "model", "protocol")  # defaults of other settings follow from these
CAUSES = (*LEADING, "partition", "alpha", "pretrained", "trainable", "optimizer", "epochs")  # none of them is a file
UNREADABLE = (UsageError, AttributeError, TypeError, ValueError)  # of settings that another version or a hand wrote
OF_PRUNING = ("pruning", "kept")  # 'pruning' stands for the method and its selection
OF_STAGE1 = ("patience", "max_rounds")  # a stage 2 gets these from the length of its stage 1


def choose_settings(rows: Sequence[Row]) -> list[str]:
    """Return the settings that name these runs: "data" where it differs, those that were varied, and the pruning.

    Where runs would look alike, any other setting that tells them apart is added, such as the seed.
    """
    numbers = number_data(rows)
    data = ["data"] if len(set(numbers)) > 1 else []
    pruning = list(OF_PRUNING) if any(row.config.get("pruning") for row in rows) else []
    candidates = [name for name in differing(rows) if name not in (*OF_DATA, *OF_PRUNING)]
    varied = [name for name in candidates if name not in OF_MACHINE and _is_varied(rows, numbers, name)]
    texts = {name: _list_values(rows, name) for name in (*data, *pruning, *candidates, "seed")}
    taken = data + pruning

    def count_different(*more: str) -> int:
        return len(set(zip(*(texts[name] for name in (*taken, *more)), strict=True))) or 1

    for _ in range(min(len(varied), MOST_SETTINGS - len(data))):
        taken.append(max((name for name in varied if name not in taken), key=count_different))
    for name in (*varied, "seed", *candidates):
        if count_different(name) > count_different():
            taken.append(name)
    return [name for name in (*data, *candidates, "seed", *pruning) if name in taken]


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
        if name in OF_STAGE1 and row.config.get("pruning"):
            continue
        if name in row.config and has_effect(row, name):
            groups.setdefault(number, []).append(row)
            groups.setdefault(row.source, []).append(row)
    varied = (group for group in groups.values() if len({spell_setting(row.config[name]) for row in group}) > 1)
    return any(not _is_default(row, name) for group in varied for row in group)


def _is_default(row: Row, name: str) -> bool:
    """Return whether a setting has the value that follows from the data, the network and the algorithm of a run."""
    if name not in DEFAULTS or name in LEADING:
        return False
    if row.origins is not None:
        return row.origins.get(name) not in (GIVEN, COMPUTED)
    try:
        causes = {cause: row.config.get(cause, DEFAULTS[cause]) for cause in CAUSES}
        return bool(row.config[name] == find_default(Config, causes, name))
    except UNREADABLE:
        return False
