"""Coverage-centric coreset selection (CCS; Zheng et al., ICLR 2023, arXiv 2210.15809), by each worker for itself.

Legend: S states, n samples of the data set, m training samples, k samples of a worker, C classes.
"""

from __future__ import annotations

import numpy as np
import torch
from scipy.special import softmax
from torch import Tensor

from decentralized.pruning.rules.score_strata import draw_from_strata
from decentralized.training.labels.checked_run import prepare_check
from decentralized.training.labels.model_outputs import collect_outputs
from decentralized.training.scoring.stage1 import Stage1
from decentralized.utils.random import numpy_rng


def measure_margins(stage1: Stage1) -> np.ndarray:
    """Return the area under the margin [n]: by how much the label leads the next class, in the mean of training."""
    ids_m, labels_n = stage1.job.train_ids.numpy(), stage1.job.dataset.targets_n.numpy()
    run = prepare_check(stage1.read_finished_run())
    probabilities_SmC = softmax(collect_outputs(run, has_test=False)[:, : len(ids_m)], 2)
    is_label_mC = labels_n[ids_m, None] == np.arange(probabilities_SmC.shape[2])
    margins_n = np.zeros(len(labels_n))
    margins_n[ids_m] = (probabilities_SmC[:, is_label_mC] - np.where(is_label_mC, 0, probabilities_SmC).max(2)).mean(0)
    return margins_n


def select_by_ccs(stage1: Stage1, margins_n: np.ndarray, ratio: float, cutoff: float) -> Tensor:
    """Return the ids that the workers keep. ``cutoff``: the share of their hardest samples that they remove first."""
    generator = numpy_rng(stage1.config.seed, "ccs")
    shards = (shard.numpy() for shard in stage1.job.shards)
    kept = [ids[draw_evenly(margins_n[ids], round(ratio * len(ids)), cutoff, generator)] for ids in shards]
    return torch.from_numpy(np.sort(np.concatenate(kept)))


def draw_evenly(margins_k: np.ndarray, count: int, cutoff: float, generator: np.random.Generator) -> np.ndarray:
    """Return the places of ``count`` samples, as evenly from ranges of the margin as these have samples."""
    easy = np.argsort(margins_k, kind="stable")[min(int(cutoff * len(margins_k)), len(margins_k) - count) :]
    return easy[draw_from_strata(margins_k[easy], count, generator)]
