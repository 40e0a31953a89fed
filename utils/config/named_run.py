"""Find the stored run that a command names. It has the settings for all flags that are not given."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from decentralized.utils.args import Config
from decentralized.utils.config.from_record import stage1_at
from decentralized.utils.stored.folder_reader import RunFolder


def find_record(config_class: type[Config], given: Mapping[str, Any]) -> str | None:
    """Return the config.json that ``--config``, ``--stage1_dir`` or ``--run_name`` names; None where there is none."""
    if given.get("config"):
        return given["config"]
    if given.get("stage1_dir"):
        stages = [RunFolder(stage1_at(given["stage1_dir"]))]
    else:
        stages = list_continued(config_class, given)
    return next((str(stage.config_path) for stage in stages if stage.has_run), None)


def list_continued(config_class: type[Config], given: Mapping[str, Any]) -> list[RunFolder]:
    """List the first stages under ``--run_name``, one for each seed, if the command continues or scores them."""
    if not given.get("run_name") or not is_continuing(config_class, given):
        return []
    folder = RunFolder(Path(given.get("results_dir") or config_class.results_dir, given["run_name"]))
    if not config_class.application:
        return folder.list_first_stages()
    folder = RunFolder(folder.path / config_class.application)
    return [results for results in (folder, *folder.list_seeds()) if results.has_run]


def is_continuing(config_class: type[Config], given: Mapping[str, Any]) -> bool:
    """Return whether a command keeps a stored stage 1. In stage 2, ``--overwrite`` replaces only the pruning."""
    return bool(given.get("resume")) or given.get("stage", getattr(config_class, "stage", 1)) == 2


def locate_named_run(config_class: type[Config], given: Mapping[str, Any]) -> dict[str, Any]:
    """Return the settings that say where the run under ``--run_name`` lies. Its record may have moved with it, and
    knows only its own seed."""
    place = {"results_dir": config_class.results_dir, "config": None}
    runs = [stage if config_class.application else stage.parent for stage in list_continued(config_class, given)]
    if not runs[0].is_seed:
        return place
    seeds = [int(run.path.name.removeprefix("seed-")) for run in runs]
    return place | {"seed": seeds[0], "seeds": max(2, seeds[-1] - seeds[0] + 1)}
