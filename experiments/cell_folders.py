"""Name an experiment after its settings, and give each of its cells a folder."""

from __future__ import annotations

import contextlib
import dataclasses
import hashlib
import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from decentralized.experiments.cells import Cell
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.upgrade import read_run_config
from decentralized.training.runner import follow_first_seed
from decentralized.training.storage.run_folder import find_run_folder, name_run
from decentralized.utils.config.from_record import absolute
from decentralized.utils.digest import digest_json
from decentralized.utils.errors import UsageError

LONGEST_FOLDER = 40  # characters: Windows allows 260 for a whole path
PLACES = (  # flags that leave an experiment in the same folder
    "results_dir", "run_name", "resume", "overwrite", "quiet", "plots", "threads", "device", "download", "memory_gb",
    "checkpoint_every", "cluster", "cluster_options", "list", "seeds",
)  # fmt: skip


def name_grid(cells: Sequence[Cell], axes: Mapping[str, Sequence[str]], further: Any = None) -> str:
    """Return a name of the data, the network and the ``axes``, with a digest of all settings and ``further`` ones."""
    settings = [list_settings(cell.config) for cell in cells]
    config = cells[0].config
    parts = [Path(config.dataset_path or config.dataset_name).name, *([] if "model" in axes else [config.model])]
    parts += ["-".join([name.rpartition("_")[2], *values]) for name, values in sorted(axes.items())]
    digest = digest_json([sorted(map(digest_json, settings)), further])
    return f"{re.sub(r'[^A-Za-z0-9._+-]', '-', '_'.join(parts))[:100]}_{digest[:6]}"


def list_settings(config: Any) -> dict[str, Any]:
    """Return the flags that differ from their defaults, except those that only say where and how a run is made."""
    defaults = type(config)().to_json()
    values = config.to_json() | absolute(config)
    return {name: value for name, value in values.items() if value != defaults[name] and name not in PLACES}


def place_cells(cells: Sequence[Cell], grid_name: str) -> list[Cell]:
    """Give each cell its folder, below ``--run_name`` or this name."""
    placed = []
    for cell in cells:
        config = cell.config
        folder = str(Path(config.results_dir) / (config.run_name or shorten_name(grid_name, config.results_dir)))
        name = shorten_name(cell.name, folder)
        own = dataclasses.replace(config, results_dir=folder, run_name=name, resume=not config.overwrite)
        stored = [] if config.overwrite else list_stored_settings(Path(folder))
        if "separate_tests" not in cell.settings and any(one.get("separate_tests") is False for one in stored):
            own = dataclasses.replace(own, separate_tests=False)
        if reading := sorted({word for one in stored for word in one.get("recorded_reading", ())}):
            own = dataclasses.replace(own, recorded_reading=tuple(reading))
        placed.append(Cell(name, cell.settings, cell.words, own))
    return placed


def split_seeds(setting: Cell, has_seed_folders: bool) -> list[Cell]:
    """Return a cell for each seed of a setting."""
    config = setting.config
    if config.seeds == 1 and not has_seed_folders:
        return [dataclasses.replace(setting, name=name_run(config), config=config)]
    cells = []
    first = RunFolder(find_run_folder(config)).locate_seed(config.seed)
    for seed in range(config.seed, config.seed + config.seeds):
        name = RunFolder(name_run(config)).locate_seed(seed).path.as_posix()
        of_seed = follow_first_seed(dataclasses.replace(config, seed=seed, seeds=1, run_name=name), first)
        cells.append(dataclasses.replace(setting, name=name, config=of_seed))
    return cells


def list_stored_settings(folder: Path) -> list[dict[str, Any]]:
    """Return the settings of the cells in a folder. New cells must read the data as those of an older version did."""
    stages = [stage for cell in folder.glob("*-*/") for stage in RunFolder(cell).list_first_stages()[:1]]
    with contextlib.suppress(UsageError, KeyError):  # damage is reported where the run is opened
        return [read_run_config(stage.config_path)["config"] for stage in stages]
    return []


def shorten_name(name: str, parent: str) -> str:
    """Return a name for a folder that is short enough for Windows, unless the folder exists under its long name."""
    if len(name) <= LONGEST_FOLDER or Path(parent, name).is_dir():
        return name
    return f"{name[: LONGEST_FOLDER - 9]}_{hashlib.sha256(name.encode()).hexdigest()[:8]}"


def locate_table(cells: Sequence[Cell]) -> Path:
    """Return the folder of the record and the table of placed cells."""
    folder = RunFolder(cells[0].config.results_dir)
    is_run = folder.stage1.has_run and not folder.list_experiments()
    return folder.path / "experiment" if is_run else folder.path  # a run has its own report and scores.csv
