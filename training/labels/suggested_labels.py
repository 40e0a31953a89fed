"""The corrected label of each sample, as the user's files need it. A pruning stores them with its label check.

Legend: s training, validation and test samples of the data set, in this order.
"""

from __future__ import annotations

import contextlib
from pathlib import Path
from typing import NamedTuple

import numpy as np
import torch

from decentralized.training.core.prepared_job import Job
from decentralized.training.labels.label_check import TEST, LabelCheck
from decentralized.training.labels.label_listing import cannot_tell
from decentralized.training.scoring.stage1 import FinishedRun, Stage1
from decentralized.utils.stored.folder_reader import RunFolder
from decentralized.utils.stored.tensor_files import read_tensors, write_tensors


class Suggestions(NamedTuple):
    """Hold the likeliest class of each sample, and its probability. One that was not judged has its label and NaN."""

    labels_s: np.ndarray
    confidence_s: np.ndarray


def keep_labels(job: Job) -> Suggestions:
    """Return the labels as they are."""
    labels_s = torch.cat([job.dataset.targets_n, job.dataset.test_targets_m]).numpy()
    return Suggestions(labels_s, np.full(len(labels_s), np.nan))


def list_suggestions(check: LabelCheck) -> Suggestions:
    """Return what a check suggests. One that cannot tell how many labels are wrong gives no probabilities."""
    suggestions = keep_labels(check.run.job)
    places_m = check.ids_m + len(check.run.job.dataset.targets_n) * (check.part_m == TEST)
    suggestions.labels_s[places_m] = check.judgement.suggested_m
    if not cannot_tell(check):
        suggestions.confidence_s[places_m] = check.judgement.confidence_m
    return suggestions


def locate_suggestions(run: FinishedRun | Stage1) -> Path:
    """Return the file of the suggestions."""
    return RunFolder(run.folder).influence_path / f"labels-{run.final_state[:12]}.safetensors"


def write_suggestions(run: FinishedRun, suggestions: Suggestions) -> None:
    """Store the suggestions."""
    tensors = {name: torch.from_numpy(values_s) for name, values_s in suggestions._asdict().items()}
    write_tensors(locate_suggestions(run), tensors)


def read_suggestions(run: FinishedRun | Stage1) -> Suggestions:
    """Return the stored suggestions; the labels as they are if none are stored."""
    with contextlib.suppress(OSError, ValueError, KeyError):
        stored = read_tensors(locate_suggestions(run))
        return Suggestions(*(stored[name].numpy() for name in Suggestions._fields))
    return keep_labels(run.job)
