"""Run main.py with several values: an experiment without prunings, with a plot and a page of its runs."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from decentralized.experiments.cell_folders import locate_table, name_grid, place_cells
from decentralized.experiments.cell_work import Trainings
from decentralized.experiments.cells import Cell, list_cells
from decentralized.experiments.experiment_plan import Plan, find_exit_code, run_plan
from decentralized.experiments.several_values import GridConfig, remove_flags
from decentralized.utils.config.fields import marked
from decentralized.utils.config.parser import make_parser
from decentralized.utils.errors import UsageError
from decentralized.utils.process.shell_words import join_words
from decentralized.visualization.grid_summary import publish_grid


def run_grid(argv: Sequence[str], program: str, folder_name: str | None = None, is_in_process: bool = False) -> int:
    """Train the runs that have not ended, and compare all. Return the exit code: 2 where a run failed."""
    plan = plan_grid(argv, folder_name)
    config = plan.cells[0].config
    if config.list:
        print("\n".join(map(command_of, plan.cells)))
        return 0
    record_path, table = run_plan(plan, f"{program} {join_words(argv)}", is_in_process, has_figures=False)
    print(table)
    if config.plots:
        print(publish_grid(record_path, Path(config.results_dir)))
    return find_exit_code(record_path)


def plan_grid(argv: Sequence[str], folder_name: str | None = None) -> Plan[Trainings]:
    """Check the flags of a grid, and find the folder of each run: under ``--run_name``, this name, or its settings."""
    axes, cells = list_cells(make_parser(GridConfig, "").spell_flags(argv), GridConfig)
    if not axes:
        raise UsageError("a grid needs a flag with several values that differ, such as --lr 0.02 0.05 0.1.")
    name = name_grid(cells, axes, cells[0].config.seeds)
    cells = place_cells(cells, folder_name or name)
    return Plan(name, locate_table(cells), cells, Trainings())


def command_of(cell: Cell) -> str:
    """The command that trains a cell alone."""
    words = remove_flags(cell.words, (*marked(GridConfig, "here"), "results_dir"))
    own = ["--results_dir", cell.config.results_dir, "--run_name", cell.name]
    own += ["--resume"] if cell.config.resume else ["--overwrite"]
    return f"python main.py {join_words([*words, *own])}"
