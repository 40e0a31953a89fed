"""Say which samples the last model of a run lacks and why, and give the user's data back with that."""

from __future__ import annotations

import contextlib
import re
from dataclasses import replace
from pathlib import Path
from typing import Any

from decentralized.labels.record_store import read_parts, read_record, store_parts
from decentralized.labels.returned.given_back import write_user_files
from decentralized.labels.sample_record import SampleRecord
from decentralized.pruning.outputs.row_changes import (
    inherit_changes,
    list_changes,
    locate_changes,
    read_changes,
    write_changes,
    write_verdicts,
)
from decentralized.scoring.stage1 import FinishedRun, Stage1
from decentralized.storage.cleaned_files import find_unedited, write_sparing_edits
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.pruning_sentences import find_result, is_unchanged
from decentralized.storage.run_files import read_json
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import say


def publish_record(run: FinishedRun, record: SampleRecord) -> list[str]:
    """Write cleaned.csv and to_check.csv, and return lines that name them."""
    record = replace(record, changes=inherit_changes(run))
    write_verdicts(run, record)
    with contextlib.suppress(UsageError, KeyError):  # there is no stage 2, or its folder is gone
        record = add_last_removals(run, record)
    if removals := {i: row.removal_reason for i, row in record.changes.items() if row.removal_reason}:
        record = replace(record, removals={**(record.removals or {}), **removals})
    if record.removals is not None:
        store_parts(run, {"removals": {"reasons": list(record.removals.items())}})
    keep_judged_labels(run, record)
    return write_user_files(record)


def keep_judged_labels(run: FinishedRun, record: SampleRecord) -> None:
    """Copy cleaned.csv if it has the labels of a judge, and another check is about to replace them."""
    usual_path = RunFolder(run.folder).cleaned_path
    path = find_unedited(usual_path)
    stored = read_parts(run).get("cleaned")
    earlier = stored["judge"] if stored else read_named_judge(run, path)
    judge = run.config.judge if record.judge and not record.judge.is_blind else ""
    if judge == earlier:
        return
    if earlier and path.is_file():
        copy = write_sparing_edits(usual_path.with_stem(f"{usual_path.stem}_by_{earlier}"), path.read_bytes())
        say(f"{path.name} now follows this command's check; the labels of the judge {earlier} stay in {copy}")
    store_parts(run, {"cleaned": {"judge": judge}})


def read_named_judge(run: FinishedRun, cleaned_path: Path) -> str:
    """Return the judge that the reasons in a cleaned.csv of an older version name, or nothing."""
    has_file = run.job.dataset.pictures and cleaned_path.is_file()
    named = has_file and re.search(r"\(judge: ((?:hf|timm):.*?)\)", cleaned_path.read_text(encoding="utf-8"))
    return replace(run.config, check_with=named[1]).judge if named else ""


def add_last_removals(run: FinishedRun, record: SampleRecord) -> SampleRecord:
    """Return the record with the samples that the last model lacks, for the reasons that applied then."""
    comparison = read_json(RunFolder(run.folder).last_comparison_path)
    is_stage1_last = read_parts(run).get("last model", {}).get("is_stage1")
    if is_stage1_last or comparison["algorithm"] in ("noprune", "relabel"):
        return record if record.removals is None else replace(record, removals={})
    if find_result(comparison) != "stage2":
        return replace(record, removals={})
    path = locate_changes(run.folder / comparison["runs"]["stage2"][0])
    rows = read_changes(path) or list_changes(run, record, comparison)
    removed = {i: row for i, row in rows.items() if row.removal_reason}
    removals = {i: row.removal_reason for i, row in removed.items()}
    return replace(record, removals=removals, changes={**record.changes, **removed})


def remember_changes(run: FinishedRun, comparison: dict[str, Any] | None) -> None:
    """Store what a classifier's new model has trained on. Without a comparison, that model is stage 1."""
    if not run.job.dataset.task.one_class:
        return
    if comparison is None or "last model" in read_parts(run):
        store_parts(run, {"last model": {"is_stage1": comparison is None}})
    if comparison and not is_unchanged(comparison):
        changes = list_changes(run, read_used_record(run), comparison)
        write_changes(locate_changes(run.folder / comparison["runs"]["stage2"][0]), changes)


def publish_pruned_data(stage1: Stage1) -> list[str]:
    """Write both files after a pruning of a classifier. It may have needed no label check."""
    if not stage1.job.dataset.task.one_class:
        return []
    return publish_record(stage1, read_used_record(stage1))


def read_used_record(stage1: FinishedRun) -> SampleRecord:
    """Return the stored record with the check that a stage 2 has used, if there is one."""
    record = read_record(stage1)
    if stage1.config.check_with and not record.has_check:  # the flag had no effect
        record = read_record(replace(stage1, config=replace(stage1.config, check_with=None)))
    return record


def publish_checked_data(run: FinishedRun, check: SampleRecord) -> list[str]:
    """Write both files after a check of a classifier's labels."""
    if not run.job.dataset.task.one_class:
        return []
    stored = read_record(run)  # a check that was not stored lacks the prunings
    return publish_record(run, replace(check, harm=stored.harm, removals=stored.removals))
