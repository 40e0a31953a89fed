"""Run ``main_pruned.py`` with several values: every pruning in every setting, with one table and one figure.

A cell of the grid is one setting with one seed. Its prunings share stage 1, the scores and the random controls.
"""

from __future__ import annotations

import dataclasses
import itertools
import os
import shlex
import warnings
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from decentralized.attribution.if_variants import ConvergenceWarning
from decentralized.training import grid
from decentralized.training.core.prepared_job import Job
from decentralized.training.grid_plan import name_grid, plan_cells
from decentralized.training.measuring.guessing import is_guessing
from decentralized.training.scoring.own_methods import label_method
from decentralized.training.scoring.reliability import introduce_pruning, warn_of_guessing, warn_of_unreliable_scores
from decentralized.training.scoring.scoring_needs import plan_for_methods
from decentralized.training.scoring.stage1 import Stage1, open_stage1, run_stage1
from decentralized.training.stage2.prune import check_ratios, run_stage2
from decentralized.training.stage2.score_table import join_score_tables, write_score_table
from decentralized.training.stage2.stage2_run import train_for_equal_steps
from decentralized.training.stage2.stage_comparison import compare_stages, describe_training_change
from decentralized.training.storage.resolve import find_pruning_folder, resolve_command, use_model_a
from decentralized.training.storage.run_folder import lock_run_folder, name_run
from decentralized.utils.config.conditions import name_option
from decentralized.utils.config.parser import parse, read_flags
from decentralized.utils.config.pruning_flags import PruningCommand, PruningConfig
from decentralized.utils.errors import UsageError, name_flag
from decentralized.utils.process.progress import within
from decentralized.utils.stored.folder_reader import RunFolder
from decentralized.utils.stored.run_result import Metric, Result
from decentralized.utils.stored.sentences import EQUAL_STEPS, UNSCORED, describe_stage2_training, name_pruning
from decentralized.utils.user_code import allow, is_own, parse_options
from decentralized.visualization.experiment_page import publish_experiment
from decentralized.visualization.experiment_table import ALL

WITHIN_CELL = ("train_ratio", "pruning_algorithm", "selection")  # flags whose values share a stage 1
OTHER_JOBS = ("sweep", "choose_ratio", "audit", "smoothness", "edges", "explain", "wrong_labels", "compare_alone")
SCORING = 1.5  # the time of a method's scores and selection, roughly, in trainings


def run_experiment(argv: Sequence[str]) -> int:
    """Run what is missing of an experiment, and print its table. Return the exit code: 2 where a cell failed."""
    words, shared = grid.take_flags(argv, WITHIN_CELL)
    first_values = [word for name, values in shared.items() for word in (f"--{name}", choose_example(values))]
    axes, settings = grid.list_cells([*words, *first_values], PruningCommand)
    check_experiment(settings[0].config, axes)
    prunings = read_prunings(settings[0].words, shared)
    name = name_grid(settings, axes | shared, prunings.changes)
    if axes:
        settings = grid.place_cells(settings, name)
        folder = Path(settings[0].config.results_dir)
    else:  # an ordinary run, which other commands may have trained and pruned
        [cell] = settings
        config = resolve_command(dataclasses.replace(cell.config, resume=not cell.config.overwrite), cell.words)
        settings = [dataclasses.replace(cell, config=config)]
        folder = find_pruning_folder(config) / "experiment"
    cells = [cell for setting in settings for cell in split_seeds(setting, has_seed_folders=bool(axes))]

    trainings = prunings.count_trainings(cells[0].config)
    cost = trainings + SCORING * len(prunings.list_methods(cells[0].config))
    with lock_run_folder(folder):
        cells = plan_cells(cells, trainings, cost, prunings.count_finished, prunings.introduce)
        results = grid.run_cells(cells, prunings.run_cell)
        finished = [cell for cell in cells if cell.name in results]
        if finished:
            record = {
                "name": f"{name}_seeds{settings[0].config.seeds}",
                "command": f"python main_pruned.py {shlex.join(argv)}",
                "runs": [describe_run(cell, results[cell.name], folder) for cell in finished],
                "failed": [cell.name for cell in cells if cell.name not in results],
            }
            print(publish_experiment(folder, record, cells[0].config.plots))
            print(f"scores: {join_all_scores(folder)}")
    return 0 if len(finished) == len(cells) else 2


