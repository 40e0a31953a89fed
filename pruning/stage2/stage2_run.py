"""Train by a plan. A stage 2 is an ordinary run with a few more files, so its config.json replays it."""

from __future__ import annotations

import dataclasses
import operator
from collections.abc import Mapping
from pathlib import Path
from typing import Any, TypeVar

from decentralized.data.id_lists import stamp_data
from decentralized.pruning.stage2 import continuation, folders
from decentralized.pruning.stage2.placed_plan import TrainingPlan
from decentralized.scoring.stage1 import FinishedRun, Stage1
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import read_result, read_sources, write_atomically
from decentralized.storage.upgrade import is_older
from decentralized.training.core.data_split import load_data
from decentralized.training.runner import prepare_run
from decentralized.training.storage.stored_run import read_run_record
from decentralized.training.trainer import train
from decentralized.utils.args import Config
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.process.progress import say_once

C = TypeVar("C", bound=Config)
Trained = tuple[dict[str, Any], Path]  # the summary and the folder of a training


def train_by_plan(stage1: FinishedRun, plan: TrainingPlan, reuse: bool) -> Trained:
    """Train or finish a stage 2. ``reuse``: take a stored one with the same settings, even without ``--resume``."""
    run_dir, pruning = plan.run_dir, plan.record
    if plan.is_needless:
        return stage1.summary, stage1.run_dir
    if isinstance(stage1, Stage1):
        stage1.run.release()
        stage1.run.layer_fits.clear()
    config = dataclasses.replace(stage1.config, **{**plan.settings, "worker_weights": plan.worker_weights})
    config = folders.decide_on_resume(config, run_dir, pruning, reuse)
    files = plan.files
    if plan.course.is_continued:
        files = {**files, "start_weights": continuation.format_start(stage1)}
    elif config.start_weights:
        say_once("the initial weights of this run come from an earlier stage, so removed samples still act on stage 2")
        files = {**files, "start_weights": Path(config.start_weights).read_bytes()}

    # The files wait beside the folder, so that a refused command leaves a stored run as it is.
    folder = RunFolder(run_dir)
    paths = {
        "keep_samples": folder.kept_samples_path,
        "new_labels": folder.new_labels_path,
        "soft_labels": folder.soft_labels_path,
        "start_weights": folder.start_weights_path,
    }
    waiting = {flag: run_dir.with_name(f"{run_dir.name}.{paths[flag].stem}.tmp") for flag in files}
    try:
        for flag, content in files.items():
            if isinstance(content, str):
                content = stamp_list(stage1, config, content).encode()
            write_atomically(waiting[flag], operator.methodcaller("write", content))
        config = name_files(config, waiting)
        if folders.is_already_trained(config, run_dir, pruning):
            for flag, path in waiting.items():
                restore_cut_file(paths[flag], path.read_bytes())
            return read_result(run_dir), run_dir
        job = prepare_run(config, run_dir, stage1.job.execution if config.model == stage1.config.model else None)
        assert job is not None  # it has not ended
        for flag, path in waiting.items():
            run_dir.mkdir(exist_ok=True)
            path.replace(paths[flag])
        job.config = name_files(job.config, {flag: paths[flag] for flag in files})
    finally:
        for path in waiting.values():
            path.unlink(missing_ok=True)
    return train(job, run_dir, notes={"pruning": pruning}), run_dir


def restore_cut_file(path: Path, content: bytes) -> None:
    """Write a stored file again if it has only the beginning of its content, as after an interrupted copy."""
    if path.is_file() and path.stat().st_size < len(content) and content.startswith(path.read_bytes()):
        write_atomically(path, operator.methodcaller("write", content))
        say_once(f"{path} was cut off, and is restored")


def name_files(config: C, paths: Mapping[str, Path]) -> C:
    """Return a configuration whose flags name these files."""
    flags: dict[str, Any] = {flag: str(path) for flag, path in paths.items()}
    return dataclasses.replace(config, **flags)


def stamp_list(stage1: FinishedRun, config: PruningConfig, text: str) -> str:
    """Return a list with the stamp of its data."""
    recorded_path = RunFolder(stage1.run_dir).sources_path
    if recorded_path.is_file() and (recorded_path.stat().st_size or not is_older(read_run_record(stage1.run_dir))):
        restore_cut_file(recorded_path, "".join(f"{source}\n" for source in stage1.job.dataset.sources).encode())
    sources = read_sources(stage1.run_dir)  # as recorded, so that the list stays the same if a file is renamed
    data = load_data(config) if stage1.config.changes_for_model_b else stage1.job.dataset  # images of another size
    return text.replace("\n", f"; data {stamp_data(data.fingerprint, sources)}\n", 1)
