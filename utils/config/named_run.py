"""Find the stored run that a command names. It has the settings for all flags that are not given."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from decentralized.storage.checked_json import read_json
from decentralized.storage.folder_reader import RunFolder
from decentralized.utils.args import Config
from decentralized.utils.config.from_record import stage1_at
from decentralized.utils.errors import UsageError
from decentralized.utils.process.shell_words import join_words, quote_word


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
    folder = locate_name(config_class, given)
    if not config_class.application:
        return folder.list_first_stages()
    folder = RunFolder(folder.path / config_class.application)
    return [results for results in (folder, *folder.list_seeds()) if results.has_run]


def locate_name(config_class: type[Config], given: Mapping[str, Any]) -> RunFolder:
    """Return the folder that ``--run_name`` names."""
    return RunFolder(Path(given.get("results_dir") or config_class.results_dir, given["run_name"]))


def is_continuing(config_class: type[Config], given: Mapping[str, Any]) -> bool:
    """Return whether a command keeps a stored stage 1. In stage 2, ``--overwrite`` replaces only the pruning."""
    return bool(given.get("resume")) or given.get("stage", getattr(config_class, "stage", 1)) == 2


def locate_named_run(config_class: type[Config], given: Mapping[str, Any]) -> dict[str, Any]:
    """Return the settings that say where the run under ``--run_name`` lies. Its record may have moved with it, and
    knows only its own seed."""
    place = {"results_dir": config_class.results_dir, "config": None}
    stages = list_continued(config_class, given)
    runs = [stage if config_class.application else stage.parent for stage in stages]
    if not runs[0].is_seed or runs[0].path == locate_name(config_class, given).path:
        return place
    seeds = [int(run.path.name.removeprefix("seed-")) for run in runs]
    seeds = sorted({*seeds, *(seed for stage in stages for seed in read_planned_seeds(stage))})
    end = max(seeds[-1] + 1, seeds[0] + 2)
    first = given.get("seed", seeds[0])
    if first == end - 1 and "seeds" not in given:
        run_name = quote_word(f"{given['run_name']}/seed-{first}")
        raise UsageError(f"{given['run_name']} has several seeds: to continue only one, use --run_name {run_name}.")
    return place | {"seed": first, "seeds": max(2, end - first)}


def read_planned_seeds(stage: RunFolder) -> list[int]:
    """Return the last and the first of the seeds that the command of a stage asked for, as far as it records them."""
    seeds = []
    with contextlib.suppress(UsageError, KeyError, TypeError, ValueError):
        record = read_json(stage.config_path)
        seeds.append(int(record["end_of_seeds"]) - 1)
        seeds.append(int(record["first_seed"]))
    return seeds


def find_last_pruning(config_class: type[Config], given: Mapping[str, Any]) -> str | None:
    """Return the config.json of the stage that was begun last, if ``--resume`` names no pruning of its own."""
    if not given.get("resume") or not given.keys() <= Config.__dataclass_fields__.keys():
        return None
    stages = [stage for first in list_continued(config_class, given) for stage in first.parent.list_stages()]
    records = [stage.config_path for stage in stages if stage.has_run]
    if not records:
        return None
    last = max(records, key=lambda path: path.stat().st_mtime)
    if hasattr(config_class, "stage"):
        refuse_sweep(last)
    return str(last)


def refuse_sweep(path: Path) -> None:
    """Raise :class:`UsageError` for the record of a stored sweep, which would otherwise go on as a default pruning."""
    with contextlib.suppress(KeyError, TypeError):  # no sweep
        settings = read_json(path)["config"]
        if settings["sweep"]:
            flags = ["--pruning_algorithm", *settings["methods"], "--train_ratio", *map(str, settings["sweep"])]
            raise UsageError(f"this run was begun with --sweep, which is gone: add {join_words(flags)}.")


def list_continued_cells(config_class: type[Config], given: Mapping[str, Any]) -> list[RunFolder]:
    """List the runs of the grid under ``--run_name``, unless the command replaces them."""
    if not given.get("run_name") or (given.get("overwrite") and not is_continuing(config_class, given)):
        return []
    runs = map(RunFolder, sorted(locate_name(config_class, given).path.glob("*-*/")))
    cells = [run for run in runs if run.path.name.partition("-")[0] in Config.__dataclass_fields__ and not run.is_seed]
    return [cell for cell in cells if cell.list_first_stages()]


def check_single_run(config_class: type[Config], given: Mapping[str, Any]) -> None:
    """Raise :class:`UsageError` where a command without several values would continue a grid."""
    if is_continuing(config_class, given) and (cells := list_continued_cells(config_class, given)):
        run_name = quote_word(f"{given['run_name']}/{cells[0].path.name}")
        raise UsageError(
            f"{given['run_name']} is a grid: give its flags with several values, or name one of its runs, as in "
            f"--run_name {run_name}."
        )
