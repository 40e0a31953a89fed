"""``--wrong_labels``: train again without the training samples whose label seems wrong, or with the suggested labels.

    results/<run_name>/stage2_drop/           an ordinary run with --keep_samples
    results/<run_name>/stage2_drop_random/    its control: as many samples are lost at random
    results/<run_name>/stage2_relabel/        an ordinary run with --new_labels

Validation and test samples stay as they are, so that all stages are measured alike.

Legend: m samples of the check, k of them.
"""

from __future__ import annotations

from typing import Any

import numpy as np
import torch
from torch import Tensor

from decentralized.labels.checked_samples import can_refit
from decentralized.labels.sample_record import SampleRecord
from decentralized.pruning.retraining import train_and_compare
from decentralized.pruning.stage2.stage2_plan import plan_corrected_data
from decentralized.pruning.stage2.stage2_record import NewLabels, Origin, Stage2
from decentralized.scoring.stage1 import FinishedRun
from decentralized.training.core.new_labels import read_new_labels


def count_suspects(check: SampleRecord) -> int:
    """Return how many training samples are called wrong."""
    return int(check.is_wrong_n.sum())


def retrain_cleaned(run: FinishedRun, check: SampleRecord, action: str) -> dict[str, Any]:
    """Train stage 2 by an ``action``, drop or relabel, and return its comparison, which is also written."""
    if action == "relabel":
        comparison = train_and_compare(run, plan_corrected_data(run.job, suggest_labels(check)))
        if can_refit(check.run.job):
            from decentralized.extras.checked.refit.refitted_models import add_refits

            return add_refits(run, comparison)
        return comparison
    kept_ids = select_samples(check, check.trust_m)
    share = round(len(kept_ids) / len(run.job.train_ids), 4)
    return train_and_compare(run, Stage2(Origin(action, share, cleaning=action), kept_ids))


def select_samples(check: SampleRecord, trust_m: np.ndarray) -> Tensor:
    """Return the ids of the training samples to keep. Each worker loses as many as it has suspects, those with the
    least ``trust_m``, but keeps two for a batch."""
    kept = []
    for k in range(len(check.run.job.shards)):
        own = np.flatnonzero(check.worker_m == k)
        count = max(2, int((~check.judgement.is_wrong_m[own]).sum()))
        kept.append(check.ids_m[own[np.argsort(-trust_m[own], kind="stable")[:count]]])
    return torch.from_numpy(np.sort(np.concatenate(kept)))


def suggest_labels(check: SampleRecord) -> NewLabels:
    """Return the suggested labels, with those that the run had replaced itself."""
    job, is_train_m = check.run.job, check.is_train_m
    is_new_m = check.judgement.is_wrong_m & is_train_m
    if job.config.new_labels:
        replaced_k, _ = read_new_labels(job.config.new_labels, job.dataset)
        is_new_m |= np.isin(check.ids_m, replaced_k.numpy()) & is_train_m
    return NewLabels(torch.from_numpy(check.ids_m[is_new_m]), torch.from_numpy(check.judgement.suggested_m[is_new_m]))
