"""Run ``main_pruned.py`` with several values: every pruning in every setting, with one table and one figure.

A cell of the grid is one setting with one seed. Its prunings share stage 1, the scores and the random controls.
"""

from __future__ import annotations

import contextlib
import dataclasses
import itertools
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from decentralized.experiments.cell_folders import locate_table, name_grid, place_cells, split_seeds
from decentralized.experiments.cell_prunings import Prunings
from decentralized.experiments.cells import Cell, list_cells
from decentralized.experiments.experiment_plan import Plan, find_exit_code, run_plan
from decentralized.experiments.job_array import serve_jobs
from decentralized.experiments.reused_runs import reuse_runs
from decentralized.experiments.several_values import GridConfig, has_job_flag, take_flags
from decentralized.pruning.outputs.score_table import join_score_tables
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.pruning_sentences import UNSCORED
from decentralized.storage.run_files import read_json
from decentralized.training.storage.resolve import find_pruning_folder, resolve_command
from decentralized.training.storage.run_folder import lock_run_folder
from decentralized.utils.config.conditions import check_options, name_option, without_effect
from decentralized.utils.config.idle_flags import check_given
from decentralized.utils.config.parser import parse, read_flags
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.config.recipes import PUBLISHED
from decentralized.utils.errors import UsageError, name_flag
from decentralized.utils.process.command import refuse_without_memory
from decentralized.utils.process.progress import say_once
from decentralized.utils.process.shell_words import join_words
from decentralized.utils.registry import INFLUENCE, is_of_user
from decentralized.utils.user_code import parse_options

WITHIN_CELL = ("train_ratio", "pruning_algorithm", "selection")  # flags whose values share a stage 1
OTHER_JOBS = (
    "choose_ratio", "audit", "smoothness", "edges", "explain", "wrong_labels", "drop_workers", "compare_alone",
)  # fmt: skip


def run_experiment(argv: Sequence[str]) -> int:
    """Run what is missing of an experiment, and print its table. Return the exit code: 2 where a cell failed."""
    if has_job_flag(argv):
        return serve_jobs(argv, "python main_pruned.py", PruningConfig, plan_experiment)
    plan = plan_experiment(argv)
    record_path, lines = run_prunings(plan, f"python main_pruned.py {join_words(argv)}")
    print("\n".join(lines))
    return find_exit_code(record_path)


def plan_experiment(argv: Sequence[str]) -> Plan[Prunings]:
    """Check the flags of an experiment, and find the folder of each of its runs."""
    words, shared = take_flags(argv, WITHIN_CELL)
    first_values = [word for name, values in shared.items() for word in (f"--{name}", choose_example(values))]
    methods = [method for method in shared.get("pruning_algorithm", ()) if method != "noprune"]
    needs_methods = "--methods" not in words and any(is_of_user(INFLUENCE, method) for method in methods)
    if needs_methods:  # so that the options and the names of all of them are known in every pruning
        first_values += ["--methods", *methods]
    axes, settings = list_cells([*words, *first_values], PruningConfig)
    check_experiment(settings[0].config, axes)
    prunings = read_prunings(settings[0].words, shared)
    warn_of_idle_flags(settings[0], prunings, ["methods"] if needs_methods else [])
    as_given = [drop_methods(cell) if needs_methods else cell for cell in settings]
    name = name_grid(as_given, axes | shared, prunings.changes)
    first = settings[0].config
    if axes:
        settings = place_cells(share_formula(settings, prunings), name)
        folder = locate_table(settings)
        has_seed_folders = True
    else:  # an ordinary run, which other commands may have trained and pruned
        [cell] = settings
        config = resolve_command(dataclasses.replace(cell.config, resume=not cell.config.overwrite), cell.words)
        settings = [dataclasses.replace(cell, config=config)]
        folder = find_pruning_folder(config)
        has_seed_folders = bool(RunFolder(folder).list_experiments()) and not RunFolder(folder).stage1.has_run
        folder /= "experiment"
    cells = [cell for setting in settings for cell in split_seeds(setting, has_seed_folders)]
    if not (first.overwrite or first.stage1_dir):
        cells = reuse_runs(cells, Path(first.results_dir, first.run_name or ""))
    return Plan(f"{name}_seeds{first.seeds}", folder, cells, prunings)


def run_prunings(plan: Plan[Prunings], command: str, is_in_process: bool = False) -> tuple[Path, list[str]]:
    """Run the plan, and join its scores. Return the path of the record, and the lines of the table and its files."""
    has_plots = plan.cells[0].config.plots
    with lock_run_folder(plan.folder):
        record_path, table = run_plan(plan, command, is_in_process, has_plots)
        if has_plots and len(plan.cells) == 1:
            update_run_report(RunFolder(plan.folder.parent))
        return record_path, [table, f"scores: {join_all_scores(plan.folder)}"]


