"""Filter a run's samples with cleanlab, from the probabilities of a three-fold cross-validation of the same training.

Legend: m training samples, k of a fold, C classes, D floats a row.
"""

from __future__ import annotations

import importlib

import torch
from torch import Tensor

from decentralized.scoring.stage1 import Stage1
from decentralized.workers.evaluation import compute_outputs

FOLDS = 3


def filter_samples(stage1: Stage1) -> Tensor:
    """Return the ids of the training samples that cleanlab keeps."""
    find_label_issues = importlib.import_module("cleanlab.filter").find_label_issues
    job, ids_m = stage1.job, stage1.job.train_ids
    probabilities_mC = torch.zeros(len(ids_m), job.dataset.task.num_outputs)
    for fold in range(FOLDS):
        is_held_m = torch.arange(len(ids_m)) % FOLDS == fold
        model_1D = stage1.retrain_on(ids_m[~is_held_m]).run.final().mean(0, keepdim=True)
        outputs_kC = compute_outputs(job.engine, model_1D, job.samples, ids_m[is_held_m])[0]
        probabilities_mC[is_held_m] = outputs_kC.float().softmax(1).cpu()
    is_issue_m = find_label_issues(job.dataset.targets_n[ids_m].numpy(), probabilities_mC.numpy(), n_jobs=1)
    return ids_m[~torch.from_numpy(is_issue_m)]
