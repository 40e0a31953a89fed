"""Runs that older versions began: find the defaults that they began with, and bind those of format 1 to their data."""

from __future__ import annotations

import contextlib
import glob
import io
import warnings
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

import torch
from torch import Tensor

from decentralized.training.core.data_split import resolve_workers
from decentralized.training.core.prepared_job import Job
from decentralized.training.storage import checkpoint
from decentralized.training.storage.stored_run import compare_settings, read_run_record
from decentralized.utils.args import Config
from decentralized.utils.config.legacy import rules_begun
from decentralized.utils.config.parser import Given, as_flags, make_config
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import say_once
from decentralized.utils.stored.folder_reader import RunFolder
from decentralized.utils.stored.formats import FORMAT
from decentralized.utils.stored.legacy import upgraded
from decentralized.utils.stored.run_files import read_json, read_labels, read_partition, write_json

C = TypeVar("C", bound=Config)


def use_stored_defaults(config: C, given: Given, find_folder: Callable[[C], Path]) -> C:
    """Return the configuration with the defaults that were in force when the run in its folder began: older versions
    had others, and read other things from the same data. ``given``: the flags that it was made of;
    ``find_folder`` returns the folder of a configuration."""
    if config.config or config.rules or (config.overwrite and getattr(config, "stage", 1) == 1):
        return config  # (with --stage 2, --overwrite leaves the run alone)
    flags = as_flags(type(config), given)
    table_runs = list(Path(config.results_dir).glob("table*_mlp_table_*"))
    for rules in list_older_formats(config, find_folder(config)):
        try:
            with contextlib.redirect_stderr(io.StringIO()):  # what an older version took the data for is no news
                older = make_config(type(config), {**flags, "rules": rules}, varied=True)
                if older.model == "mlp_table" and any(rules_begun(run, config) == rules for run in table_runs):
                    older = resolve_workers(older)  # the folder's name has the epochs, which follow from the rows
        except UsageError:  # it has begun no run on them
            continue
        if older.dataset_name != config.dataset_name and not config.resume:
            continue  # it was not what the user meant
        folder = glob.escape(str(find_folder(older)))
        pattern = folder.replace("None_natural", "[0-9]*_natural")  # the data say how many workers
        begun = [folder for folder in glob.glob(pattern) if rules_begun(Path(folder), config) == rules]
        if begun and older.dataset_name != config.dataset_name:
            say_once(
                f"{begun[0]} was started by an older version, which ignored --dataset_path and used "
                f"{older.dataset_name}; it continues with these data (--overwrite restarts it)"
            )
        if begun:
            return older
    return config


def list_older_formats(config: Config, folder: Path) -> list[int]:
    """List the older formats of the stored runs that a command may mean, the newest first. ``folder``: its own today.
    Other defaults change the name of a run, but not the seed at its end."""
    folders = [folder]
    if not (config.run_name or getattr(config, "stage1_dir", None)):
        _, *application = folder.relative_to(config.results_dir).parts
        folders = [run.joinpath(*application) for run in Path(config.results_dir).glob(f"*_seed{config.seed}")]
    formats = {rules_begun(candidate, config) for candidate in folders}
    return sorted((rules for rules in formats if rules and rules < FORMAT), reverse=True)


def check_first_format(run_dir: Path, job: Job) -> None:
    """Raise :class:`UsageError` where a run of format 1 has other settings, shards or labels than the job."""
    compare_settings(job.config, run_dir, read_run_record(run_dir))
    data = job.dataset
    labels_n, names = read_labels(run_dir)
    shards = [torch.from_numpy(ids) for ids in read_partition(run_dir)]
    same = {
        "labels": names == list(data.task.stratum_names(data.targets_n))
        and torch.equal(torch.from_numpy(labels_n), data.task.strata(data.targets_n)),
        "shards": len(shards) == len(job.shards) and all(map(torch.equal, shards, job.shards)),
    }
    if other := [name for name, equal in same.items() if not equal]:
        raise UsageError(
            f"the data differ from those of the run {run_dir} ({other[0]} differ): restore the old files, start "
            "another run with --run_name NAME, or replace this one with --overwrite."
        )


def adopt_first_format(run_dir: Path, job: Job) -> None:
    """Bind a run of format 1 to the job's data: its checkpoints, then config.json, so that a kill in between leaves a
    run that is adopted again."""
    record = read_json(RunFolder(run_dir).config_path)
    for folder in (checkpoint.FOLDER, checkpoint.TRAJECTORY):
        checkpoint.bind_states(run_dir / folder, job.identity["digest"], upgrade=rename_first_tensors)
    bound = {**upgraded(RunFolder(run_dir).config_path, record), "files": job.identity["files"]}
    identity = {k: v for k, v in job.identity.items() if k != "files"}
    write_json(RunFolder(run_dir).config_path, {"format": FORMAT, **bound, "identity": identity})
    warnings.warn(
        f"{run_dir} was written by an older version that did not record its data; the current data are recorded from "
        "now on",
        stacklevel=2,
    )


def rename_first_tensors(tensors: dict[str, Tensor]) -> dict[str, Tensor]:
    """Return the state of a fleet with the server's momentum where it is today: a row for each worker, of parameters
    alone."""
    server_1D = tensors.get("extra.server_momentum")
    if server_1D is None:
        return tensors
    velocity_NP = server_1D[:, : tensors["momentum"].shape[1]].repeat(len(tensors["rows"]), 1)
    return {k: v for k, v in tensors.items() if k != "extra.server_momentum"} | {"extra.velocity": velocity_NP}