def choose_example(values: Sequence[str]) -> str:
    """Return the value with which the other flags are checked: the user's own method, or else one that prunes."""
    return min(values, key=lambda value: (not is_own(value), value in (*UNSCORED, "1")))


def check_experiment(config: PruningConfig, axes: Mapping[str, Any]) -> None:
    """Raise :class:`UsageError` for flags that an experiment cannot follow."""
    for name in OTHER_JOBS:
        if getattr(config, name):
            remedy = "give the shares to --train_ratio" if name == "sweep" else "run it for one setting at a time"
            raise UsageError(f"{name_flag(name)} cannot be combined with several values of other flags: {remedy}.")
    for name in parse_options(config.stage2_option):
        if name_option(name, grid.GridConfig) in axes:
            raise UsageError(f"the option {name} does not change stage 1, so it accepts only one value.")
    if axes and config.stage1_dir:
        flag = name_flag(next(iter(axes)))
        raise UsageError(f"--stage1_dir names one run, but {flag} has several values: remove one of them.")


def read_prunings(words: Sequence[str], shared: Mapping[str, Sequence[str]]) -> Prunings:
    """Return every combination of the ``shared`` flags' values. Raises :class:`UsageError` for a bad one."""
    changes = []
    for values in itertools.product(*shared.values()):
        own_words = [f"--{name}={value}" for name, value in zip(shared, values, strict=True)]
        config = parse(PruningCommand, [*words, *own_words], "", varied=True)
        change = {name: getattr(config, name) for name in WITHIN_CELL}
        if change not in changes:
            changes.append(change)
    return Prunings(changes, read_flags(PruningCommand, words, "").get("methods", ()))


def split_seeds(setting: grid.Cell, has_seed_folders: bool) -> list[grid.Cell]:
    """Return a cell for each seed of a setting."""
    config = dataclasses.replace(setting.config, model=setting.config.model_A or setting.config.model)
    if config.seeds == 1 and not has_seed_folders:
        return [dataclasses.replace(setting, name=name_run(config), config=config)]
    cells = []
    for seed in range(config.seed, config.seed + config.seeds):
        name = RunFolder(name_run(config)).locate_seed(seed).path.as_posix()
        of_seed = dataclasses.replace(config, seed=seed, seeds=1, run_name=name)
        cells.append(dataclasses.replace(setting, name=name, config=of_seed))
    return cells


def describe_run(cell: grid.Cell, result: dict[str, Any], folder: Path) -> dict[str, Any]:
    """Return the entry of a cell in the record of the experiment in this folder."""
    path = Path(os.path.relpath(find_pruning_folder(cell.config), folder))
    return {"folder": path.as_posix(), "settings": cell.settings, "seed": cell.config.seed, **result}


def describe_stage(name: str, summary: dict[str, Any], run_dir: Path, share: float | None = None) -> dict[str, Any]:
    """Return the entry of a training. It holds the result, so that the table outlasts the folder."""
    return {"name": name, "share": share, "folder": run_dir.name, "value": Result.of(summary).value}


def join_all_scores(folder: Path) -> Path:
    """Write one table of scores for all experiments in a folder, and return its path."""
    tables = {}
    for path in RunFolder(folder).list_experiments():
        for run in RunFolder.read_experiment(path)["runs"]:
            if RunFolder(folder / run["folder"]).locate_score_table().is_file():
                tables[folder / run["folder"]] = {**run["settings"], "seed": run["seed"]}
    return join_score_tables(folder, list(tables.items()))


