"""Compare a stored run with the job that continues or scores it. Runs of format 1 (:mod:`utils.stored.formats`) are
first bound to the data that are here."""

from __future__ import annotations

import dataclasses
from pathlib import Path

from decentralized.training.core.prepared_job import Execution, Job
from decentralized.training.setup.build import build
from decentralized.training.storage.legacy import adopt_first_format, check_first_format
from decentralized.training.storage.stored_run import check_same_data, read_run_record
from decentralized.utils.stored.folder_reader import RunFolder
from decentralized.utils.stored.legacy import is_first
from decentralized.utils.stored.run_files import read_json
from decentralized.workers.parallel import distributed


def follow_stored_rules(job: Job, run_dir: Path) -> Job:
    """Return the job as the run in a folder began: built again, where that was by the rules of another format."""
    path = RunFolder(run_dir).config_path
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
    if not is_first(read_json(RunFolder(run_dir).config_path)):
        check_same_data(run_dir, job.identity)
        return
    check_first_format(run_dir, job)
    if may_write:
        adopt_first_format(run_dir, job)
