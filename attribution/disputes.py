"""Find owners who share one mistake: they give the samples of one class the label of another.

Validation rows that are drawn from the owners' data cannot show this, since such owners vouch for each other. But their
class means do, in the inputs of the last layer. However unequal the shards are, a class has the same mean everywhere.
An owner that calls fives threes has a mean of "3" that lies on the way to the other owners' means of "5".

Sites with different inputs differ in all their classes. So a dispute counts only if the owners agree on the other ones.

Distances are in standard deviations within a class. A mean of few samples is noisy in every direction, so the expected
noise is subtracted from all squared distances.

Legend: m training samples, B of a batch, F features, G groups (an owner's samples with one label), K of one label.
"""

from __future__ import annotations

from collections.abc import Iterator
from statistics import median
from typing import NamedTuple

import torch
from torch import Tensor

FEWEST_SAMPLES = 5  # of a group
SHRINKAGE = 0.1  # of the covariance, in mean variances; without it, rarely active features would decide
SMALLEST_DISTANCE = 3.0  # between two classes; owners may well disagree about closer ones
SMALLEST_SHARE = 0.2  # of the way to the other class; twice that where no third class shows that the sites are alike
LARGEST_SPREAD = 1.0  # of the owners' means of another class, squared
SMALLEST_COSINE = 0.8  # to that way; a third class at the same distance gives 0.5
SIGNIFICANCE = 5.0  # standard errors, since all pairs of groups are tried
MINORITY = 2 / 3  # owners for each opponent, at most


class Dispute(NamedTuple):
    """Say that some ``owners`` give a ``label`` to samples that their ``opponents`` give the ``other_label``."""

    owners: list[int]
    label: int
    opponents: list[int]
    other_label: int
    is_minority: bool  # the opponents are clearly more, and most owners agree on what the label means


class Groups(NamedTuple):
    """Hold the whitened mean of each group. ``noise``: the squared length of one sample's deviation from its mean."""

    means_GF: Tensor
    owner_G: Tensor
    label_G: Tensor
    size_G: Tensor
    noise: float


def find_disputes(batches: Iterator[Tensor], owner_m: Tensor, label_m: Tensor) -> list[Dispute]:
    """Return the mistakes that several owners share, those of minorities first. ``batches``: the features [B, F] of the
    samples in their order. A sample with the owner -1 does not count."""
    groups = measure_groups(batches, owner_m, label_m)
    spreads = {label: measure_spread(groups, label) for label in groups.label_G.unique().tolist()}
    share = SMALLEST_SHARE if len(spreads) > 2 else 2 * SMALLEST_SHARE
    disputes = []
    for label in spreads:
        for is_reference_K in split_owners(groups, label):
            for dispute in compare_owners(groups, label, is_reference_K, share):
                others = [spread for other, spread in spreads.items() if other not in (label, dispute.other_label)]
                if len(dispute.owners) > 1 and median(others or [0]) <= LARGEST_SPREAD:
                    disputes.append(dispute)
    return sorted(disputes, key=lambda dispute: not dispute.is_minority)


def measure_groups(batches: Iterator[Tensor], owner_m: Tensor, label_m: Tensor) -> Groups:
    """Return the groups that are large enough, in one pass over the features."""
    keys_2G, group_m, size_G = torch.stack([owner_m, label_m]).unique(dim=1, return_inverse=True, return_counts=True)
    sums_GF = products_FF = torch.zeros(())
    start = 0
    for features_BF in batches:
        features_BF = features_BF.double().cpu()
        if not start:
            sums_GF = features_BF.new_zeros(len(size_G), features_BF.shape[1])
        sums_GF.index_add_(0, group_m[start : start + len(features_BF)], features_BF)
        products_FF = products_FF + features_BF.T @ features_BF
        start += len(features_BF)
    means_GF = sums_GF / size_G[:, None]
    covariance_FF = (products_FF - sums_GF.T @ means_GF) / max(1, len(owner_m) - len(size_G))
    variances_F, axes_FF = torch.linalg.eigh(covariance_FF)
    damped_F = variances_F.clamp(min=0) + SHRINKAGE * variances_F.mean().clamp(min=1e-12)
    is_large_G = (size_G >= FEWEST_SAMPLES) & (keys_2G[0] >= 0)
    whitened_GF = means_GF[is_large_G] @ axes_FF / damped_F.sqrt()
    owner_G, label_G = keys_2G[:, is_large_G]
    return Groups(whitened_GF, owner_G, label_G, size_G[is_large_G].double(), float((variances_F / damped_F).sum()))


