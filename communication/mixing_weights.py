"""Make mixing matrices from the links of a graph. A row is a receiver, and its weights sum to 1.

Legend: N workers, E nonzero weights.
"""

from __future__ import annotations

import numpy as np
import scipy.sparse as sp

Matrices = tuple[sp.csr_array, ...]  # used in turn, one a round


def metropolis_hastings(adjacency: sp.sparray) -> sp.csr_array:
    """Weights for an undirected graph: W[i, j] = 1 / (1 + max(degree_i, degree_j)) on its edges, and the
    rest of each row on the diagonal: symmetric, doubly stochastic (Xiao & Boyd 2004,
    doi:10.1016/j.sysconle.2004.02.022). ``adjacency``: [N, N], symmetric; its diagonal and values are
    ignored."""
    pattern = sp.csr_array(adjacency, dtype=np.float64, copy=True)
    pattern.setdiag(0)
    pattern.eliminate_zeros()
    degree_N = np.diff(pattern.indptr)
    links = pattern.tocoo()
    weight_E = 1.0 / (1.0 + np.maximum(degree_N[links.row], degree_N[links.col]))
    weights = sp.csr_array((weight_E, (links.row, links.col)), shape=pattern.shape)
    return with_own_share(weights)


def with_own_share(weights: sp.csr_array) -> sp.csr_array:
    """The mixing matrix of these weights off the diagonal, [N, N]: what a row lacks of 1 is the worker's own share."""
    return make_canonical(weights + sp.diags_array(1.0 - weights.sum(axis=1)))


def make_canonical(matrix: sp.sparray) -> sp.csr_array:
    """Return a matrix in the one form that topologies store: sorted, without duplicates and without zeros."""
    matrix = sp.csr_array(matrix, dtype=np.float64)
    matrix.sum_duplicates()  # sorts the column indices as well
    matrix.eliminate_zeros()
    return matrix
