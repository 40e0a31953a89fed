"""Decide whether ``--train_ratio auto`` hands back stage 1, because its stage 2 has done harm.

Removing hard samples with right labels makes a model overconfident, and no more accurate. The validation samples
decide, so that the test result stays a fair one. The rule needs only sums, which real owners can add up.

Legend: v validation samples.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np

from decentralized.pruning.stage2.paired_results import compare_counts


class ValidationSums(NamedTuple):
    """Hold the results of both stages, summed over the same validation samples."""

    samples: float
    stage1_loss: float
    stage2_loss: float
    won: float  # samples that only stage 2 gets right
    lost: float  # and those that only stage 1 gets right


def sum_validation(losses_2v: np.ndarray, hits_2v: np.ndarray) -> ValidationSums:
    """Return the sums of each sample's loss and hit. The first row is of stage 1, and the second of stage 2."""
    stage1_loss, stage2_loss = losses_2v.sum(1, dtype=np.float64).tolist()
    won = int(np.sum(hits_2v[1] & ~hits_2v[0]))
    lost = int(np.sum(hits_2v[0] & ~hits_2v[1]))
    return ValidationSums(losses_2v.shape[1], stage1_loss, stage2_loss, won, lost)


def should_fall_back(sums: ValidationSums) -> bool:
    """Return whether stage 2 has a higher validation loss than stage 1, and no clearly higher accuracy."""
    samples, won, lost = round(sums.samples), round(sums.won), round(sums.lost)
    if not samples or sums.stage2_loss <= sums.stage1_loss:
        return False
    _, least_gain, _ = compare_counts(won, lost, samples)
    return not least_gain > 0
