"""Give the cells of a grid the same defaults, so that they differ only in what the user varies.

A default may follow from a varied flag: ``--protocol qg`` needs SGD, and a table's epochs depend on the workers. Such a
setting gets one value that all cells can run. Cells with other data, or another network, optimizer or recipe, keep the
defaults that follow from these. A grid that is continued keeps the settings that its stored runs share.
"""

from __future__ import annotations

import contextlib
import dataclasses
from collections.abc import Mapping, Sequence
from typing import Any

from decentralized.training.core.data_split import resolve_workers
from decentralized.utils.args import Config
from decentralized.utils.config.conditions import without_effect
from decentralized.utils.config.defaults import choose_defaults, find_default, is_default, needs_data_size
from decentralized.utils.config.named_run import list_continued_cells, read_planned_seeds
from decentralized.utils.config.parser import make_config
from decentralized.utils.config.skew_flags import REMEDIES
from decentralized.utils.errors import UsageError
from decentralized.utils.process.command import refuse_without_memory

Flags = Mapping[str, Any]

LEADING = ("dataset_name", "dataset_path", "model", "pretrained", "weights", "trainable", "optimizer", "recipe")
OF_EACH_CELL = ("alpha", "concentration", "gamma")  # they only translate another flag
# Every cell can run a general default, except for these: ridge needs its head and its graph, and owners their number.
SPECIAL_WINS = ("trainable", "mode", "num_workers")


def read_shared_settings(command: type[Config], flags: Mapping[str, Any]) -> dict[str, Any]:
    """Return the settings that all runs under ``--run_name`` have, unless they are given or follow from others."""
    cells = list_continued_cells(command, flags)
    if not cells:
        return {}
    place = {"results_dir": str(cells[0].path.parent), "resume": True}
    first, *others = (make_config(Config, {**place, "run_name": cell.path.name}) for cell in cells)
    names = [name for name in dict.fromkeys([*first.changing_results(), "seeds"]) if name not in flags]
    shared = [name for name in names if all(getattr(other, name) == getattr(first, name) for other in others)]
    settings = {name: getattr(first, name) for name in shared if getattr(first, name) not in (None, ())}
    stages = cells[0].list_first_stages()
    if hasattr(command, "stage") and len(stages) == 1 and not read_planned_seeds(stages[0]):
        settings.pop("seeds", None)  # with prunings, a single seed has a folder too
    following = {*dict(without_effect(first, settings)), *list_fitted_settings(first)}
    return {name: value for name, value in settings.items() if name not in following and not is_default(first, name)}


def list_fitted_settings(config: Config) -> list[str]:
    """Return the settings of a stored run that the data would give again. As flags, they would rename an experiment."""
    names = [name for name in ("epochs", "min_shard") if find_default(Config, vars(config), name) is None]
    unsettled: dict[str, Any] = dict.fromkeys(names)
    if not unsettled:
        return []
    try:
        fitted = resolve_workers(dataclasses.replace(config, **unsettled))
    except UsageError:  # the data may have moved to where this command reads them
        return []
    return [name for name in names if getattr(fitted, name) == getattr(config, name)]


def choose_shared_settings(command: type[Config], cells: Sequence[Flags], stored: Flags) -> list[dict[str, Any]]:
    """Return the further flags of each cell: the settings of the ``stored`` runs, and the defaults that it shares."""
    if cells[0].keys() & {"config", "stage1_dir"}:
        return [dict(stored) for _ in cells]
    shared = share_defaults(command, cells)
    # What this command gives to some cells must not reach the others, just because those were trained first.
    given_to_some = [setting for defaults in shared for setting in defaults.items()]
    kept = {name: value for name, value in stored.items() if (name, value) not in given_to_some}
    if kept:
        shared = share_defaults(command, [{**flags, **kept} for flags in cells])
    return [kept | defaults for defaults in shared]


def share_defaults(command: type[Config], cells: Sequence[Flags]) -> list[dict[str, Any]]:
    """Return the further flags of each cell."""
    groups: dict[tuple[Any, ...], list[int]] = {}
    for k, flags in enumerate(cells):
        groups.setdefault(tuple(flags.get(name) for name in LEADING), []).append(k)

    shared: list[dict[str, Any]] = [{} for _ in cells]
    for group in groups.values():
        # A shared value changes the defaults after it. So settle the first difference, and look again.
        while len(group) > 1:
            defaults = [list_effective_defaults(command, {**cells[k], **shared[k]}) for k in group]
            if not (difference := find_first_difference(defaults)):
                break
            name, value = difference
            for k, own_defaults in zip(group, defaults, strict=True):
                if name in own_defaults:
                    shared[k][name] = value
                    if name == "epochs" and own_defaults.get("keep_best"):  # the user has not given this length
                        shared[k]["keep_best"] = True
    return shared


def list_effective_defaults(command: type[Config], flags: Flags) -> dict[str, Any]:
    """Return the defaults that have an effect on a cell, with those that its data decide. A cell that cannot run has
    none, and reports its fault in its turn."""
    try:
        defaults = choose_defaults(command, flags)
        config = command(**defaults, **flags)
    except UsageError:
        return {}
    if config.num_workers is None or needs_data_size(config):
        from decentralized.training.core.data_split import resolve_workers  # which loads PyTorch

        with contextlib.suppress(UsageError), refuse_without_memory():
            config = resolve_workers(config)
    names = [name for name in ("num_workers", *defaults) if name not in flags and name not in OF_EACH_CELL]
    idle = dict(without_effect(config, dict.fromkeys(names)))
    return {name: getattr(config, name) for name in names if name not in idle or name in REMEDIES}


def find_first_difference(cells: Sequence[Flags]) -> tuple[str, Any] | None:
    """Return the first default that differs between cells, and the value that all of them can run."""
    for name in max(cells, key=len):
        values = {cell[name] for cell in cells if name in cell}
        if len(values) < 2:
            continue
        general = getattr(Config(), name)
        if general in values and name not in SPECIAL_WINS:
            return name, general
        return name, min(values - {general, None})
    return None
