"""Graphs of a user's own, in every form that a function may return them in."""

from __future__ import annotations

import functools

import networkx
import numpy as np
import pytest
import scipy.sparse as sp
import torch

from decentralized import main
from decentralized.communication.graph_objects import read_graph
from decentralized.communication.mixing_weights import metropolis_hastings
from decentralized.communication.topology import build_topology
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import TOPOLOGIES
from tests.command import arguments, refused

pytestmark = pytest.mark.numpy1  # also runs with NumPy 1

WEIGHTS = np.array([[0.5, 0.25, 0.25], [0.0, 0.5, 0.5], [0.75, 0.0, 0.25]])
PATH = np.array([[0, 1, 0], [1, 0, 1], [0, 1, 0]])
LINE = build_topology("line", 3).mixing(0).toarray()


def dense(given, num_workers=3):
    return [matrix.toarray() for matrix in read_graph(given, num_workers)]


# ---- matrices -------------------------------------------------------------------------------------------------------

FORMS = {
    "lists": np.ndarray.tolist, "tuples": lambda m: tuple(map(tuple, m.tolist())), "NumPy": np.array,
    "rows": list, "float32": lambda m: m.astype(np.float32), "tensor": torch.tensor,
    "gradients": lambda m: torch.tensor(m, dtype=torch.float64, requires_grad=True),
    "sparse tensor": lambda m: torch.tensor(m).to_sparse(),
    "csr_array": sp.csr_array, "csr_matrix": sp.csr_matrix, "coo": sp.coo_array, "lil": sp.lil_array,
    "dok": sp.dok_array,
}  # fmt: skip


@pytest.mark.parametrize("form", FORMS)
def test_a_matrix_of_any_form(form):
    for matrix, weights in (WEIGHTS, WEIGHTS), (PATH, LINE):
        given = FORMS[form](matrix)
        for several in given, (given,), [given, given], iter([given]):
            for read in dense(several):
                np.testing.assert_array_equal(read, weights)
    np.testing.assert_array_equal(dense(np.stack([WEIGHTS, LINE])), [WEIGHTS, LINE])


def test_weights_are_kept_to_the_last_bit_or_rescaled():
    rows = np.full((3, 3), 1 / 3) + np.diag([1e-10, 0, 0])
    assert np.array_equal(dense(rows)[0], rows)
    assert np.abs(dense(np.full((3, 3), 0.333333))[0].sum(axis=1) - 1).max() < 1e-15


def test_a_swap_stays_one_and_is_warned_of(recwarn):
    ring = np.roll(np.eye(3), 1, axis=0)
    assert np.array_equal(dense(ring)[0], ring) and np.array_equal(dense(np.eye(3))[0], np.eye(3))
    assert not list(recwarn)
    with pytest.warns(UserWarning, match="workers exchange their parameters"):
        assert dense([[0, 1], [1, 0]], 2)[0].tolist() == [[0, 1], [1, 0]]


@pytest.mark.parametrize(
    ("given", "message"),
    [
        (WEIGHTS[:2], "2 x 3, but must be square"), (np.eye(4) / 2 + 1 / 8, "has 4 workers, but --num_workers is 3"),
        (WEIGHTS * 2, "row 0 sum to 2 instead of 1"), (WEIGHTS + 3 * np.eye(3) - 1, "must not be negative"),
        (np.triu(np.ones((3, 3))), "must be symmetric"), (WEIGHTS * np.nan, "finite"), (WEIGHTS * 1j, "real numbers"),
        (None, "is of the type NoneType; it must be an N x N matrix or a networkx graph"), ({0: [1]}, "type dict"),
        ((), "type tuple"), ([[]], "must be square"), (np.zeros(3), r"shape \(3,\)"), ("ring", "type str"), (3, "int"),
        ([[1, 0], [1]], "must be an N x N"), ([["a", "b"], ["c", "d"]], "real numbers"), ((WEIGHTS, None), "real"),
    ],
)  # fmt: skip
def test_what_is_not_a_graph_is_a_line(given, message):
    with pytest.raises(UsageError, match=message) as error:
        read_graph(given, 3, "mine")
    assert "\n" not in str(error.value) and str(error.value).startswith("mine")


# ---- networkx -------------------------------------------------------------------------------------------------------


