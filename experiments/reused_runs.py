"""Find the runs of an experiment that other commands have begun, so that nothing is trained twice.

A further seed, graph or method gives a run another place. It stays where it is, and the experiment refers to it.
"""

from __future__ import annotations

import contextlib
import dataclasses
from collections.abc import Sequence
from pathlib import Path

from decentralized.experiments.cells import Cell
from decentralized.scoring.stage1 import choose_objective
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import read_json
from decentralized.storage.upgrade import is_older, read_run_config
from decentralized.training.core.data_split import resolve_workers
from decentralized.training.core.prepared_job import Job
from decentralized.training.core.run_identity import list_changed_settings
from decentralized.training.setup.build import build
from decentralized.training.storage.resolve import find_pruning_folder
from decentralized.training.storage.same_run import has_other_step
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.digest import digest_json
from decentralized.utils.errors import UsageError
from decentralized.utils.process.command import refuse_without_memory
from decentralized.utils.process.progress import say_once

PLACES = ("*", "*/seed-*", "*/*/seed-*")  # of a run, of its seeds, and of the cells of an experiment
UNNAMED = (  # flags that change a pruning, but not the name of its folder
    "prune_scope", "dice_hops", "dice_rounds", "delete_checkpoints", "if_backend", "target", "objective", "model_B",
    "model_B_settings", "kfac_checkpoints",
)  # fmt: skip


def reuse_runs(cells: Sequence[Cell], root: Path) -> list[Cell]:
    """Return the cells. One whose folder is empty gets the folder of the same run below ``root``, if there is one."""
    # Cells never share a run: as jobs, they would lock each other out.
    runs = index_runs(root, skipped={find_pruning_folder(cell.config) for cell in cells})
    placed = []
    for cell in cells:
        with contextlib.suppress(UsageError), refuse_without_memory():  # the cell reports it in its turn
            if run := find_same_run(cell.config, runs):
                say_once(f"reusing trainings in {root.joinpath(*run.relative_to(root).parts[:1])}")
                config = dataclasses.replace(cell.config, results_dir=str(run.parent), run_name=run.name)
                cell = dataclasses.replace(cell, config=config)
        placed.append(cell)
    return placed


def index_runs(root: Path, skipped: set[Path]) -> dict[str, list[Path]]:
    """Return the runs below a folder by the digest of their settings."""
    runs: dict[str, list[Path]] = {}
    for folder in [root, *sorted(path for pattern in PLACES for path in root.glob(pattern))]:
        with contextlib.suppress(UsageError, KeyError, TypeError):  # no run, or a damaged one
            settings = read_json(RunFolder(folder).stage1.config_path)["identity"]["settings"]
            if folder.name and folder not in skipped and not RunFolder(folder).list_experiments():
                runs.setdefault(settings, []).append(folder)
    return runs


def find_same_run(config: PruningConfig, runs: dict[str, list[Path]]) -> Path | None:
    """Return the run of a configuration with the most trainings; None if there is none, or one is in its own folder."""
    if not runs or config.ledger or RunFolder(find_pruning_folder(config)).stage1.has_run:
        return None
    config = resolve_workers(config)
    if not (candidates := runs.get(digest_json(list_changed_settings(config)))):
        return None
    job = build(config)
    job.engine.close()
    same_runs = [run for run in candidates if is_same_run(RunFolder(run), config, job)]
    return max(same_runs, key=lambda run: len(RunFolder(run).list_stages()), default=None)


def is_same_run(run: RunFolder, config: PruningConfig, job: Job) -> bool:
    """Return whether a run has this format, a job's data and step, and no pruning that stands in the way."""
    record = read_run_config(run.stage1.config_path)
    if is_older(record) or record["identity"].get("digest") != job.identity["digest"]:
        return False
    if has_other_step(record, job.optimizer):
        return False
    if record["config"].get("ledger") or (run.stage1.is_finished and not any(run.stage1.checkpoints_path.glob("*"))):
        return False
    flags = dataclasses.replace(config, objective=choose_objective(config, job)).to_json()
    prunings = [stage.read_setup()["config"] for stage in run.list_stages() if stage.is_stage2 and stage.has_run]
    return all((stored.get(name) or None) == (flags[name] or None) for stored in prunings for name in UNNAMED)
