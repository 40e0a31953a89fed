"""Say what a cell does. In a grid it trains its seeds, and in cell_prunings.py it also scores and prunes."""

from __future__ import annotations

import warnings
from pathlib import Path
from typing import Any, Protocol

import numpy as np

from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import read_json, read_partition
from decentralized.storage.run_result import Metric, Result
from decentralized.storage.sentences import describe_guessing
from decentralized.training.core.data_split import resolve_workers
from decentralized.training.core.prepared_job import Job
from decentralized.training.runner import train_seeds
from decentralized.training.storage.run_folder import find_run_folder, lock_run_folder
from decentralized.utils.args import Config
from decentralized.visualization.experiment_results import ALL, TRAINING_COSTS
from decentralized.visualization.report import draw_run


class Work(Protocol):
    """Do the work of one cell, whose configuration each method gets."""

    def count_trainings(self, config: Any) -> int:
        """Return how many trainings the cell stores."""

    def count_finished(self, config: Any) -> int:
        """Return how many of them are finished."""

    def estimate_cost(self, config: Any) -> float:
        """Return the time of the cell, in trainings of stage 1."""

    def introduce(self, job: Job) -> None:
        """Say what a user should know before anything is trained."""

    def run_cell(self, config: Any) -> list[dict[str, Any]]:
        """Train what is missing. Return an entry of experiment.json for each seed."""


class Trainings(Work):
    """Train a cell as main.py does."""

    def count_trainings(self, config: Config) -> int:
        """Return the number of seeds."""
        return config.seeds

    def count_finished(self, config: Config) -> int:
        """Return how many seeds are finished."""
        runs = RunFolder(find_run_folder(config)).locate_seeds(config.seed, config.seeds)
        return sum(run.stage1.is_finished for run in runs)

    def estimate_cost(self, config: Config) -> float:
        """Return the number of seeds."""
        return config.seeds

    def introduce(self, job: Job) -> None:
        """Add nothing to the lines on the data and the model."""

    def run_cell(self, config: Config) -> list[dict[str, Any]]:
        """Train the seeds that have not ended, and draw them."""
        config = resolve_workers(config)
        folder = find_run_folder(config)
        with lock_run_folder(folder):
            summary, run_dirs = train_seeds(config)
            if summary.get("is_guessing"):
                warnings.warn(f"{folder.name}: {describe_guessing(summary, config.to_json())}", stacklevel=2)
            if config.plots and needs_report(RunFolder(folder), run_dirs):
                draw_run(run_dirs, folder)
        return [describe_training(run_dir) for run_dir in run_dirs]


def needs_report(run: RunFolder, run_dirs: list[Path]) -> bool:
    """Return whether a run has no report, or has trained since. A single seed of several, as in a job, gets none."""
    if run.is_seed:
        return False
    last_training = max(RunFolder(run_dir).summary_path.stat().st_mtime for run_dir in run_dirs)
    return not run.report_path.is_file() or run.report_path.stat().st_mtime < last_training


def describe_training(run_dir: Path) -> dict[str, Any]:
    """Return the entry of a seed that has only its stage 1."""
    summary = read_json(RunFolder(run_dir).summary_path)
    return {
        "metric": vars(Metric.of(summary)),
        "is_guessing": bool(summary.get("is_guessing")),
        "training": "",
        "stages": [describe_stage(ALL, summary, run_dir)],
    }


def describe_stage(name: str, summary: dict[str, Any], run_dir: Path, share: float | None = None) -> dict[str, Any]:
    """Return the entry of a training. It holds the result, so that the table outlasts the folder."""
    entry: dict[str, Any] = {"name": name, "share": share, "folder": run_dir.name, "value": Result.of(summary).value}
    entry["costs"] = {kind: summary[kind] for kind in TRAINING_COSTS if summary.get(kind) is not None}
    if len(flipped := RunFolder(run_dir).read_corruption()["flipped"]):
        entry["flipped"] = int(np.isin(flipped, np.concatenate(read_partition(run_dir))).sum())
    return entry
