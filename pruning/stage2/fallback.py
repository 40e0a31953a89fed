"""Decide whether ``--train_ratio auto`` hands back stage 1, because its stage 2 has done harm.

Removing hard samples with right labels makes a model overconfident, and no more accurate. The validation samples
decide, so that the test result stays a fair one. The rule needs only sums, which real owners can add up.

The loss is Brier's: the squared error of the probabilities, which is at most 2. The cross-entropy has no bound. A few
wrong validation labels would dominate it, and count against the model that is rightly sure of the true class.

Legend: v validation samples, R models of a stage (several only where workers never average theirs), C classes.
"""

from __future__ import annotations

from typing import NamedTuple

from torch import Tensor
from torch.nn.functional import one_hot

from decentralized.pruning.stage2.paired_results import compare_counts


class ValidationSums(NamedTuple):
    """Hold the results of both stages, summed over the same validation samples."""

    samples: float
    stage1_loss: float
    stage2_loss: float
    won: float  # samples that only stage 2 gets right
    lost: float  # and those that only stage 1 gets right


def sum_validation(stage1_RvC: Tensor, stage2_RvC: Tensor, labels_v: Tensor) -> ValidationSums:
    """Return the sums of each sample's loss and hit, from the outputs of both stages."""
    labels_v = labels_v.cpu()
    stage1_loss, stage1_hits_v = _judge_outputs(stage1_RvC.cpu(), labels_v)
    stage2_loss, stage2_hits_v = _judge_outputs(stage2_RvC.cpu(), labels_v)
    won = int((stage2_hits_v & ~stage1_hits_v).sum())
    lost = int((stage1_hits_v & ~stage2_hits_v).sum())
    return ValidationSums(len(labels_v), stage1_loss, stage2_loss, won, lost)


def _judge_outputs(outputs_RvC: Tensor, labels_v: Tensor) -> tuple[float, Tensor]:
    """Return the sum of Brier's loss over the samples, and which of them [v] are predicted rightly."""
    errors_RvC = outputs_RvC.double().softmax(2) - one_hot(labels_v, outputs_RvC.shape[2])
    losses_v = errors_RvC.square().sum(2).mean(0)
    hits_v = outputs_RvC.mean(0).argmax(1) == labels_v
    return float(losses_v.sum()), hits_v


def should_fall_back(sums: ValidationSums) -> bool:
    """Return whether stage 2 has a higher Brier loss than stage 1, and no clearly higher accuracy."""
    samples, won, lost = round(sums.samples), round(sums.won), round(sums.lost)
    if not samples or sums.stage2_loss <= sums.stage1_loss:
        return False
    _, least_gain, _ = compare_counts(won, lost, samples)
    return not least_gain > 0