def test_graphs_of_networkx():
    for graph in networkx.path_graph(3), networkx.Graph(["ab", "bc"]), networkx.MultiGraph([(1, 2), (3, 2), (1, 2)]):
        np.testing.assert_array_equal(dense(graph)[0], LINE)
        np.testing.assert_array_equal(dense(graph.to_directed())[0], LINE)
    assert np.array_equal(dense(networkx.path_graph(2), 2)[0], np.full((2, 2), 0.5))
    np.testing.assert_array_equal(dense(networkx.Graph([(2, 1), (1, 0)]))[0], LINE)  # by their numbers
    star, ring = networkx.star_graph(4), networkx.cycle_graph(5)
    np.testing.assert_allclose(
        dense((star, ring), 5), [build_topology(mode, 5).mixing(0).toarray() for mode in ("star", "ring")], atol=1e-15
    )


def test_weights_of_edges_are_mixing_weights():
    graph = networkx.from_numpy_array(WEIGHTS, create_using=networkx.DiGraph)
    assert np.array_equal(dense(graph)[0], WEIGHTS)
    graph = networkx.from_numpy_array(LINE)
    np.testing.assert_allclose(dense(graph)[0], LINE, atol=1e-15)


@pytest.mark.parametrize(
    ("graph", "message"),
    [
        (networkx.path_graph(4), "has 4 workers, but --num_workers is 3"),
        (networkx.Graph(), "has 0 workers"),
        (networkx.DiGraph([(0, 1), (1, 2), (2, 0)]), "for directed edges use weights whose rows sum to 1"),
        (networkx.Graph([(0, 1, {"weight": 7}), (1, 2, {"weight": 2})]), "row 1 sum to 9 instead of 1"),
        (networkx.Graph([(0, 1, {"weight": "far"}), (1, 2)]), "weights of edges must be numbers"),
    ],
)
def test_graphs_of_networkx_that_do_not_fit(graph, message):
    with pytest.raises(UsageError, match=message) as error:
        read_graph(graph, 3)
    assert "\n" not in str(error.value)


# ---- functions ------------------------------------------------------------------------------------------------------

FUNCTIONS = {
    "without options": lambda num_workers: networkx.cycle_graph(num_workers),
    "another name": lambda n: networkx.cycle_graph(n),
    "another name and options": lambda n, seed, **options: networkx.cycle_graph(n),
    "by place": lambda num_workers, /, seed=0: networkx.cycle_graph(num_workers),
    "some options": lambda neighbors, num_workers, own=3: networkx.cycle_graph(num_workers),
    "no arguments": lambda: networkx.cycle_graph(5),
    "of networkx": networkx.cycle_graph,
    "in part": functools.partial(networkx.random_regular_graph, 2),
    "an object": networkx.cycle_graph(5),
}


@pytest.mark.parametrize("name", FUNCTIONS)
def test_a_function_gets_what_it_takes(name, monkeypatch):
    monkeypatch.setitem(TOPOLOGIES, "mine", FUNCTIONS[name])
    weights = build_topology("mine", 5, 0, neighbors=3).mixing(0).toarray()
    assert np.count_nonzero(weights) == 15 and np.allclose(weights[weights > 0], 1 / 3)


def test_a_function_that_needs_more_is_a_line(monkeypatch):
    monkeypatch.setitem(TOPOLOGIES, "mine", lambda num_workers, degree: None)
    with pytest.raises(UsageError, match="'degree', which is not available. Available: num_workers, seed, ne"):
        build_topology("mine", 5, 0, neighbors=3)


def test_a_graph_in_parts_is_warned_of(monkeypatch):
    monkeypatch.setitem(TOPOLOGIES, "mine", networkx.Graph([(0, 1), (2, 3)]))
    with pytest.warns(UserWarning, match="the graph of --mode mine is not connected"):
        assert not build_topology("mine", 4).is_connected
    halves = [[1, 1, 0], [1, 1, 0], [0, 0, 1]], [[1, 0, 0], [0, 1, 1], [0, 1, 1]]
    monkeypatch.setitem(TOPOLOGIES, "mine", halves)
    assert build_topology("mine", 3).is_connected  # over a period


def test_a_file_with_a_bad_graph(tmp_path, capsys):
    file = tmp_path / "net.py"
    file.write_text("def my_graph(n):\n    return [[1 / 2] * n] * n\n")
    line = refused(capsys, main.main(arguments(tmp_path, "--mode", f"{file}:my_graph")))
    assert f"--mode {file}:my_graph: the weights of row 0 sum to 2 instead of 1" in line


def test_the_rule_is_that_of_edge_lists(tmp_path):
    (tmp_path / "graph.txt").write_text("0 1\n1 2\n2 3\n3 0\n0 2\n")
    graph = networkx.read_edgelist(tmp_path / "graph.txt", nodetype=int)
    (read,) = read_graph(graph, 4)
    assert (read != build_topology("file", 4, path=tmp_path / "graph.txt").mixing(0)).nnz == 0
    assert (read != metropolis_hastings(networkx.to_scipy_sparse_array(graph, range(4)))).nnz == 0
