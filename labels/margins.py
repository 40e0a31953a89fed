"""Measure the area under the margin (Pleiss et al., NeurIPS 2020), on probabilities as CCS has it.

Legend: S states, n samples of the data set, m training samples, C classes.
"""

from __future__ import annotations

import numpy as np
import torch
from scipy.special import softmax

from decentralized.labels.checked_run import prepare_check
from decentralized.labels.model_outputs import collect_outputs
from decentralized.scoring.score_cache import load_result
from decentralized.scoring.stage1 import Stage1
from decentralized.storage.folder_reader import RunFolder


def load_margins(stage1: Stage1) -> np.ndarray:
    """Return the stored margins [n]. Compute and store them where they are missing or damaged."""
    path = RunFolder(stage1.folder).influence_path / f"margins-{stage1.final_state[:12]}.safetensors"
    return load_result(stage1, path, "margins", lambda: torch.from_numpy(measure_margins(stage1))).numpy()


def measure_margins(stage1: Stage1) -> np.ndarray:
    """Return the area under the margin [n]: by how much the label leads the next class, in the mean of training."""
    ids_m, labels_n = stage1.job.train_ids.numpy(), stage1.job.dataset.targets_n.numpy()
    run = prepare_check(stage1)
    probabilities_SmC = softmax(collect_outputs(run, has_test=False)[:, : len(ids_m)], 2)
    is_label_mC = labels_n[ids_m, None] == np.arange(probabilities_SmC.shape[2])
    margins_n = np.zeros(len(labels_n))
    margins_n[ids_m] = (probabilities_SmC[:, is_label_mC] - np.where(is_label_mC, 0, probabilities_SmC).max(2)).mean(0)
    return margins_n
