"""Tell copies from samples that are equal by chance, as those of few numbers can be. A row has the numbers of one.

Legend: k rows, D distinct rows.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import chain

import numpy as np
import pandas as pd

from decentralized.data.core.digests import mix_digests
from decentralized.utils.wording import count_noun

FEWEST_DISTINCT = 20  # rows; fewer are the values of a category
RARE = (1.0, 0.01)  # equal rows that chance gives a row; the second limit finds a few copies among many such rows
USUAL = 0.6  # share from which on a value says little, as the zeros of a one-hot encoding do
BEYOND_CHANCE = 3  # times as many rows as chance explains must have an equal one


def number_copies(content_k: np.ndarray, columns: Iterable[np.ndarray]) -> np.ndarray:
    """Return a number for each row [k], from 0, that only its copies share. Equal rows share ``content_k``.

    Chance makes rows equal where the ``columns`` have few values. So the table has copies only if far more of its rare
    rows are repeated than chance explains."""
    _, first_D, place_k, size_D = np.unique(content_k, return_index=True, return_inverse=True, return_counts=True)
    alone_k = np.arange(len(content_k))
    if size_D.max() == 1 or len(size_D) < FEWEST_DISTINCT:
        return alone_k
    codes = [pd.factorize(values_k[first_D], use_na_sentinel=False)[0] for values_k in columns]
    expected_D = np.maximum(len(content_k) * estimate_chances(codes), estimate_twins(codes, size_D))
    for limit in RARE:
        is_rare_D = expected_D < limit
        repeated_count = int((size_D[is_rare_D] > 1).sum())
        if repeated_count <= BEYOND_CHANCE * -np.expm1(-expected_D[is_rare_D]).sum():
            continue
        # The more of the rare rows are copied, the likelier it is that the common ones are too.
        copy_odds = repeated_count / (is_rare_D.sum() - repeated_count + FEWEST_DISTINCT)
        is_copied_D = expected_D < max(limit, copy_odds)
        return np.unique(np.where(is_copied_D[place_k], first_D[place_k], alone_k), return_inverse=True)[1]
    return alone_k


def number_copies_with_target(content_k: np.ndarray, columns: Iterable[np.ndarray], target_k: np.ndarray) -> np.ndarray:
    """Return :func:`number_copies` for a regression, whose equal targets share ``target_k``.

    An equal target tells a copy from chance, unless it follows from the inputs, as in a price list."""
    with_target_k = mix_digests(content_k, target_k)
    if len(np.unique(with_target_k)) == len(np.unique(content_k)):
        return number_copies(content_k, columns)
    return number_copies(with_target_k, chain([target_k], columns))


def estimate_chances(codes: Sequence[np.ndarray]) -> np.ndarray:
    """Return the chance [D] of each distinct row if its columns were independent. ``codes`` number their values.

    A column that only repeats what others say does not count. That shows as long as these leave some rows equal."""
    chance_D = np.ones(len(codes[0]))
    prefix_D = np.zeros(len(chance_D), np.int64)  # numbers the combinations of the columns so far
    for code_D in sorted(codes, key=lambda code_D: (code_D.max(), code_D.tobytes())):
        longer_D = pd.factorize(prefix_D * len(code_D) + code_D)[0]
        is_repetition = longer_D.max() == prefix_D.max() < len(code_D) - 1
        if not is_repetition:
            share_D = np.bincount(code_D)[code_D] / len(code_D)
            chance_D *= np.where(share_D < USUAL, share_D, 1.0)
        prefix_D = longer_D
    return chance_D


def estimate_twins(codes: Sequence[np.ndarray], size_D: np.ndarray) -> np.ndarray:
    """Return how many rows would equal each distinct row [D] by chance, judging by those that differ from it in only
    one column. This holds where columns depend on each other, as the symptoms of a disease do."""
    digests = [mix_digests(np.full(len(code_D), k), code_D) for k, code_D in enumerate(codes)]
    row_digest_D = np.sum(digests, axis=0)
    twins_D = np.zeros(len(size_D))
    for code_D, digest_D in zip(codes, digests, strict=True):
        rest_D = pd.factorize(row_digest_D - digest_D)[0]
        near_count_D = np.bincount(rest_D, weights=size_D)[rest_D] - size_D
        same_count_D = np.bincount(code_D)[code_D]
        odds_D = same_count_D / np.maximum(len(code_D) - same_count_D, 1)
        twins_D = np.maximum(twins_D, near_count_D * odds_D)
    return twins_D


def say_copied_rows(count: int) -> list[str]:
    """Say that so many copies stay with their originals, if there are any."""
    if not count:
        return []
    return [f"copies stay on the side of their original in a drawn split: {count_noun(count, 'sample')}"]
