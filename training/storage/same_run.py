"""Compare a stored run with the job that continues or scores it. Runs of format 1 (:mod:`utils.stored.formats`) are
first bound to the data that are here."""

from __future__ import annotations

import dataclasses
import warnings
from pathlib import Path

import torch
from torch import Tensor

from decentralized.training.core.prepared_job import Execution, Job
from decentralized.training.setup.build import build
from decentralized.training.storage import checkpoint
from decentralized.training.storage.stored_run import check_same_data, compare_settings, read_run_record
from decentralized.utils.errors import UsageError
from decentralized.utils.stored.formats import FORMAT
from decentralized.utils.stored.legacy import is_first, upgraded
from decentralized.utils.stored.run_files import read_json, read_labels, read_partition, write_json
from decentralized.workers.parallel import distributed


def follow_stored_rules(job: Job, run_dir: Path) -> Job:
    """Return the job as the run in a folder began: built again, where that was by the rules of another format."""
    path = run_dir / "config.json"
    stored = distributed.run_on_rank_0(lambda: read_run_record(run_dir)["execution"] if path.exists() else None)
    if stored is None or (execution := Execution(**stored)).rules == job.execution.rules:
        return job
    if execution.device != job.execution.device:  # which may not be here
        execution = dataclasses.replace(job.execution, rules=execution.rules)
    is_pruned_by_ids = len(job.train_ids) < job.whole_N.sum() and not job.config.keep_samples
    return build(job.config, execution, job.train_ids if is_pruned_by_ids else None)


def check_same_run(run_dir: Path, job: Job, may_write: bool = True) -> None:
    """Raise :class:`UsageError` where the run in a folder was made from other data or settings than the job. A run of
    format 1 is bound to the job's data, if one ``may_write``."""
    if not is_first(read_json(run_dir / "config.json")):
        check_same_data(run_dir, job.identity)
        return
    check_first_format(run_dir, job)
    if may_write:
        adopt_first_format(run_dir, job)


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
    record = read_json(run_dir / "config.json")
    for folder in ("checkpoints", checkpoint.TRAJECTORY):
        bind_states(run_dir / folder, job.identity["digest"])
    bound = {**upgraded(run_dir / "config.json", record), "files": job.identity["files"]}
    identity = {k: v for k, v in job.identity.items() if k != "files"}
    write_json(run_dir / "config.json", {"format": FORMAT, **bound, "identity": identity})
    warnings.warn(
        f"{run_dir} was written by an older version that did not record its data; the current data are recorded from "
        "now on",
        stacklevel=2,
    )


def bind_states(folder: Path, run: str, before: str = "") -> None:
    """Write the states in ``folder`` that belong to no run, or to the run ``before``, as those of ``run``. Damaged ones
    stay: they are reported where they are read."""
    for path in checkpoint.stored(folder):
        try:
            found = checkpoint.read(path)
        except ValueError:
            continue
        if found.run != before:
            continue
        written = checkpoint.write(
            folder, dataclasses.replace(found, run=run, tensors=rename_first_tensors(found.tensors)), keep=None
        )
        for part in checkpoint.parts_of(path):
            if part != written:
                part.unlink()


def rename_first_tensors(tensors: dict[str, Tensor]) -> dict[str, Tensor]:
    """Return the state of a fleet with the server's momentum where it is today: a row for each worker, of parameters
    alone."""
    server_1D = tensors.get("extra.server_momentum")
    if server_1D is None:
        return tensors
    velocity_NP = server_1D[:, : tensors["momentum"].shape[1]].repeat(len(tensors["rows"]), 1)
    return {k: v for k, v in tensors.items() if k != "extra.server_momentum"} | {"extra.velocity": velocity_NP}
