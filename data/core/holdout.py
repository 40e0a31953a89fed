"""Draw test sets, validation sets and subsets of the training samples, stratified by class.

The user's files and rows are drawn by a digest of their content: each class holds out the samples whose digests rank
first. A sample that is added, deleted or relabelled then shifts that border by about one sample. Built-in data sets and
arrays are drawn by the place of each sample.

Legend: n training samples, k samples to draw from, U units (a sample with its copies), G groups, C classes.
"""

from __future__ import annotations

import numpy as np
import torch
from torch import Tensor

from decentralized.data.core.arrays import Arrays
from decentralized.data.core.digests import separate_equal
from decentralized.data.core.near_copies import join_pairs
from decentralized.data.tasks.task import Task
from decentralized.utils.errors import UsageError
from decentralized.utils.random import hash64

TOO_FEW = "cannot hold out validation samples: no class has two samples. Add training samples"
FEWEST_IN_BINS = 50  # samples of a regression, below which one of each bin of values would be too many to hold out


class TooFewSamples(UsageError):
    """No sample can be held out without taking its class out of the training."""


def validation_split(dataset: Arrays, fraction: float, seed: int) -> tuple[Tensor, Tensor]:
    """(train_ids, val_ids), sorted int64, disjoint: as the data set itself says; or stratified and drawn by seed; or,
    where samples have an order, the latest ``fraction`` for validation, and for training what shares no data with it.
    """
    if dataset.val_n is not None:
        return (~dataset.val_n).nonzero().squeeze(1), dataset.val_n.nonzero().squeeze(1)
    if dataset.digest_n is not None:
        is_held_n = torch.from_numpy(_draw_validation(dataset, dataset.digest_n.numpy(), fraction, seed))
        return (~is_held_n).nonzero().squeeze(1), is_held_n.nonzero().squeeze(1)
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


def _draw_validation(dataset: Arrays, digest_n: np.ndarray, fraction: float, seed: int) -> np.ndarray:
    """Return which training samples are for validation, by their digests: bool [n]."""
    strata_n = choose_strata(dataset.task, dataset.targets_n).numpy()
    if dataset.group_n is not None:
        return draw_groups_by_name(strata_n, digest_n, fraction, seed)
    if not dataset.pictures or dataset.copies is None:
        return draw_by_content(strata_n, digest_n, fraction, seed)
    # Near copies stay together, and so do the images of a person, which share a digest.
    group_n = dataset.copies.group_n.numpy()
    copy_n = np.unique(np.where(group_n < 0, -1 - np.arange(len(group_n)), group_n), return_inverse=True)[1]
    _, first_ids, place_n = np.unique(digest_n, return_index=True, return_inverse=True)
    first_copy_n = copy_n[first_ids[place_n]]
    is_link_n = first_copy_n != copy_n
    unit_n = join_pairs(copy_n[is_link_n], first_copy_n[is_link_n], len(copy_n))[copy_n]
    return draw_by_content(strata_n, digest_n, fraction, seed, unit_n)


def choose_strata(task: Task, targets_k: Tensor) -> Tensor:
    """Return the classes that a draw by content keeps in proportion: int64 [k]. A small regression has only one."""
    if task.kind == "regression" and len(targets_k) < FEWEST_IN_BINS:
        return torch.zeros(len(targets_k), dtype=torch.int64)
    return task.strata(targets_k)


def draw_test_set(
    strata_k: np.ndarray, digest_k: np.ndarray, fraction: float, group_k: np.ndarray | None = None
) -> np.ndarray:
    """Return which samples are for testing: bool [k]. Where no class has two samples, as at a small owner of a team,
    classes do not count."""
    try:
        return draw_by_content(strata_k, digest_k, fraction, 0, group_k)
    except TooFewSamples:
        return draw_by_content(np.zeros_like(strata_k), digest_k, fraction, 0, group_k)


def draw_by_content(
    strata_k: np.ndarray, digest_k: np.ndarray, fraction: float, seed: int, group_k: np.ndarray | None = None
) -> np.ndarray:
    """Return which samples are held out: bool [k]. Without copies, as many of each class as :func:`split_validation`.

    Samples with the same ``group_k`` (by default, with the same digest) stay on one side. A group with over half of its
    class stays in training; it is divided only if the class has hardly any other samples to hold out.
    Raises UsageError where nothing can be held out.
    """
    _check_fraction(fraction)
    rank_k = hash64("content", seed, torch.from_numpy(separate_equal(digest_k))).numpy()
    unit_k = np.unique(digest_k if group_k is None else group_k, return_inverse=True)[1]
    class_U, size_U, class_size_U = _measure_units(strata_k, unit_k)
    is_divided_U = size_U > (1 - fraction / 2) * class_size_U
    if is_divided_U.any():
        unit_k = np.unique(np.where(is_divided_U[unit_k], -1 - np.arange(len(unit_k)), unit_k), return_inverse=True)[1]
        class_U, size_U, class_size_U = _measure_units(strata_k, unit_k)

    # A unit ranks by its smallest digest, so an equal copy does not move its original.
    smallest_U = np.full(len(size_U), np.iinfo(np.int64).max)
    np.minimum.at(smallest_U, unit_k, digest_k)
    rank_U = hash64("content", seed, torch.from_numpy(smallest_U)).numpy()
    is_single_k = size_U[unit_k] == 1
    rank_U[unit_k[is_single_k]] = rank_k[is_single_k]
    is_too_large_U = 2 * size_U > class_size_U
    order_U = np.lexsort((rank_U, is_too_large_U, class_U))  # by the last key first
    total_U = np.cumsum(size_U[order_U]) - size_U[order_U]
    before_U = np.empty_like(size_U)  # samples of its class that rank before a unit
    before_U[order_U] = total_U - total_U[np.searchsorted(class_U[order_U], class_U[order_U])]

    wanted_U = _stratified(torch.from_numpy(class_size_U), fraction).numpy()
    is_held_U = (before_U == 0) | (before_U + size_U / 2 < wanted_U)
    is_held_U &= ~is_too_large_U & (before_U + size_U < class_size_U)
    is_untrained_k = ~np.isin(strata_k, strata_k[~is_held_U[unit_k]])  # a class that only has copies of other classes
    is_held_U[unit_k[is_untrained_k]] = False
    if not is_held_U.any():
        raise TooFewSamples(TOO_FEW)
    return is_held_U[unit_k]


