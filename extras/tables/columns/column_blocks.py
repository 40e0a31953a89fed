"""Stack columns into blocks, so that one call of NumPy treats many columns of a wide table.

Legend: K columns of a block, R rows, S small whole numbers.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping

import numpy as np
import pandas as pd

BLOCK_CELLS = 2**15  # a block and the arrays made of it stay in the processor's cache
SMALL = 256  # whole numbers that fit into a byte


def stack_columns(
    values: Mapping[str, np.ndarray], number_texts: Callable[[np.ndarray], np.ndarray] | None = None
) -> Iterator[tuple[list[str], np.ndarray]]:
    """Yield the names and the floats [K, R] of some columns at a time, in their order.

    ``number_texts`` turns a column of categories into numbers. Without it, such columns are left out."""
    names = [name for name, values_R in values.items() if number_texts or values_R.dtype != object]
    if not names:
        return
    block_size = BLOCK_CELLS // max(1, len(values[names[0]])) + 1
    for start in range(0, len(names), block_size):
        block_names = names[start : start + block_size]
        columns = [values[name] for name in block_names]
        numbers = [number_texts(one) if number_texts and one.dtype == object else one for one in columns]
        yield block_names, np.array(numbers, dtype=np.float64)


def is_varying(values_R: np.ndarray) -> bool:
    """Return whether a column has different values. A missing value counts as one."""
    first_values = {value for value in values_R[:8].tolist() if value == value}  # they settle most columns
    return len(first_values) > 1 or len(pd.unique(values_R)) > 1


def rank_values(values_KR: np.ndarray) -> np.ndarray:
    """Return how many different values of its column are smaller than each value [K, R]. NaN is the largest value."""
    small_KR = values_KR.clip(0, SMALL - 1)
    if not np.isnan(small_KR).any() and (small_KR.astype(np.uint8) == values_KR).all():  # counts need no sorting
        return _rank_counts(small_KR.astype(np.uint8))
    values_KR = np.where(np.isnan(values_KR), np.inf, values_KR)
    order_KR = np.argsort(values_KR)
    sorted_KR = np.take_along_axis(values_KR, order_KR, axis=1)
    rank_KR = np.zeros(values_KR.shape, np.min_scalar_type(values_KR.shape[1]))  # NumPy sorts small types fastest
    np.put_along_axis(rank_KR, order_KR[:, 1:], np.cumsum(sorted_KR[:, 1:] != sorted_KR[:, :-1], axis=1), axis=1)
    return rank_KR


def _rank_counts(counts_KR: np.ndarray) -> np.ndarray:
    """Return the result of :func:`rank_values` for bytes."""
    place_KR = SMALL * np.arange(len(counts_KR))[:, None] + counts_KR
    is_used_KS = np.bincount(place_KR.ravel(), minlength=SMALL * len(counts_KR)).reshape(-1, SMALL) > 0
    return (is_used_KS.cumsum(1) - 1).astype(np.uint8).take(place_KR)
