"""Run main.py with several values: an experiment without prunings, with a plot and a page of its runs."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from decentralized.experiments.cell_folders import locate_table, name_grid, place_cells
from decentralized.experiments.cell_work import Trainings
from decentralized.experiments.cells import list_cells
from decentralized.experiments.experiment_plan import Plan, find_exit_code, run_plan
from decentralized.experiments.job_array import serve_jobs
from decentralized.experiments.several_values import GridConfig, has_job_flag
from decentralized.utils.config.parser import make_parser
from decentralized.utils.errors import UsageError
from decentralized.utils.process.shell_words import join_words
from decentralized.visualization.grid_summary import publish_grid


def run_grid(argv: Sequence[str], program: str, folder_name: str | None = None, is_in_process: bool = False) -> int:
    """Train the runs that have not ended, and compare all. Return the exit code: 2 where a run failed."""
    argv = make_parser(GridConfig, "").spell_flags(argv)
    if has_job_flag(argv):
        return serve_jobs(argv, program, GridConfig, lambda words: plan_grid(words, folder_name))
    plan = plan_grid(argv, folder_name)
    config = plan.cells[0].config
    record_path, table = run_plan(plan, f"{program} {join_words(argv)}", is_in_process, has_figures=False)
    print(table)
    if config.plots:
        print(publish_grid(record_path, Path(config.results_dir)))
    return find_exit_code(record_path)


def plan_grid(argv: Sequence[str], folder_name: str | None = None) -> Plan[Trainings]:
    """Check the flags of a grid, and find the folder of each run: under ``--run_name``, this name, or its settings."""
    axes, cells = list_cells(argv, GridConfig)
    if not axes:
        raise UsageError("a grid needs a flag with several values that differ, such as --lr 0.02 0.05 0.1.")
    name = name_grid(cells, axes, cells[0].config.seeds)
    cells = place_cells(cells, folder_name or name)
    return Plan(name, locate_table(cells), cells, Trainings())
