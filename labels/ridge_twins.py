"""Leave a sample out of a ridge regression together with its copies, which would otherwise vouch for its label.

The influence of a sample on the output for another is an entry of the hat matrix H. With whitened features V and
weights W, H = V V' W. Without a group of samples, their residuals r become (1 - H)^-1 r, by the block of this group.

Legend: m samples, k of them, b of them in a piece, F features, G = F + 1, C outputs.
"""

from __future__ import annotations

from collections.abc import Iterator

import numpy as np
import torch
from scipy.sparse import coo_array
from scipy.sparse.csgraph import connected_components
from torch import Tensor

from decentralized.labels.equal_samples import list_groups
from decentralized.training.protocols.ridge import Solution, add_ones
from decentralized.training.protocols.ridge_penalty import FeatureMoments

# A sample with less leverage hardly vouches for another. Leverages sum to G at most, which bounds the search for twins.
SMALLEST_LEVERAGE = 0.05
TWIN_COSINE = 0.9  # of whitened features, from which two samples are near copies
TWIN_DEVIATIONS = 10  # of the cosine of unrelated samples, which is large where the features have few directions
MOST_OF_WEIGHT = 0.5  # of all samples, in a group that is left out: the others must still make a model
PIECE = 1024  # samples that are compared with all others at once


def leave_twins_out(
    outputs_mC: Tensor,
    pieces: Iterator[tuple[Tensor, Tensor, Tensor]],
    leverage_m: Tensor,
    copy_group_m: np.ndarray,
    solution: Solution,
    moments: FeatureMoments,
    inverse_FF: Tensor,
) -> None:
    """Overwrite the outputs for samples that have twins with those of the regression without their whole group.
    ``pieces``: the features, targets and weights of all samples."""
    whitening_FF = torch.linalg.cholesky(inverse_FF)
    is_candidate_m = (leverage_m >= SMALLEST_LEVERAGE) | torch.from_numpy(copy_group_m >= 0)
    candidates = []
    start = 0
    for piece in pieces:
        is_candidate_b = is_candidate_m[start : start + len(piece[0])]
        candidates.append([part[is_candidate_b] for part in piece])
        start += len(is_candidate_b)
    features_kF, targets_kC, weights_k = (torch.cat(parts) for parts in zip(*candidates, strict=True))
    places_k = is_candidate_m.nonzero()[:, 0]

    scaled_kF = (features_kF - moments.mean_F) / moments.std_F
    whitened_kG = add_ones(scaled_kF @ whitening_FF) / moments.n.sqrt()
    residuals_kC = targets_kC - features_kF @ solution.weight_CF.T - solution.bias_C
    degrees_of_freedom = 1 + (inverse_FF * moments.covariance_FF).sum().item()
    for twins in group_twins(whitened_kG, leverage_m[places_k], copy_group_m[places_k.numpy()], degrees_of_freedom):
        if weights_k[twins].sum() > MOST_OF_WEIGHT * moments.n:
            continue
        errors = leave_group_out(whitened_kG[twins], weights_k[twins], residuals_kC[twins])
        outputs_mC[places_k[twins]] = targets_kC[twins] - errors


def group_twins(
    whitened_kG: Tensor, leverage_k: Tensor, copy_group_k: np.ndarray, degrees_of_freedom: float
) -> list[np.ndarray]:
    """Return the places of the samples in each group of twins: known copies, and samples with nearly equal features.
    ``copy_group_k``: the group of known copies that each sample is in, or -1."""
    pairs = list_links(copy_group_k)
    smallest_cosine = max(TWIN_COSINE, (1 + degrees_of_freedom / TWIN_DEVIATIONS**2) ** -0.5)
    influential = (leverage_k >= SMALLEST_LEVERAGE).nonzero()[:, 0]
    directions = torch.nn.functional.normalize(whitened_kG[influential]).float()
    for start in range(0, len(influential), PIECE):
        rows, columns = (directions[start : start + PIECE] @ directions.T > smallest_cosine).nonzero().T
        pairs.append(np.column_stack([influential[start + rows], influential[columns]]))

    return list_groups(connect_pairs(pairs, len(whitened_kG)))


def join_groups(first_m: np.ndarray, second_m: np.ndarray) -> np.ndarray:
    """Return groups [m] in which samples are together if either grouping links them. -1 stands for no group."""
    group_m = connect_pairs([*list_links(first_m), *list_links(second_m)], len(first_m))
    return np.where(np.bincount(group_m)[group_m] > 1, group_m, -1)


def list_links(group_k: np.ndarray) -> list[np.ndarray]:
    """List pairs of places that chain the samples of each group."""
    return [np.column_stack([places[:-1], places[1:]]) for places in list_groups(group_k)]


def connect_pairs(pairs: list[np.ndarray], k: int) -> np.ndarray:
    """Return the connected component [k] of each sample."""
    first, second = np.concatenate([np.zeros((0, 2), int), *pairs]).T
    return connected_components(coo_array((np.ones(len(first)), (first, second)), shape=(k, k)), directed=False)[1]


def leave_group_out(whitened_kG: Tensor, weights_k: Tensor, residuals_kC: Tensor) -> Tensor:
    """Return the residuals [k, C] of a group of samples in the regression without all of them.
    ``whitened_kG``: their whitened features, without weights."""
    k, G = whitened_kG.shape
    weighted_Gk = whitened_kG.T * weights_k
    if k <= G:
        return torch.linalg.solve(torch.eye(k) - whitened_kG @ weighted_Gk, residuals_kC)
    # The same by Woodbury's identity, so that a large group costs in proportion to its size.
    change_GC = torch.linalg.solve(torch.eye(G) - weighted_Gk @ whitened_kG, weighted_Gk @ residuals_kC)
    return residuals_kC + whitened_kG @ change_GC
