"""Give each worker a shard of the training samples with its own mix of classes. Read next: workers/worker_vision.py.

Legend: N workers, C classes, n samples.
"""

from __future__ import annotations

import numpy as np

from decentralized.utils.errors import UsageError, spell_flags

MAX_DRAWS = 10_000  # flwr-datasets gives up after 11, which refuses usual skews; each takes a fraction of a millisecond
MOST_SHARES = 5 * 10**7  # numbers drawn in all, some seconds: fewer draws where there are many classes and workers
TRIED = 100  # draws that an alpha which an error message names has to do with


def dirichlet_partition(
    labels_n: np.ndarray,
    num_workers: int,
    alpha: float,
    seed: int,
    min_shard: int = 10,
    self_balancing: bool = False,
) -> list[np.ndarray]:
    """Split every class over the workers in proportions drawn from Dirichlet(alpha, ..., alpha).

    The method is that of Yurochkin et al. 2019 (arXiv:1905.12022), step for step as flwr-datasets'
    ``DirichletPartitioner`` does it, so the same labels, alpha and seed give the same shards there
    and here. A small alpha gives workers with few classes and shards of very different size; a large
    one approaches IID. Complete and disjoint.

    ``min_shard``: samples that every worker must get; draws are made until it holds, as there, but up to
    10,000 of them (with 0, a shard may be empty). ``self_balancing``: a worker that holds more than n / N samples
    gets none of the following classes (in the original code, not in the paper).

    Raises UsageError for alpha <= 0, and when no draw gives every worker ``min_shard`` samples.
    """
    labels_n = checked(labels_n, num_workers)
    n = len(labels_n)
    if not (alpha > 0 and np.isfinite(alpha)):
        raise UsageError(f"--alpha must be a positive number, not {alpha}: use 0.1 (skewed) to 100 (nearly IID).")
    if min_shard < 0:
        raise UsageError(f"--min_shard must be 0 or more, not {min_shard}.")
    if num_workers * min_shard > n:
        raise UsageError(
            f"{num_workers} workers with at least {min_shard} samples each (--min_shard) need "
            f"{num_workers * min_shard} training samples, but there are {n}: try --num_workers "
            f"{max(1, n // (2 * min_shard))}, or lower --min_shard."
        )

    members_of_class = [np.flatnonzero(labels_n == label) for label in np.unique(labels_n)]
    counts_C = np.array([len(members) for members in members_of_class])
    rng = np.random.default_rng(seed)  # one stream through all labels, draws and shuffles
    draws = min(MAX_DRAWS, max(TRIED, MOST_SHARES // (num_workers * len(counts_C))))
    ends_CN, smallest = _draw_until(rng, counts_C, num_workers, alpha, self_balancing, min_shard, draws)
    if smallest < min_shard:
        works = _advise_flags(counts_C, num_workers, alpha, seed, min_shard, self_balancing, smallest)
        raise UsageError(
            f"none of {draws:,} random partitions with --alpha {alpha:g} gave each of the {num_workers} workers at "
            f"least {min_shard} of the {n} samples (--min_shard): {works}."
        )
    pieces = [np.split(members, ends_N[:-1]) for members, ends_N in zip(members_of_class, ends_CN, strict=True)]
    shards = [np.concatenate(parts) for parts in zip(*pieces, strict=True)]
    for shard in shards:
        rng.shuffle(shard)
    return shards


def _draw_until(
    rng: np.random.Generator,
    counts_C: np.ndarray,
    num_workers: int,
    alpha: float,
    self_balancing: bool,
    min_shard: int,
    draws: int,
) -> tuple[np.ndarray, int]:
    """The first draw that leaves each worker ``min_shard`` samples, and the size of its smallest shard; where none
    does, the last one, and the largest such size of all."""
    largest = 0
    for _ in range(draws):
        ends_CN = _draw(rng, counts_C, num_workers, alpha, self_balancing)
        smallest = int(np.diff(ends_CN, axis=1, prepend=0).sum(0).min())
        if smallest >= min_shard:
            return ends_CN, smallest
        largest = max(largest, smallest)
    return ends_CN, largest


def _draw(
    rng: np.random.Generator, counts_C: np.ndarray, num_workers: int, alpha: float, self_balancing: bool
) -> np.ndarray:
    """One attempt: where the part of each worker ends in each class [C, N]."""
    shares_CN = rng.dirichlet(np.full(num_workers, float(alpha)), len(counts_C))
    if self_balancing:
        sizes_N = np.zeros(num_workers, dtype=np.int64)
        for share_N, count in zip(shares_CN, counts_C, strict=True):
            share_N[sizes_N > counts_C.sum() / num_workers] = 0.0
            total = np.cumsum(share_N)[-1]  # added left to right; np.sum's pairwise order rounds differently
            # All open workers drew exactly 0 (alpha << 1). flwr-datasets divides 0 by 0 there, and its
            # cast of NaN to int puts every cut at the start: the last worker gets the class, as here.
            share_N[:] = share_N / total if total > 0 else 0.0
            sizes_N += np.diff(_ends(share_N, count), prepend=0)
    return _ends(shares_CN, counts_C[:, None])


def _ends(shares: np.ndarray, count: np.ndarray) -> np.ndarray:
    """Where parts of these shares end [..., N]; the last one takes what rounding leaves."""
    ends = (np.cumsum(shares, -1) * count).astype(np.int64)
    ends[..., -1:] = count
    return ends


def equal_dirichlet_partition(labels_n: np.ndarray, num_workers: int, alpha: float, seed: int) -> list[np.ndarray]:
    """Shards of equal size with skewed classes: those of Dirichlet(alpha), one after the other and each sorted by
    class, cut into equal parts. Published comparisons of decentralized algorithms on CIFAR-10 split it like this
    (Vogels et al. 2021, arXiv 2110.04175, and their code). Complete and disjoint."""
    labels_n = checked(labels_n, num_workers)
    shards = dirichlet_partition(labels_n, num_workers, alpha, seed, min_shard=0)
    return np.array_split(np.concatenate([s[np.argsort(labels_n[s], kind="stable")] for s in shards]), num_workers)


def _advise_flags(
    counts_C: np.ndarray, num_workers: int, alpha: float, seed: int, min_shard: int, self_balancing: bool, smallest: int
) -> str:
    """Return flags with which every worker gets enough samples. ``smallest``: the best smallest shard so far."""

    def is_enough(workers: int, concentration: float) -> bool:
        rng = np.random.default_rng(seed)
        return _draw_until(rng, counts_C, workers, concentration, self_balancing, min_shard, TRIED)[1] >= min_shard

    ways = []
    for fewer in (num_workers // 2, num_workers // 4):
        if fewer and is_enough(fewer, alpha):
            ways.append(f"--num_workers {fewer}")
            break
    if smallest > 0:
        ways.append(f"--min_shard {smallest}")
    for larger in (float(f"{alpha * 2**k:.2g}") for k in range(1, 20)):
        if is_enough(num_workers, larger):
            ways.append(f"--alpha {larger:g}")
            break
    ways.append("--partition dirichlet_equal, whose shards have equal sizes")
    return spell_flags(f"use {' or '.join(ways)}")


def checked(labels_n: np.ndarray, num_workers: int) -> np.ndarray:
    """The labels as an array. Raises UsageError where there are fewer of them than workers."""
    labels_n = np.asarray(labels_n)
    if labels_n.ndim != 1:
        raise ValueError(f"labels must be one-dimensional, not {labels_n.shape}")
    if num_workers < 1:
        raise UsageError(f"--num_workers must be 1 or more, not {num_workers}.")
    if num_workers > len(labels_n):
        raise UsageError(
            f"--num_workers is {num_workers}, but there are only {len(labels_n)} training samples: lower --num_workers."
        )
    return labels_n