def _measure_units(strata_k: np.ndarray, unit_k: np.ndarray) -> tuple[np.ndarray, np.ndarray, np.ndarray]:
    """Return the class of each unit, its size, and the size of all units of that class: int64 [U] each."""
    class_U = _find_commonest(strata_k, unit_k)
    return class_U, np.bincount(unit_k), np.bincount(class_U[unit_k])[class_U]


def _find_commonest(strata_k: np.ndarray, group_k: np.ndarray) -> np.ndarray:
    """Return the commonest class of each group, of equally common ones the first: int64 [G]."""
    C = int(strata_k.max()) + 1
    pairs, counts = np.unique(group_k * C + strata_k, return_counts=True)
    pairs = pairs[np.lexsort((-counts, pairs // C))]
    return pairs[np.unique(pairs // C, return_index=True)[1]] % C


def draw_groups_by_name(strata_k: np.ndarray, digest_k: np.ndarray, fraction: float, seed: int) -> np.ndarray:
    """Return which samples are held out: bool [k], ``fraction`` of the groups. ``digest_k``: of each sample's group.

    Raises UsageError where there is only one group.
    """
    digest_G, group_k = np.unique(digest_k, return_inverse=True)
    class_G = torch.from_numpy(_find_commonest(strata_k, group_k))
    rank_G = hash64("content", seed, torch.from_numpy(digest_G))
    return np.isin(group_k, _take_first(class_G, rank_G, _count_held_groups(len(digest_G), fraction)).numpy())


def _count_held_groups(count: int, fraction: float) -> int:
    """Return how many of so many groups are held out: at least one, and never all."""
    if count < 2:
        raise UsageError("--group_column has too few values to hold out whole groups for testing and validation")
    return min(max(1, round(fraction * count)), count - 1)


def _check_fraction(fraction: float) -> None:
    if not 0 < fraction < 1:
        raise UsageError(f"--val_fraction must be between 0 and 1, not {fraction}")


def split_validation(labels_n: Tensor, fraction: float, seed: int) -> tuple[Tensor, Tensor]:
    """Split sample ids 0..n-1 into (train_ids, val_ids), sorted int64, disjoint and complete.

    Of each class with c samples round(fraction * c) go to validation; of a class with two or more, at least
    one goes to each side; a single sample stays in train. A pure function of (labels, fraction, seed).
    Raises UsageError where nothing can go to validation.
    """
    _check_fraction(fraction)
    place_n, size_n = _places_in_class(labels_n, _ranks(labels_n, seed))
    in_val_n = place_n < _stratified(size_n, fraction)
    if not in_val_n.any():
        raise TooFewSamples(TOO_FEW)
    return (~in_val_n).nonzero().squeeze(1), in_val_n.nonzero().squeeze(1)


def split_groups(labels_n: Tensor, group_n: Tensor, fraction: float, seed: int) -> tuple[Tensor, Tensor]:
    """Split sample ids as :func:`split_validation` does, but in whole groups: ``fraction`` of these is held out, by the
    class of their first sample. Raises UsageError where there is only one."""
    groups, first_ids = np.unique(group_n.numpy(), return_index=True)
    count = _count_held_groups(len(groups), fraction)
    is_held_n = torch.isin(group_n, torch.from_numpy(groups)[subset(labels_n[first_ids], count, seed)])
    return (~is_held_n).nonzero().squeeze(1), is_held_n.nonzero().squeeze(1)


def subset(labels_n: Tensor, count: int, seed: int) -> Tensor:
    """Sorted ids of ``count`` samples (all, if there are no more), each class with its share of them.

    These are the samples that :func:`split_validation` draws for the fraction count / n. Its rounding may give
    some too many or too few: then those that add most to their class's share go first, or come last.
    """
    if count >= len(labels_n):
        return torch.arange(len(labels_n))
    return _take_first(labels_n, _ranks(labels_n, seed), count)


def _take_first(labels_n: Tensor, rank_n: Tensor, count: int) -> Tensor:
    """Return the sorted ids of ``count`` samples: of each class its share, those that rank first."""
    n = len(labels_n)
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
