"""Derive what selections need of the record: the wrong labels and the memorized samples.

Legend: n samples of the data set, m rows of the record, k of them.
"""

from __future__ import annotations

from dataclasses import replace

import numpy as np

from decentralized.labels.equal_samples import find_conflicts
from decentralized.labels.record_store import load_record
from decentralized.labels.sample_record import TEST
from decentralized.scoring.stage1 import Stage1


def suspect_labels(stage1: Stage1) -> np.ndarray:
    """Return 0 for each sample [n], or up to 1 for those whose label is called wrong: the surer, the more. Test labels
    have no say, since they judge the result."""
    record = load_record(stage1, is_pruning=True)
    group_m = np.full(len(record.ids_m), -1)
    for group, places_k in enumerate(record.conflicts):
        group_m[places_k[record.part_m[places_k] != TEST]] = group
    conflicts = find_conflicts(group_m, record.labels_m, stage1.job.dataset.task)
    order_m = replace(record, conflicts=tuple(conflicts)).order_m
    is_suspect_m = record.judgement.is_wrong_m & record.is_train_m
    return rank_suspects(stage1, record.ids_m[order_m[is_suspect_m[order_m]]])


def rank_suspects(stage1: Stage1, ids_k: np.ndarray) -> np.ndarray:
    """Return numbers [n] that fall from 1 along these ids, and are 0 elsewhere."""
    suspicion_n = np.zeros(len(stage1.job.dataset.targets_n))
    suspicion_n[ids_k] = np.linspace(1, 0, len(ids_k), endpoint=False)
    return suspicion_n


def find_contradicted(stage1: Stage1) -> np.ndarray:
    """Return for which training samples [n] the model prefers another label, without what it has memorized."""
    record = load_record(stage1, is_pruning=True)
    return np.logical_and(record.index_by_id(record.judgement.is_contradicted_m), record.index_by_id(record.is_train_m))


def find_memorized(stage1: Stage1) -> np.ndarray:
    """Return which of the contradicted labels [n] seem right, and are predicted by the final model."""
    record = load_record(stage1, is_pruning=True)
    is_fitted_n = ~record.is_wrong_n & (record.margin_n > 0)
    return find_contradicted(stage1) & is_fitted_n
