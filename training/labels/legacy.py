"""The label check of a pruning up to format 12, and the caches that preceded the record of samples.

Legend: n training and validation samples by id, s all samples of the data set, m rows of a record.
"""

from __future__ import annotations

import contextlib
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np

from decentralized.training.labels.label_check import check_labels
from decentralized.training.labels.model_outputs import is_solved
from decentralized.training.labels.refit.checked_judgement import can_refit
from decentralized.training.labels.sample_record import TEST, SampleRecord
from decentralized.training.measuring.evaluation_plan import is_large_run
from decentralized.training.scoring.stage1 import FinishedRun
from decentralized.utils.errors import UsageError
from decentralized.utils.stored.folder_reader import RunFolder
from decentralized.utils.stored.run_files import read_json
from decentralized.utils.stored.tensor_files import read_tensors

LONG_TRAINING = 25  # epochs, beside which the whole label check costs little


def check_as_format_12(run: FinishedRun) -> SampleRecord:
    """Check the training and validation labels. After a short training of a large run, three models judge."""
    is_quick = is_large_run(run.job) and run.summary["epochs"] < LONG_TRAINING
    return check_labels(run, has_test=False, is_quick=is_quick)


def narrow_wrong_labels(record: SampleRecord, method: str) -> np.ndarray:
    """Return a column is_wrong [n] of scores.csv up to format 14. It omits the samples without weight, and in format 12
    also those that harm or help."""
    job = record.run.job
    is_wrong_n = record.is_wrong_n & (job.sample_weights_n.numpy() > 0)
    return is_wrong_n if job.execution.rules.has_one_label_check else is_wrong_n & ~np.any(record.harm[method], axis=0)


def locate_old_cache(run: FinishedRun, kind: str) -> Path:
    """Return the file of the doubts, the labels or the removals."""
    return RunFolder(run.folder).influence_path / f"{kind}-{run.final_state[:12]}.safetensors"


def read_old_caches(run: FinishedRun) -> dict[str, dict[str, Any]]:
    """Return the sound ones as parts of the record's file."""

    def read_arrays(path: Path) -> dict[str, Any]:
        with contextlib.suppress(OSError, ValueError):
            return {name: tensor.numpy().copy() for name, tensor in read_tensors(path).items()}
        return {}

    parts = {kind: read_arrays(locate_old_cache(run, kind)) for kind in ("doubts", "labels")}
    if "margin_n" not in parts["doubts"]:  # of format 11
        parts["doubts"] = {}
    with contextlib.suppress(UsageError, KeyError):
        parts["removals"] = {"reasons": read_json(locate_old_cache(run, "removals").with_suffix(".json"))["reasons"]}
    folder = RunFolder(run.folder).influence_path
    prefix = RunFolder(run.folder).locate_marks(run.final_state, method="").stem
    parts |= {path.stem: read_arrays(path) for path in folder.glob("harm-*.safetensors")}
    for path in folder.glob(f"{prefix}*.safetensors"):
        if marks := read_arrays(path):
            ids_n = np.arange(len(run.job.dataset.targets_n))
            # Help shows only where it has excused a wrong label.
            is_helpful_n = (parts["doubts"].get("suspicion_n", 0) > 0) & ~np.isin(ids_n, np.hstack([*marks.values()]))
            harm = {"is_harmful_m": np.isin(ids_n, marks["is_harmful"]), "is_helpful_m": is_helpful_n}
            parts[f"harm by {path.stem.removeprefix(prefix)}"] = harm
    return {name: fields for name, fields in parts.items() if fields}


def recall_check(record: SampleRecord, doubts: dict[str, Any], labels: dict[str, Any] | None) -> SampleRecord:
    """Return a record with the stored check of a pruning, so that this keeps its samples on any processor."""
    if labels and record.run.job.execution.rules.has_one_label_check:
        record = apply_suggestions(record, **labels)
    old = {name: values_n[record.ids_m * record.is_train_m] * record.is_train_m for name, values_n in doubts.items()}
    judgement = replace(
        record.judgement,
        suspicion_m=old["suspicion_n"],
        is_wrong_m=record.judgement.is_wrong_m | (old["suspicion_n"] > 0),
        is_contradicted_m=old["is_contradicted_n"],
    )
    return replace(record, judgement=judgement, old_doubts=doubts, has_check=True)


def confuse_test_rows(record: SampleRecord) -> SampleRecord:
    """Repeat a fault of formats 13 and 14, whose stored prunings must keep their samples. With checked labels, the
    doubt and the margin of test sample i replaced those of the training sample with the id i."""
    if record.margin_m is None or not can_refit(record.run.job) or is_solved(record.run.job):
        return record
    doubt_n, margin_n = record.doubt_n, record.margin_n
    is_fitted_n = ~record.is_wrong_n & (margin_n > 0)
    test_margins = record.margin_m[record.part_m == TEST][: len(margin_n)]
    doubt_n[: len(test_margins)] = 0
    margin_n[: len(test_margins)] = test_margins
    is_fitted_n[: len(test_margins)] |= test_margins > 0
    return replace(record, old_doubts={"doubt_n": doubt_n, "margin_n": margin_n, "is_memorized_n": is_fitted_n})


def apply_suggestions(record: SampleRecord, labels_s: np.ndarray, confidence_s: np.ndarray) -> SampleRecord:
    """Return a record that suggests these classes, with these probabilities."""
    suggested_m, confidence_m = labels_s[record.places_m], confidence_s[record.places_m]
    is_wrong_m = suggested_m != record.labels_m
    judgement = replace(
        record.judgement,
        is_wrong_m=is_wrong_m,
        suggested_m=suggested_m,
        expected_m=np.where(is_wrong_m, confidence_m, 1 - confidence_m),
        other_share_m=None,
        is_unsure=bool(np.isnan(confidence_m).all()),
    )
    return replace(record, judgement=judgement, has_check=True)
