"""Check a matrix that the user has given as a graph, in a file or as an object."""

from __future__ import annotations

import numpy as np
import scipy.sparse as sp

from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import say_once

DIRECTION = "since the row, first number or source receives; columns named sender and receiver choose the direction"
ROW_SUM_TOLERANCE = 1e-5  # weights printed with six digits pass: three times 0.333333 is off by 1e-6


def say_direction(name: str, matrix: sp.csr_array, reason: str) -> None:
    """Say who sends to whom on an edge of a directed graph, since tools differ in this."""
    links = matrix > 0
    has_unit_sums = all(np.abs(matrix.sum(axis=axis) - 1).max() <= ROW_SUM_TOLERANCE for axis in (0, 1))
    if (links != links.T).nnz == 0 and not has_unit_sums:  # all edges go both ways, and the sums show who receives
        return
    excess = sp.coo_array(matrix - matrix.T)
    if excess.data.max(initial=0) > ROW_SUM_TOLERANCE:
        receiver, sender = (int(ends[excess.data.argmax()]) for ends in (excess.row, excess.col))
        weight = matrix[receiver, sender]
        say_once(f"{name} is directed: worker {sender} sends to worker {receiver} (weight {weight:.3g}), {reason}")


def check_square(name: str, shape: tuple[int, ...], num_workers: int) -> None:
    """Refuse a matrix that is not one of N x N. ``name``: what the error calls it."""
    if len(shape) != 2 or shape[0] != shape[1]:
        size = " x ".join(map(str, shape)) or "one number"
        raise UsageError(f"{name}: the matrix is {size}, but must be square, with one row per worker.")
    if shape[0] != num_workers:
        raise UsageError(f"{name} has {shape[0]} workers, but --num_workers is {num_workers}: make them equal.")


def check_entries(name: str, matrix: sp.csr_array) -> tuple[sp.csr_array, bool]:
    """Return (matrix, weighted) as :func:`read_topology_file` does. Refuse entries that are neither those of a graph
    nor mixing weights. ``name``: what the error calls the matrix."""
    if not np.isfinite(matrix.data).all():
        raise UsageError(f"{name}: entries must be finite numbers.")
    matrix.eliminate_zeros()

    if (matrix.data == 1).all():
        if (matrix != matrix.T).nnz:
            raise UsageError(
                f"{name}: a matrix of zeros and ones is an undirected graph and must be symmetric; for directed edges "
                "use weights whose rows sum to 1."
            )
        return matrix, False
    return _check_weights(name, matrix), True


def normalize_rows(matrix: sp.csr_array) -> sp.csr_array:
    """Return a matrix whose rows sum to 1."""
    return sp.csr_array(sp.diags_array(1 / matrix.sum(axis=1)) @ matrix)


def _check_weights(name: str, matrix: sp.csr_array) -> sp.csr_array:
    if (matrix.data < 0).any():
        raise UsageError(f"{name}: mixing weights must not be negative.")
    with np.errstate(over="ignore"):  # an infinite sum is refused like any other
        sums_N = matrix.sum(axis=1)
        has_unit_columns = np.abs(matrix.sum(axis=0) - 1).max() <= ROW_SUM_TOLERANCE
    worst = int(np.abs(sums_N - 1).argmax())
    if abs(sums_N[worst] - 1) > ROW_SUM_TOLERANCE:
        if has_unit_columns and sums_N.all():
            return sp.csr_array(normalize_rows(matrix.T).T)
        raise UsageError(
            f"{name}: the weights of row {worst} sum to {sums_N[worst]:.9g} instead of 1 (row = receiver, including "
            "its own weight). Use only 0 and 1 for an unweighted graph."
        )
    return normalize_rows(matrix)
