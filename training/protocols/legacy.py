"""How algorithms worked in older formats (utils/stored/formats.py).

Formats 5 to 8 choose the penalty of ``ridge`` by plain generalized cross-validation, which copies of samples mislead.
Formats 5 to 9 scale its outputs by a constant that holds only for accurate models, so noisy ones are overconfident.

Legend: F features, C outputs.
"""

from __future__ import annotations

import torch
from torch import Tensor

from decentralized.training.protocols.ridge_penalty import PENALTIES, FeatureMoments, TargetMoments, estimate_error

SMALLEST = 0.01  # mean and variance of a difference of outputs: few samples may be fitted without any error
OF_CLASS = 0.55  # of the squared error, in the output for the class of a sample: 0.46 to 0.5, and more in the tails


@torch.no_grad()
def choose_penalty(of_features: FeatureMoments, of_targets: TargetMoments) -> float:
    """Return the penalty with the least generalized cross-validation error (Golub et al. 1979). Other than the
    leave-one-out error, it follows from the sums alone, without another exchange of messages."""
    values_F, vectors_FF = torch.linalg.eigh(of_features.covariance_FF)
    values_F = values_F.clamp(min=0)
    squares_FC = (vectors_FF.T @ of_targets.products_FC).square()
    best, least = PENALTIES[-1].item(), torch.inf
    for penalty in PENALTIES.tolist():
        explained_C = (squares_FC * ((values_F + 2 * penalty) / (values_F + penalty).square())[:, None]).sum(0)
        share = (1 + (values_F / (values_F + penalty)).sum()) / of_features.n
        if share < 1:
            error = estimate_error(of_targets.variance_C - explained_C, share).sum().item()
            best, least = (penalty, error) if error < least else (best, least)
    return best


def choose_scale(C: int, hit: Tensor, error: Tensor) -> Tensor:
    """Return the factor that makes outputs for classes log probabilities, up to a constant.

    The output for the class of a sample exceeds another one by d, which is about normal, so that the log likelihood
    ratio of the two classes is 2 E[d] / Var[d] times the difference of their outputs. As outputs sum to 1, both moments
    follow from the squared error and the part of it that the class of the sample has."""
    if C == 1:
        return torch.ones(())
    of_class = 1 - 2 * (1 - hit) + OF_CLASS * error  # its mean square
    squares = ((C + 1) * of_class - 2 * hit + (1 - OF_CLASS) * error) / (C - 1)
    mean = (C * hit - 1) / (C - 1)
    return 2 * mean.clamp(min=SMALLEST) / (squares - mean.square()).clamp(min=SMALLEST)