def measure_spread(groups: Groups, label: int) -> float:
    """Return the mean squared distance of the owners' means of a label from their common mean."""
    means_KF, size_K = groups.means_GF[groups.label_G == label], groups.size_G[groups.label_G == label]
    squares_K = (means_KF - size_K @ means_KF / size_K.sum()).square().sum(1)
    return float((size_K @ squares_K - groups.noise * (len(size_K) - 1)) / size_K.sum())


def split_owners(groups: Groups, label: int) -> list[Tensor]:
    """Return the two sides [K] of the direction in which the means of a label differ most; none for a single group."""
    means_KF, size_K = groups.means_GF[groups.label_G == label], groups.size_G[groups.label_G == label]
    deviations_KF = size_K.sqrt()[:, None] * (means_KF - size_K @ means_KF / size_K.sum())
    is_above_K = torch.linalg.svd(deviations_KF, full_matrices=False).U[:, 0] > 0
    return [is_above_K, ~is_above_K] if 0 < is_above_K.sum() < len(size_K) else []


def compare_owners(groups: Groups, label: int, is_reference_K: Tensor, share: float) -> Iterator[Dispute]:
    """Yield the owners whose mean of a label lies this share of the way from the reference to that of another label."""
    is_own_G = groups.label_G == label
    means_KF, owner_K, size_K = groups.means_GF[is_own_G], groups.owner_G[is_own_G], groups.size_G[is_own_G]
    size = size_K[is_reference_K].sum()
    start_F = (size_K * is_reference_K) @ means_KF / size

    shifts_KF, ways_GF = means_KF - start_F, groups.means_GF - start_F
    squared_shift_K = shifts_KF.square().sum(1) - groups.noise * (1 / size + 1 / size_K)
    squared_way_G = ways_GF.square().sum(1) - groups.noise * (1 / size + 1 / groups.size_G)
    along_KG = (shifts_KF @ ways_GF.T - groups.noise / size) / squared_way_G.sqrt()
    is_on_way_KG = (
        (along_KG >= share * squared_way_G.sqrt())
        & (along_KG.square() >= SMALLEST_COSINE**2 * squared_shift_K[:, None])
        & (along_KG >= SIGNIFICANCE * (1 / size + 1 / size_K).sqrt()[:, None])
    )
    is_on_way_KG &= ~is_reference_K[:, None] & ~is_own_G & (squared_way_G >= SMALLEST_DISTANCE**2)
    for other_label in groups.label_G[is_on_way_KG.any(0)].unique().tolist():
        is_found_KG = is_on_way_KG & (groups.label_G == other_label)
        owners = owner_K[is_found_KG.any(1)].tolist()
        if opponents := [owner for owner in groups.owner_G[is_found_KG.any(0)].tolist() if owner not in owners]:
            # Where two classes are swapped, each side contradicts the other. Then all owners must have a vote.
            is_swap = not set(owners).isdisjoint(groups.owner_G[groups.label_G == other_label].tolist())
            voters = len(groups.owner_G.unique()) if is_swap else len(owner_K)
            is_outvoted = len(owners) <= MINORITY * len(opponents) and 2 * is_reference_K.sum() > voters
            yield Dispute(owners, label, opponents, other_label, bool(is_outvoted))
