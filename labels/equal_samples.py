"""Find equal samples that have different labels. One of these labels must be wrong, whatever the model says.

Legend: m samples, k of them in one group, C classes or outputs.
"""

from __future__ import annotations

import dataclasses

import numpy as np

from decentralized.data.tasks.multilabel import UNKNOWN
from decentralized.data.tasks.task import Task
from decentralized.labels.label_noise import Judgement


def list_groups(group_m: np.ndarray) -> list[np.ndarray]:
    """Return the places of the samples in each group that has several. -1 stands for no group."""
    places = np.flatnonzero(group_m >= 0)
    places = places[np.argsort(group_m[places], kind="stable")]
    starts = np.flatnonzero(np.diff(group_m[places])) + 1
    return [places_k for places_k in np.split(places, starts) if len(places_k) > 1]


def find_conflicts(group_m: np.ndarray, labels_m: np.ndarray, task: Task) -> list[np.ndarray]:
    """Return the places of the samples in each group whose labels differ. Unknown targets agree with all others."""
    labels_mC = labels_m.reshape(len(labels_m), -1).astype(float)
    if task.kind == "multilabel":
        labels_mC[labels_mC == UNKNOWN] = np.nan
    conflicts = []
    for places_k in list_groups(group_m):
        labels_kC = labels_mC[places_k]
        if (np.fmin.reduce(labels_kC) < np.fmax.reduce(labels_kC)).any():  # these two skip NaN
            conflicts.append(places_k)
    return conflicts


def settle_conflicts(judgement: Judgement, conflicts: list[np.ndarray], labels_m: np.ndarray) -> Judgement:
    """Return a judgement that gives all samples of a conflict one class. Each sample votes for the class that it would
    get by itself, with the model's probability of it."""
    is_wrong_m = judgement.is_wrong_m.copy()
    suggested_m = judgement.suggested_m.copy()
    expected_m = judgement.expected_m.copy()
    votes_m = np.where(judgement.is_wrong_m, 1 - judgement.probability_m, judgement.probability_m)
    for places_k in conflicts:
        winner = np.bincount(judgement.suggested_m[places_k], votes_m[places_k]).argmax()
        suggested_m[places_k] = winner
        is_wrong_m[places_k] = labels_m[places_k] != winner
        expected_m[places_k] = is_wrong_m[places_k]
    return dataclasses.replace(judgement, is_wrong_m=is_wrong_m, suggested_m=suggested_m, expected_m=expected_m)
