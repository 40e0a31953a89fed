"""Remember which rows each stage 2 has removed or relabelled, and why. A stage 2 that is pruned again inherits that.

    results/<run_name>/influence/changes-*.json    of each stage 2, and the latest verdicts of the run itself
"""

from __future__ import annotations

import contextlib
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np

from decentralized.labels.returned.row_verdicts import judge_rows
from decentralized.labels.sample_record import RowChange, SampleRecord
from decentralized.pruning.stage2.folders import read_pruning
from decentralized.scoring.own_methods import strip_code
from decentralized.scoring.stage1 import FinishedRun
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.pruning_sentences import describe_kept, get_selection, name_pruning
from decentralized.storage.run_files import read_json, read_partition, write_json
from decentralized.training.core.data_split import read_dropped_ids
from decentralized.training.core.new_labels import read_new_labels
from decentralized.utils.digest import digest_json
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import get_selection_entry

Changes = dict[int, RowChange]
EARLIER, LEFT_OUT = "earlier pruning", "left out"


def list_changes(run: FinishedRun, record: SampleRecord, comparison: dict[str, Any]) -> Changes:
    """Return the rows that the stage 2 of a comparison lacks, and those whose label is in question."""
    kept = np.concatenate(read_partition(run.folder / comparison["runs"]["stage2"][0]))
    removed = np.setdiff1d(run.job.train_ids.numpy(), kept)
    selection = get_selection_entry(get_selection(comparison))
    reasons = record.add_removals(removed, strip_code(comparison["algorithm"]), selection).removals or {}
    remover = f"{name_pruning(comparison)}, {describe_kept(comparison['ratio'])}"
    rows = judge_rows(replace(record, changes=inherit_changes(run)))
    for i, reason in reasons.items():
        rows[i] = rows.get(i, RowChange())._replace(removal_reason=reason, removed_by=remover)
    return {i: row for i, row in rows.items() if row.removal_reason or row.label_reason or row.given_label is not None}


def inherit_changes(run: FinishedRun) -> Changes:
    """Return what earlier stages and ``--new_labels`` have changed before this run."""
    is_stage2 = RunFolder(run.run_dir.resolve()).is_stage2
    changes = recall_changes(run.run_dir) if is_stage2 else list_left_out(run)
    if run.job.config.new_labels:
        ids, labels = read_new_labels(run.job.config.new_labels, run.job.dataset)
        for i, label in zip(ids.tolist(), labels.tolist(), strict=True):
            row = changes.get(i, RowChange())
            if not is_stage2:
                changes[i] = row._replace(given_label=label)
            elif label not in (row.label, row.given_label) and not row.removal_reason:
                changes[i] = row._replace(label=label, probability=None, label_reason="an earlier correction")

    for i, row in changes.items():
        if row.removal_reason not in ("", EARLIER, LEFT_OUT):
            changes[i] = row._replace(removal_reason=EARLIER, removed_by=f"{row.removed_by}: {row.removal_reason}")
    for i in list_earlier_removals(run):  # an older version has stored no reasons
        changes[i] = changes.get(i, RowChange())._replace(removal_reason=EARLIER)
    return changes


def recall_changes(stage2: Path) -> Changes:
    """Return the changes of a stage 2. Where they have no verdict, the latest one of the run before it stands in."""
    final_state = (read_pruning(stage2) or {}).get("stage1", "")
    changes = read_changes(RunFolder(stage2.resolve()).parent.locate_changes(final_state[:12])) or {}
    for i, row in (read_changes(locate_changes(stage2)) or {}).items():
        verdict = changes.get(i, row) if row.label is None else row
        changes[i] = verdict._replace(removal_reason=row.removal_reason, removed_by=row.removed_by)
    return changes


def list_left_out(run: FinishedRun) -> Changes:
    """Return the samples that the user's lists have kept out of stage 1."""
    job = run.job
    dropped = set(read_dropped_ids(job.config, job.dataset)) - set(job.val_ids.tolist())
    removers = dict.fromkeys(sorted(dropped), "your list of dropped samples")
    if job.config.keep_samples:
        unused = set(range(len(job.dataset.targets_n))) - {*job.train_ids.tolist(), *job.val_ids.tolist()}
        removers |= dict.fromkeys(sorted(unused - dropped), "your list of kept samples")
    return {i: RowChange(LEFT_OUT, remover) for i, remover in removers.items()}


def write_verdicts(run: FinishedRun, record: SampleRecord) -> None:
    """Store the verdicts of a run, whose record has the inherited changes."""
    write_changes(RunFolder(run.folder).locate_changes(run.final_state[:12]), judge_rows(record))


def list_earlier_removals(run: FinishedRun) -> list[int]:
    """List the samples of stage 1 that a stage 2 lacks, if this run is one."""
    folder = RunFolder(run.folder.resolve())
    stage1 = folder.unpruned.stage1
    if not folder.is_stage2 or not stage1.is_finished:  # a stage 2 may have been moved
        return []
    return np.setdiff1d(np.concatenate(read_partition(stage1.path)), run.job.train_ids.numpy()).tolist()


def write_changes(path: Path, changes: Changes) -> None:
    """Write changes, a list for each row."""
    path.parent.mkdir(exist_ok=True)
    write_json(path, {"rows": [[i, *row] for i, row in changes.items()]})


def read_changes(path: Path) -> Changes | None:
    """Return stored changes; None if they are missing or damaged."""
    with contextlib.suppress(UsageError, KeyError, TypeError, ValueError):
        return {i: RowChange(*row) for i, *row in read_json(path)["rows"]}
    return None


def locate_changes(stage2: Path) -> Path:
    """Return the file of a stage 2. Its name follows its record, so an overwritten stage does not meet stale ones."""
    return RunFolder(stage2.resolve()).parent.locate_changes(digest_json(read_pruning(stage2))[:12])
