"""Read a graph that a program gives, or that a function of a user returns.

Accepted are an N x N matrix in any form (SciPy, NumPy, PyTorch, lists), a graph of networkx, and several of these,
which are used in turn, one a round. Their entries mean what they mean in a ``--topology_file``: rows that sum to 1 are
mixing weights, with row = receiver, and a matrix of 0 and 1 is an undirected graph, which gets Metropolis-Hastings
weights.

Legend: N workers.
"""

from __future__ import annotations

import inspect
import sys
import warnings
from collections.abc import Callable, Iterator
from typing import Any

import numpy as np
import scipy.sparse as sp

from decentralized.communication.matrix_checks import check_entries, check_square, say_direction
from decentralized.communication.mixing_weights import Matrices, metropolis_hastings
from decentralized.utils.errors import UsageError, in_short

FORMS = "an N x N matrix or a networkx graph, or a tuple of these that are used in turn"
ROUNDING = 1e-9  # rows that sum to 1 up to this are not rescaled


def read_graph(given: object, num_workers: int, name: str = "the graph") -> Matrices:
    """Return the mixing matrices of a graph, one for each round of its period. Raises :class:`UsageError` where it is
    not one of ``num_workers`` workers; ``name`` is what the error calls it."""
    if isinstance(given, Iterator):
        given = tuple(given)
    rounds: Any = [given] if count_dimensions(given) == 2 else given
    if count_dimensions(rounds) != 3 or len(rounds) == 0:
        found = getattr(given, "shape", None)
        kind = f"an array of shape {tuple(found)}" if found is not None else f"of the type {type(given).__name__}"
        raise UsageError(f"{name} is {kind}; it must be {FORMS}.")
    return tuple(read_matrix(one, num_workers, name) for one in rounds)


def read_matrix(given: Any, num_workers: int, name: str) -> sp.csr_array:
    """Return the mixing matrix of a single round."""
    is_graph = is_networkx_graph(given)
    matrix = read_networkx(given, name) if is_graph else read_entries(given, name)
    check_square(name, matrix.shape, num_workers)
    if not is_graph and (matrix.data >= 0).all() and np.abs(matrix.sum(axis=1) - 1).max() <= ROUNDING:
        if (matrix.data == 1).all() and matrix.diagonal().sum() < num_workers and (matrix != matrix.T).nnz == 0:
            warnings.warn(
                f"{name}: each row has a single 1, so workers exchange their parameters but never average them: use "
                "weights such as 0.5, or a networkx graph, which gets weights automatically",
                stacklevel=2,
            )
        return matrix
    matrix, is_weighted = check_entries(name, matrix)
    if is_graph:
        say_direction(name, matrix, "since the source of an edge receives; graph.reverse() turns all edges")
    return matrix if is_weighted else metropolis_hastings(matrix)


def count_dimensions(given: Any) -> int:
    """Return 2 for a matrix or a graph, 3 for several of them."""
    if is_networkx_graph(given):
        return 2
    if isinstance(given, list | tuple):
        return 1 + (count_dimensions(given[0]) if given else 0)
    return getattr(given, "ndim", 0)


def is_networkx_graph(given: object) -> bool:
    """Return whether this is a graph of networkx, which is not imported for it."""
    networkx = sys.modules.get("networkx")
    return networkx is not None and isinstance(given, networkx.Graph)


def read_networkx(graph: Any, name: str) -> sp.csr_array:
    """Return the adjacency matrix of a graph of networkx, with the weights of its edges if it has some. An edge from i
    to j means that i receives from j, as in an edge list. Worker k is the k-th node, in the order of their numbers, or
    in that of the graph where they have names."""
    networkx = sys.modules["networkx"]
    nodes = list(graph)
    if all(isinstance(node, int | np.integer) for node in nodes):
        nodes.sort()
    if not nodes:
        return sp.csr_array((0, 0))
    try:
        # As a DiGraph, parallel edges are one.
        return networkx.to_scipy_sparse_array(networkx.DiGraph(graph), nodelist=nodes, dtype=np.float64)
    except (TypeError, ValueError) as error:
        raise UsageError(f"{name}: the weights of edges must be numbers ({in_short(error)}).") from error


def read_entries(given: Any, name: str) -> sp.csr_array:
    """Return a matrix of any form as a sparse one."""
    if hasattr(given, "detach"):  # a tensor, which may need gradients, be sparse or on a GPU
        given = given.detach().cpu().to_dense().double().numpy()
    try:
        matrix = given if sp.issparse(given) else np.asarray(given)
    except ValueError as error:  # rows of different lengths
        raise UsageError(f"{name}: {in_short(error)}; it must be {FORMS}.") from error
    if matrix.dtype.kind not in "biuf":
        raise UsageError(f"{name}: entries must be real numbers, not {matrix.dtype.name}.")
    return sp.csr_array(matrix, dtype=np.float64)


def call_graph(function: Callable[..., object], num_workers: int, name: str, **options: object) -> object:
    """Return what a function makes of the number of workers, for which its first argument may have a name of its own,
    and of those ``options`` that it takes."""
    takes = inspect.signature(function).parameters
    offered = {"num_workers": num_workers, **options}
    needed = [
        argument.name
        for argument in takes.values()
        if argument.default is argument.empty
        and argument.kind not in (argument.VAR_POSITIONAL, argument.VAR_KEYWORD)
        and (argument.name not in offered or argument.kind is argument.POSITIONAL_ONLY)
    ]
    first = (num_workers,) if needed and needed == list(takes)[:1] else ()
    if needed and not first:
        raise UsageError(
            f"{name}: the function needs the argument '{needed[-1]}', which is not available. Available: "
            f"{', '.join(offered)}."
        )
    # Functions of networkx take no further options, though they have **backend_kwargs.
    takes_all = any(a.kind is a.VAR_KEYWORD and a.name != "backend_kwargs" for a in takes.values())
    return function(*first, **{k: v for k, v in offered.items() if (takes_all or k in takes) and k not in needed})
