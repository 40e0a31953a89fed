"""How algorithms worked in older formats (utils/stored/formats.py).

Formats 5 to 8 choose the penalty of ``ridge`` by plain generalized cross-validation, which copies of samples mislead.

Legend: F features, C outputs.
"""

from __future__ import annotations

import torch

from decentralized.training.protocols.ridge_penalty import PENALTIES, FeatureMoments, TargetMoments, estimate_error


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
