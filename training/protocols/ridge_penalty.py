"""Choose the penalty of a ridge regression from its sums alone, although some samples may be copies of others.

Generalized cross-validation (Golub et al. 1979) needs no sample, only the eigenvalues of the features. It turns n
centred samples into n - 1 independent directions, and averages the errors that the regression leaves along them. The
smaller the penalty, the more the weakest directions count in this average.

A copy adds a direction in which features and targets hardly vary: the difference of the twins. Among the weakest
directions, a few such errors of zero make an exact fit look perfect. So the weakest directions are left out of the
average. They are chosen by the features alone, so the errors of the others remain a fair sample. As nothing is known
of the error along the directions that are left out, the penalty must be large enough to damp them.

The weakest 10 % of the directions are left out. For classification 60 % are tried too, and that penalty counts if it is
more than three times as large. This tolerates up to 50 % near duplicates in classification, and 10 % in regression,
even across owners. summary.json records the penalty under ``penalties``.

Legend: F features, C outputs, R directions in which the features vary, K of them that are kept, P penalties.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

import torch
from torch import Tensor

PENALTIES = torch.logspace(-7, 2, 46, dtype=torch.float64)  # for features of variance 1

# Shares of the directions that are left out. The larger one gives a rougher choice, which replaces the other only
# where that has collapsed. Regression targets may be free of noise, so there a tiny penalty is no sign of copies.
FEW_COPIES = 0.1
MANY_COPIES = 0.6
COLLAPSE = 3  # factor by which a collapsed penalty is too small

SMALLEST_EIGENVALUE = 1e-9  # below it, a direction is only rounding
MOST_REPEATS = 5  # of the average sample; with more, a low rank is blamed on features that depend on each other
AGREEMENT = 0.1  # variance of the targets between equal samples, as a share of that along the other directions
TIE = 1e-9  # relative difference of two errors that rounding may cause


@dataclass
class FeatureMoments:
    """Mean and deviation of the features, and the covariance [F, F] of standardized ones, over ``n`` samples."""

    n: Tensor
    mean_F: Tensor
    std_F: Tensor
    covariance_FF: Tensor


@dataclass
class TargetMoments:
    """Mean and variance of the targets, and their covariance with standardized features."""

    mean_C: Tensor
    variance_C: Tensor
    products_FC: Tensor


@dataclass
class Directions:
    """The directions in the space of the samples. Along R of them the features vary, the strongest first: each has an
    eigenvalue and explains some variance of the targets. The others are flat, and share the unexplained variance."""

    eigenvalues_R: Tensor
    explained_R: Tensor
    num_flat: int
    unexplained: float


@torch.no_grad()
def choose_penalty(of_features: FeatureMoments, of_targets: TargetMoments, has_classes: bool = False) -> float:
    """Return the penalty with the least cross-validation error, whether or not samples have copies."""
    directions = find_directions(of_features, of_targets)
    if has_only_copies_in_flat_directions(directions, of_features):
        directions = replace(directions, num_flat=0)
    penalty = minimize_error(directions, of_features.n, FEW_COPIES)
    if not has_classes:
        return penalty
    rough_penalty = minimize_error(directions, of_features.n, MANY_COPIES)
    return rough_penalty if rough_penalty > COLLAPSE * penalty else penalty


def minimize_error(directions: Directions, n: Tensor, copy_share: float) -> float:
    """Return the best penalty for ``n`` samples, of which up to ``copy_share`` are copies. A tie goes to the larger."""
    eigenvalues_R = directions.eigenvalues_R
    num_kept = max(1, round((1 - copy_share) * (len(eigenvalues_R) + directions.num_flat)))
    errors_P = cross_validate(directions, num_kept)

    degrees_of_freedom_P = 1 + (eigenvalues_R / (eigenvalues_R + PENALTIES[:, None])).sum(1)
    is_allowed_P = degrees_of_freedom_P < n
    if num_kept < len(eigenvalues_R):
        is_allowed_P &= copy_share * eigenvalues_R[num_kept] <= PENALTIES
    if not is_allowed_P.any():
        return PENALTIES[-1].item()
    is_best_P = is_allowed_P & (errors_P <= (1 + TIE) * errors_P[is_allowed_P].min())
    return PENALTIES[is_best_P][-1].item()


def find_directions(of_features: FeatureMoments, of_targets: TargetMoments) -> Directions:
    """Split the variance of the targets by the eigenvectors of the features."""
    eigenvalues_F, vectors_FF = torch.linalg.eigh(of_features.covariance_FF)
    is_varying_F = eigenvalues_F > SMALLEST_EIGENVALUE
    eigenvalues_R = eigenvalues_F[is_varying_F].flip(0)
    products_RC = (vectors_FF.T @ of_targets.products_FC)[is_varying_F].flip(0)
    explained_R = products_RC.square().sum(1) / eigenvalues_R
    num_flat = max(0, round(of_features.n.item()) - 1 - len(eigenvalues_R))
    unexplained = max(0.0, (of_targets.variance_C.sum() - explained_R.sum()).item())
    return Directions(eigenvalues_R, explained_R, num_flat, unexplained)


def has_only_copies_in_flat_directions(directions: Directions, of_features: FeatureMoments) -> bool:
    """Return whether the flat directions come from equal samples: the features could vary in more directions than they
    do, and the targets hardly vary along the flat ones either."""
    rank = len(directions.eigenvalues_R)
    num_features = int(of_features.std_F.isfinite().sum())
    if rank == num_features or rank + directions.num_flat > MOST_REPEATS * rank:
        return False
    return directions.unexplained < AGREEMENT * directions.num_flat * directions.explained_R.median().item()


def cross_validate(directions: Directions, num_kept: int) -> Tensor:
    """Return the generalized cross-validation error [P] along the strongest directions, up to a factor."""
    eigenvalues_K = directions.eigenvalues_R[:num_kept]
    num_kept_flat = num_kept - len(eigenvalues_K)
    unfitted_PK = PENALTIES[:, None] / (eigenvalues_K + PENALTIES[:, None])
    residuals_P = unfitted_PK.square() @ directions.explained_R[:num_kept]
    residuals_P += directions.unexplained * num_kept_flat / max(1, directions.num_flat)
    return residuals_P / (unfitted_PK.sum(1) + num_kept_flat).square()


def estimate_error(residual_C: Tensor, share: Tensor) -> Tensor:
    """Return the generalized cross-validation error from the mean squared residual [C], and the degrees of freedom as a
    ``share`` of the samples."""
    return residual_C.clamp(min=1e-12) / (1 - share).square()
