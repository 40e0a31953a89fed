"""Run the cells of any command with several values, record them in experiment.json, and make their table."""

from __future__ import annotations

import os
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Generic, TypeVar

from decentralized.experiments.agreement import tabulate_agreement
from decentralized.experiments.cell_needs import plan_cells
from decentralized.experiments.cell_runner import run_cells
from decentralized.experiments.cell_work import Work
from decentralized.experiments.cells import Cell
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import write_atomically
from decentralized.training.storage.resolve import find_pruning_folder
from decentralized.training.storage.run_folder import find_run_folder
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.errors import UsageError
from decentralized.visualization.experiment_page import locate_beside, publish_experiment, store_experiment
from decentralized.visualization.spreadsheet import encode_frame

W = TypeVar("W", bound=Work)


@dataclass(frozen=True)
class Plan(Generic[W]):
    """Hold an experiment before it runs. ``name``: of its record. ``folder``: of its record and its table."""

    name: str
    folder: Path
    cells: list[Cell]
    work: W


def run_plan(plan: Plan[W], command: str, is_in_process: bool, has_figures: bool) -> tuple[Path, str]:
    """Train what is missing. Return the path of the record, and the table with the paths of its files."""
    cells = plan_cells(plan.cells, plan.work, is_in_process)
    results = run_cells(cells, plan.work.run_cell)
    if not results:
        raise UsageError("no run of the experiment has finished, so there is no table.")
    finished = [cell for cell in cells if cell.name in results]
    record = {
        "name": plan.name,
        "command": command,
        "runs": [run for cell in finished for run in describe_runs(cell, results[cell.name], plan.folder)],
        "failed": [cell.name for cell in cells if cell.name not in results],
    }
    path = store_experiment(plan.folder, record)
    write_agreement(path)
    return path, publish_experiment(path, has_figures)


def write_agreement(record_path: Path) -> None:
    """Write agreement.csv, if the experiment has any two sets of scores to compare."""
    table = tabulate_agreement(record_path.parent, RunFolder.read_experiment(record_path))
    if len(table):
        write_atomically(locate_beside(record_path, "agreement.csv"), lambda file: file.write(encode_frame(table)))


def describe_runs(cell: Cell, entries: Sequence[dict[str, Any]], folder: Path) -> list[dict[str, Any]]:
    """Return the entries of a cell's seeds in the record that lies in this folder."""
    config = cell.config
    home = find_pruning_folder(config) if isinstance(config, PruningConfig) else find_run_folder(config)
    runs = []
    for k, run in enumerate(RunFolder(home).locate_seeds(config.seed, config.seeds)):
        path = Path(os.path.relpath(run.path, folder))
        runs.append({"folder": path.as_posix(), "settings": cell.settings, "seed": config.seed + k, **entries[k]})
    return runs


def find_exit_code(record_path: Path) -> int:
    """Return 2 where a cell has failed, and otherwise 0."""
    return 2 if RunFolder.read_experiment(record_path)["failed"] else 0