@dataclass(frozen=True)
class Prunings:
    """Hold the flags of each pruning of a cell, and the ``--methods`` that were named."""

    changes: list[dict[str, Any]]
    methods: Sequence[str]

    def configure(self, config: PruningConfig) -> list[PruningConfig]:
        """Return the configuration of each stage 2. The random control of a share comes first, and only once."""
        configs: list[PruningConfig] = []
        for change in self.changes if config.stage == 2 else ():
            pruning = dataclasses.replace(config, **change)
            if pruning.prunes_by == "noprune":
                pruning = dataclasses.replace(pruning, train_ratio=1.0)
            if config.control and pruning.train_ratio < 1:
                configs.append(dataclasses.replace(pruning, pruning_algorithm="random", selection=None))
            configs.append(dataclasses.replace(pruning, selection=None) if pruning.prunes_by in UNSCORED else pruning)
        return sorted(dict.fromkeys(configs), key=lambda pruning: pruning.prunes_by != "random")

    def list_methods(self, config: PruningConfig) -> list[str]:
        """Return the methods whose scores a cell computes."""
        if config.stage == 1:
            methods = [*(change["pruning_algorithm"] for change in self.changes), *self.methods]
        else:
            methods = [pruning.prunes_by for pruning in self.configure(config)]
        return [method for method in dict.fromkeys(methods) if method not in (None, *UNSCORED)]

    def count_trainings(self, config: PruningConfig) -> int:
        """Return how many runs a cell stores."""
        has_equal_steps = config.stage == 2 and config.control and config.stage2_epochs not in (None, config.epochs)
        return 1 + has_equal_steps + len(self.configure(config))

    def count_finished(self, config: PruningConfig) -> int:
        """Return how many of them are finished."""
        wanted = [(None, None)] + [
            (label_method(pruning, str(pruning.prunes_by)), pruning.train_ratio) for pruning in self.configure(config)
        ]
        stages = RunFolder(find_pruning_folder(config)).list_stages()
        records = [stage.read_setup()["pruning"] or {} for stage in stages if stage.is_finished]
        finished = Counter((record.get("algorithm"), record.get("ratio")) for record in records)
        return (finished & Counter(wanted)).total()

    def introduce(self, job: Job) -> None:
        """Name the selections, and warn of what the flags determine."""
        assert isinstance(job.config, PruningConfig)
        for pruning in self.configure(job.config):
            introduce_pruning(pruning, job)

    def run_cell(self, config: PruningConfig) -> dict[str, Any]:
        """Train, score and prune with one setting and one seed. Return the stages that the table compares."""
        for change in self.changes:  # in another process, too, the user has named this code
            if is_own(change["pruning_algorithm"]):
                allow(change["pruning_algorithm"])
        config = plan_for_methods(use_model_a(config), self.list_methods(config))
        with lock_run_folder(find_pruning_folder(config)):
            if config.stage == 1 and config.overwrite and not config.stage1_dir:
                run_stage1(config)
            stage1 = open_stage1(config)
            warn_of_guessing(stage1)
            for method in self.list_methods(config) if config.stage == 1 else ():
                stage1.scores(method)
            stages = self.prune_all(stage1)
            write_score_table(stage1)
        unpruned = describe_stage(ALL, stage1.summary, stage1.run_dir)
        unpruned["folder"] = os.path.relpath(stage1.run_dir, stage1.folder)  # a stage 2 can be pruned again
        return {
            "metric": vars(Metric.of(stage1.summary)),
            "is_guessing": is_guessing(stage1.job.dataset, stage1.summary),
            "training": describe_stage2_training(describe_training_change(stage1)),
            "stages": [unpruned, *stages],
        }

    def prune_all(self, stage1: Stage1) -> list[dict[str, Any]]:
        """Train each stage 2, and compare it with its random control."""
        variants = [dataclasses.replace(stage1, config=pruning) for pruning in self.configure(stage1.config)]
        for variant in variants:
            check_ratios(variant)
            warn_of_unreliable_scores(variant)
        stages: list[dict[str, Any]] = []
        if equal_steps := train_for_equal_steps(stage1) if variants else None:
            stages.append(describe_stage(EQUAL_STEPS, *equal_steps))
        controls: dict[float, Any] = {}
        for variant in variants:
            method, ratio = str(variant.config.prunes_by), variant.config.train_ratio
            with within(f"stage 2, {variant.label(method)}"), warnings.catch_warnings():
                if variant.selection != "top":  # where it hardly matters, the comparison records it without a line
                    warnings.simplefilter("ignore", ConvergenceWarning)
                stage2 = run_stage2(variant, method, ratio, reuse=True)
            stage = describe_stage("random", *stage2, share=None if method == "noprune" else ratio)
            if method == "random":
                controls[ratio] = stage2
            else:
                control = controls.get(ratio, (None, None))
                record = compare_stages(variant, variant.label(method), ratio, stage2, control, None, equal_steps)
                stage |= {"name": name_pruning(record), "over_random": record["over_random"]}
            stages.append(stage)
        return stages
