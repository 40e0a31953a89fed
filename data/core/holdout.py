"""Draw the validation set and subsets of the training samples, stratified by class."""

from __future__ import annotations

import numpy as np
import torch
from torch import Tensor

from decentralized.data.core.arrays import Arrays
from decentralized.utils.errors import UsageError
from decentralized.utils.random import hash64


def validation_split(dataset: Arrays, fraction: float, seed: int) -> tuple[Tensor, Tensor]:
    """(train_ids, val_ids), sorted int64, disjoint: as the data set itself says; or stratified and drawn by seed; or,
    where samples have an order, the latest ``fraction`` for validation, and for training what shares no data with it.
    """
    if dataset.val_n is not None:
        return (~dataset.val_n).nonzero().squeeze(1), dataset.val_n.nonzero().squeeze(1)
    if dataset.group_n is not None:
        return split_groups(dataset.task.strata(dataset.targets_n), dataset.group_n, fraction, seed)
    if dataset.order_n is None:
        return split_validation(dataset.task.strata(dataset.targets_n), fraction, seed)
    order_n = dataset.order_n
    first = order_n.sort().values[min(len(order_n) - 1, int((1 - fraction) * len(order_n)))]
    train_ids, val_ids = ((part).nonzero().squeeze(1) for part in (order_n <= first - dataset.gap, order_n >= first))
    if len(train_ids) == 0:
        raise UsageError(
            f"--val_fraction {fraction:g} leaves no training sample before the validation period: use a smaller "
            "fraction or a longer series"
        )
    return train_ids, val_ids


def split_validation(labels_n: Tensor, fraction: float, seed: int) -> tuple[Tensor, Tensor]:
    """Split sample ids 0..n-1 into (train_ids, val_ids), sorted int64, disjoint and complete.

    Of each class with c samples round(fraction * c) go to validation; of a class with two or more, at least
    one goes to each side; a single sample stays in train. A pure function of (labels, fraction, seed).
    Raises UsageError where nothing can go to validation.
    """
    if not 0 < fraction < 1:
        raise UsageError(f"--val_fraction must be between 0 and 1, not {fraction}")
    place_n, size_n = _places_in_class(labels_n, _ranks(labels_n, seed))
    in_val_n = place_n < _stratified(size_n, fraction)
    if not in_val_n.any():
        raise UsageError("cannot hold out validation samples: no class has two samples. Add training samples")
    return (~in_val_n).nonzero().squeeze(1), in_val_n.nonzero().squeeze(1)


def split_groups(labels_n: Tensor, group_n: Tensor, fraction: float, seed: int) -> tuple[Tensor, Tensor]:
    """Split sample ids as :func:`split_validation` does, but in whole groups: ``fraction`` of these is held out, by the
    class of their first sample. Raises UsageError where there is only one."""
    groups, first_ids = np.unique(group_n.numpy(), return_index=True)
    if len(groups) < 2:
        raise UsageError("--group_column has too few values to hold out whole groups for testing and validation")
    count = min(max(1, round(fraction * len(groups))), len(groups) - 1)
    is_held_n = torch.isin(group_n, torch.from_numpy(groups)[subset(labels_n[first_ids], count, seed)])
    return (~is_held_n).nonzero().squeeze(1), is_held_n.nonzero().squeeze(1)


def subset(labels_n: Tensor, count: int, seed: int) -> Tensor:
    """Sorted ids of ``count`` samples (all, if there are no more), each class with its share of them.

    These are the samples that :func:`split_validation` draws for the fraction count / n. Its rounding may give
    some too many or too few: then those that add most to their class's share go first, or come last.
    """
    n = len(labels_n)
    if count >= n:
        return torch.arange(n)
    rank_n = _ranks(labels_n, seed)
    place_n, size_n = _places_in_class(labels_n, rank_n)
    drawn_n = place_n < _stratified(size_n, count / n)
    share_n = (place_n + 0.5) / size_n  # Sainte-Lague's rule: the next seat goes to the smallest
    order = np.lexsort((rank_n, share_n, place_n > 0, ~drawn_n))  # by the last key first
    return torch.from_numpy(order[:count]).sort().values


def _ranks(labels_n: Tensor, seed: int) -> Tensor:
    return hash64("validation", seed, torch.arange(len(labels_n)))


def _places_in_class(labels_n: Tensor, rank_n: Tensor) -> tuple[Tensor, Tensor]:
    """Each sample's place in its class by rank, from 0, and the size of its class: int64 [n], [n]."""
    place_n, size_n = torch.empty_like(labels_n), torch.empty_like(labels_n)
    for label in labels_n.unique():
        ids = (labels_n == label).nonzero().squeeze(1)
        place_n[ids[rank_n[ids].argsort(stable=True)]] = torch.arange(len(ids))
        size_n[ids] = len(ids)
    return place_n, size_n


def _stratified(size_n: Tensor, fraction: float) -> Tensor:
    """How many samples of a class of this size are the fraction: of two or more at least one, and never all."""
    return torch.minimum((fraction * size_n.double()).round().clamp(min=1), size_n - 1)
