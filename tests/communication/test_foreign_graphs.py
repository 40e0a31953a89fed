"""Graphs and partitions as other tools write them."""

import networkx as nx
import numpy as np
import pytest

from decentralized.extras.tables.graph_files import read_topology_file
from decentralized.training.core.data_split import split_data
from decentralized.training.protocols.gossip import PushSum
from decentralized.training.setup.build import build
from decentralized.utils.args import Config
from decentralized.utils.config.parser import parse
from decentralized.utils.errors import UsageError
from decentralized.utils.process.command import restore_settings

FORWARD = (np.eye(4) + np.roll(np.eye(4), 1, 0)) / 2  # worker k sends to k + 1
EDGES = "".join(f"{k},{(k + 1) % 4},0.5\n{k},{k},0.5\n" for k in range(4))


def read(path, text):
    path.write_text(text)
    return read_topology_file(path, 4)[0].toarray()


@pytest.mark.parametrize(("header", "is_forward"), [
    ("Sender,Receiver", True), ("receiver,sender", False), ("from,to", False),
])  # fmt: skip
def test_the_direction_is_named_and_said(tmp_path, capsys, header, is_forward):
    matrix = read(tmp_path / "graph.csv", f"{header},weight\n{EDGES}")
    assert (matrix == (FORWARD if is_forward else FORWARD.T)).all()
    assert f"worker {3 if is_forward else 1} sends to worker 0" in capsys.readouterr().err


def test_senders_without_weights_stay_directed(tmp_path):
    assert (read(tmp_path / "graph.txt", "sender receiver\n0 1\n1 2\n2 3\n3 0\n") == FORWARD).all()


@pytest.mark.parametrize(("name", "first"), [("a.csv", "4"), ("a.txt", "# a star\n4 3")])
def test_a_first_line_may_count(tmp_path, name, first):
    assert read(tmp_path / name, f"{first}\n0,1\n0,2\n0,3\n").sum(1).tolist() == [3, 1, 1, 1]
    with pytest.raises(UsageError, match="line 1 counts 5 workers"):
        read(tmp_path / name, "5\n0,1\n0,2\n")


def test_networkx_writes_typed_weights_and_other_attributes(tmp_path):
    graph = nx.DiGraph()
    graph.add_edges_from(zip(*FORWARD.nonzero(), strict=True), colour="#f00", weight=np.float32(0.5))
    with pytest.warns(UserWarning, match="left out: colour"):
        assert (read(tmp_path / "graph.txt", " # c\n".join(nx.generate_edgelist(graph))) == FORWARD).all()


def test_push_sum_uses_the_columns_as_they_are(tmp_path):
    columns = np.array([[0.1, 0, 0.7], [0.6, 0.5, 0], [0.3, 0.5, 0.3]])
    np.save(tmp_path / "graph.npy", columns)
    flags = {"model": "mlp", "num_workers": 3, "mode": "file", "topology_file": str(tmp_path / "graph.npy")}
    np.testing.assert_allclose(PushSum().push(build(Config(protocol="pushsum", **flags)), 0).toarray(), columns)
    with pytest.raises(UsageError, match="--protocol pushsum"):
        build(Config(**flags))


def test_alpha_sets_the_preference_only_where_it_is_given():
    def split(*words):
        return [shard.tolist() for shard in split_data(parse(Config, ["--nonIID", *words], "")).shards]

    assert split() == split("--alpha", "0.5") != split("--alpha", "0.8")


@pytest.mark.parametrize(("is_weighted", "protocol"), [(True, "gossip"), (True, "pushsum"), (False, "gossip")])
def test_a_star_is_not_directed_but_its_centre_may_count_more(is_weighted, protocol, tmp_path, capsys):
    star = nx.to_numpy_array(nx.star_graph(3)) + np.eye(4)
    np.savetxt(tmp_path / "star.txt", star / star.sum(1, keepdims=True) if is_weighted else star)
    graph = {"mode": "file", "topology_file": str(tmp_path / "star.txt"), "num_workers": 4}
    with restore_settings():
        build(Config(model="mlp", max_train=100, protocol=protocol, **graph))
    said = capsys.readouterr().err
    assert "directed:" not in said
    assert ("worker 0 a share of 40 % in the model, instead of 25 %" in said) == (is_weighted and protocol == "gossip")
