"""The results that the record of samples has replaced, for the released programs that use them (former_names.txt).

Legend: n training and validation samples, s all samples, m training samples.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

import numpy as np
import torch

from decentralized.pruning.outputs.removal_reasons import add_last_removals, publish_record
from decentralized.training.core.prepared_job import Job
from decentralized.training.labels import label_check, legacy, pruning_doubts
from decentralized.training.labels.checked_run import CheckedRun
from decentralized.training.labels.record_store import load_record, read_parts, read_record
from decentralized.training.labels.returned import given_back
from decentralized.training.labels.sample_record import SampleRecord
from decentralized.training.scoring.stage1 import FinishedRun, Stage1
from decentralized.utils.stored.tensor_files import write_tensors

LabelCheck = SampleRecord

Run = FinishedRun


class LabelDoubts(NamedTuple):
    suspicion_n: np.ndarray
    is_contradicted_n: np.ndarray
    is_memorized_n: np.ndarray = np.zeros(0, bool)
    further_n: np.ndarray = np.zeros(0)
    doubt_n: np.ndarray = np.zeros(0)
    margin_n: np.ndarray = np.zeros(0)
    failure: str = ""


STORED = list(LabelDoubts._fields[:-1])


class Suggestions(NamedTuple):
    labels_s: np.ndarray
    confidence_s: np.ndarray


def load_doubts(stage1: Stage1) -> LabelDoubts:
    record = load_record(stage1, is_pruning=True)
    return LabelDoubts(
        pruning_doubts.suspect_labels(stage1),
        pruning_doubts.find_contradicted(stage1),
        pruning_doubts.find_memorized(stage1),
        pruning_doubts.suspect_further_labels(stage1),
        record.doubt_n,
        record.margin_n,
        record.failure,
    )


judge_labels = load_doubts


def check_training_labels(run: FinishedRun) -> SampleRecord:
    if not run.job.execution.rules.has_one_label_check:
        return legacy.check_as_format_12(run)
    return label_check.check_labels(run, has_test=False)


def doubt_labels(run: CheckedRun) -> tuple[np.ndarray, ...]:
    check = label_check.judge_labels(run, has_test=False)
    columns = check.judgement.is_wrong_m, check.judgement.expected_m, np.asarray(check.margin_m)
    return tuple(column[check.is_train_m] for column in columns)


def keep_labels(job: Job) -> Suggestions:
    labels_s = given_back.list_labels(job)
    return Suggestions(labels_s, np.full(len(labels_s), np.nan))


def list_suggestions(check: SampleRecord) -> Suggestions:
    return Suggestions(*given_back.list_corrected_labels(check))


def locate_suggestions(run: FinishedRun) -> Path:
    return legacy.locate_old_cache(run, "labels")


def write_suggestions(run: FinishedRun, suggestions: Suggestions) -> None:
    tensors = {name: torch.from_numpy(values_s) for name, values_s in suggestions._asdict().items()}
    write_tensors(locate_suggestions(run), tensors)


def read_suggestions(run: FinishedRun) -> Suggestions:
    stored = read_parts(run).get("labels")
    return Suggestions(**stored) if stored else list_suggestions(read_record(run))


def give_data_back(
    job: Job, folder: Path, suggestions: Suggestions, removals: Mapping[int, str] | None = None
) -> list[str]:
    return given_back.write_user_files(_make_record(job, folder, suggestions, removals))


def list_cleaned_rows(
    data: given_back.UserData, suggestions: Suggestions, removals: Mapping[int, str] | None
) -> Iterator[list[str]]:
    return given_back.tabulate_cleaned(data, _make_record(data.job, Path(), suggestions, removals))


def list_sheet_rows(data: given_back.UserData, suggestions: Suggestions) -> list[list[str]]:
    return given_back.tabulate_sheet(data, _make_record(data.job, Path(), suggestions, None))


def _make_record(job: Job, folder: Path, suggestions: Suggestions, removals: Mapping[int, str] | None) -> SampleRecord:
    record = label_check.list_samples(CheckedRun(job, folder, job.shards, 0, list), has_test=True)
    return replace(legacy.apply_suggestions(record, *suggestions), removals=removals)


def publish_data(run: FinishedRun, suggestions: Suggestions) -> list[str]:
    return publish_record(run, legacy.apply_suggestions(read_record(run), *suggestions))


def explain_removals(run: FinishedRun, suggestions: Suggestions) -> Mapping[int, str] | None:
    record = legacy.apply_suggestions(read_record(run), *suggestions)
    return add_last_removals(run, replace(record, removals=None)).removals
