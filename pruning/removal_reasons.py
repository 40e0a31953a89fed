"""Say which samples the last pruning of a run has removed and why, and give the user's data back with that."""

from __future__ import annotations

import contextlib
from dataclasses import replace

import numpy as np

from decentralized.former_names import forward_names
from decentralized.pruning.stage2.stage2_record import name_judge
from decentralized.training.labels.given_back import write_user_files
from decentralized.training.labels.legacy import apply_suggestions
from decentralized.training.labels.record_store import Run, read_parts, read_record, store_parts
from decentralized.training.labels.sample_record import SampleRecord
from decentralized.training.scoring.own_methods import strip_code
from decentralized.training.scoring.stage1 import FinishedRun, Stage1
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import get_selection_entry
from decentralized.utils.stored.folder_reader import RunFolder
from decentralized.utils.stored.run_files import read_json, read_partition
from decentralized.utils.stored.sentences import get_selection, is_unchanged


def publish_record(run: Run, record: SampleRecord) -> list[str]:
    """Write cleaned.csv and to_check.csv, and return lines that name them."""
    with contextlib.suppress(UsageError, KeyError):  # there is no pruning, or its folder is gone
        record = add_last_removals(run, record)
    if earlier_ids := list_earlier_removals(run):
        record = replace(record, removals={**dict.fromkeys(earlier_ids, "earlier pruning"), **(record.removals or {})})
    if record.removals is not None:
        store_parts(run, {"removals": {"reasons": list(record.removals.items())}})
    return write_user_files(record)


def add_last_removals(run: Run, record: SampleRecord) -> SampleRecord:
    """Return the record with the removals of the last stage 2. A relabelling leaves those of the pruning before it."""
    folder, ids = RunFolder(run.folder), run.job.train_ids.numpy()
    comparison = read_json(folder.last_comparison_path)
    method = comparison["algorithm"]
    if method in ("noprune", "relabel"):
        return record
    if comparison.get("judge", "") != name_judge(run.config, method, comparison["ratio"]) and method != "random":
        return record  # another check has given the reasons
    if is_unchanged(comparison):
        return replace(record, removals={})
    removed = np.setdiff1d(ids, np.concatenate(read_partition(folder.path / comparison["runs"]["stage2"][0])))
    return record.add_removals(removed, strip_code(method), get_selection_entry(get_selection(comparison)))


def list_earlier_removals(run: Run) -> list[int]:
    """List the samples of stage 1 that a stage 2 lacks, if this run is one."""
    folder = RunFolder(run.folder.resolve())
    stage1 = folder.unpruned.stage1
    if not folder.is_stage2 or not stage1.is_finished:  # a stage 2 may have been moved
        return []
    return np.setdiff1d(np.concatenate(read_partition(stage1.path)), run.job.train_ids.numpy()).tolist()


def publish_pruned_data(stage1: Stage1) -> list[str]:
    """Write both files after a pruning of a classifier. It may have needed no label check."""
    if not stage1.job.dataset.task.one_class or not stage1.job.execution.rules.has_one_label_check:
        return []
    record = read_record(stage1)
    if stage1.config.check_with and not record.has_check:  # the flag had no effect
        record = read_record(replace(stage1, config=replace(stage1.config, check_with=None)))
    if not record.has_check and (suggestions := read_parts(stage1).get("labels")):  # of an older version's check
        record = apply_suggestions(record, **suggestions)
    return publish_record(stage1, record)


def publish_checked_data(run: FinishedRun, check: SampleRecord) -> list[str]:
    """Write both files after a check of a classifier's labels."""
    if not run.job.dataset.task.one_class:
        return []
    stored = read_record(run)  # a program's own check lacks the prunings
    return publish_record(run, replace(check, harm=stored.harm, removals=stored.removals))


forward_names(__name__)