def update_run_report(run: RunFolder) -> None:
    """Add the prunings to the report of the one run that an experiment has pruned, if it has a report."""
    from decentralized.visualization.plots.figures import plot_folder  # these load matplotlib
    from decentralized.visualization.report import write_report

    if run.report_path.is_file() and run.stage1.is_finished:
        plot_folder(run, written=[run.last_comparison_path])
        write_report(run)


def share_formula(cells: Sequence[Cell], prunings: Prunings) -> list[Cell]:
    """Give DICE and Delete their published formulas in all cells, if the training of some is too short for others."""
    with contextlib.suppress(UsageError), refuse_without_memory():  # a cell reports its faults in its turn
        if len({prunings.has_centred_scores(cell.config) for cell in cells if not cell.config.score_formula}) > 1:
            say_once("some trainings are short, so all methods use their published formulas in all of them")
            configs = [dataclasses.replace(cell.config, score_formula="published") for cell in cells]
            return [dataclasses.replace(cell, config=config) for cell, config in zip(cells, configs, strict=True)]
    return list(cells)


def drop_methods(cell: Cell) -> Cell:
    """Return a cell with the default ``--methods``."""
    return dataclasses.replace(cell, config=dataclasses.replace(cell.config, methods=PruningConfig.methods))


def warn_of_idle_flags(setting: Cell, prunings: Prunings, added: Sequence[str]) -> None:
    """Warn of each flag for scores and pruning that none of the prunings reads, except the ``added`` ones."""
    configs = [dataclasses.replace(setting.config, stage=2, **change) for change in prunings.changes]
    flags = read_flags(PruningConfig, setting.words, "")
    idle = {name: value for name, value in flags.items() if not hasattr(GridConfig, name) and name not in added}
    if setting.config.stage == 1:
        configs += [dataclasses.replace(configs[0], pruning_algorithm=method) for method in idle.pop("methods", ())]
    for config in configs:
        idle = {name: idle[name] for name, _ in without_effect(config, idle)}
    check_given(configs[0], idle)


def choose_example(values: Sequence[str]) -> str:
    """Return the value with which the other flags are checked: the user's own method, or else one that prunes."""
    return min(values, key=lambda value: (not is_of_user(INFLUENCE, value), value in (*UNSCORED, "1")))


def check_experiment(config: PruningConfig, axes: Mapping[str, Any]) -> None:
    """Raise :class:`UsageError` for flags that an experiment cannot follow."""
    for name in OTHER_JOBS:
        if getattr(config, name):
            raise UsageError(
                f"{name_flag(name)} cannot be combined with several values of other flags: run it for one setting at a "
                "time."
            )
    check_options(config, (), config.stage2_option)
    for name in parse_options(config.stage2_option):
        if name_option(name, GridConfig) in axes:
            raise UsageError(f"the option {name} does not change stage 1, so it accepts only one value.")
    if axes and config.stage1_dir:
        flag = name_flag(next(iter(axes)))
        raise UsageError(f"--stage1_dir names one run, but {flag} has several values: remove one of them.")


def read_prunings(words: Sequence[str], shared: Mapping[str, Sequence[str]]) -> Prunings:
    """Return every combination of the ``shared`` flags' values. Raises :class:`UsageError` for a bad one."""
    changes = []
    for values in itertools.product(*shared.values()):
        own_words = [f"--{name}={value}" for name, value in zip(shared, values, strict=True)]
        config = parse(PruningConfig, [*words, *own_words], "", varied=True)
        change = {name: getattr(config, name) for name in WITHIN_CELL}
        if config.recipe == PUBLISHED and "selection" not in shared:  # other cells may have another recipe
            change["selection"] = None
        if change not in changes:
            changes.append(change)
    return Prunings(changes, read_flags(PruningConfig, words, "").get("methods", ()))


def join_all_scores(folder: Path) -> Path:
    """Write one table of scores for all experiments in a folder, and return its path."""
    runs = [run for path in RunFolder(folder).list_experiments() for run in RunFolder.read_experiment(path)["runs"]]
    varied = dict.fromkeys(name for run in runs for name in run["settings"])
    tables = {}  # by the training, which several experiments may list, also in different folders
    for run in runs:
        run_folder = folder / run["folder"]
        stage1 = RunFolder(run_folder / run["stages"][0]["folder"])
        if stage1.has_run and RunFolder(run_folder).score_table_path.is_file():
            record = read_json(stage1.config_path)
            settings = {name: record["config"].get(name, "") for name in varied} | run["settings"]
            tables[str(record.get("identity", run_folder))] = run_folder, settings | {"seed": run["seed"]}
    return join_score_tables(folder, list(tables.values()))
