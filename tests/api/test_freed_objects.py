"""The objects that a program passes to dl.train are kept as long as a Run needs them, and no longer."""

import copy
import gc
import pickle
import weakref

import numpy as np
import pytest
from torch import nn
from torch.nn import functional as F

import decentralized as dl
from decentralized.api.inputs.leases import find_lease, hold_leases, register_entry
from decentralized.training.protocols.gossip import Gossip
from decentralized.utils import registry
from decentralized.utils.errors import UsageError
from tests.api.small_data import QUICK, TINY, make_blobs, make_images, make_reviews, make_rows

REGISTRIES = (registry.DATASETS, registry.NETWORKS, registry.TOPOLOGIES, registry.LOSSES, registry.PROTOCOLS)


class Witness(nn.Linear):
    """A network that lists all its living copies."""

    copies = weakref.WeakSet()

    def __new__(cls, *_):
        network = super().__new__(cls)
        cls.copies.add(network)
        return network


def list_names():
    gc.collect()
    return [set(names) for names in REGISTRIES]


def test_an_entry_lives_as_long_as_its_lease():
    names = {}
    with hold_leases():
        register_entry(names, "brief", 1)
        register_entry(names, "held", 2)
        register_entry(names, "replaced", 3)
        lease = find_lease(names, "held")
        names["replaced"] = "by the program"
    assert names == {"held": 2, "replaced": "by the program"}
    del lease
    assert names == {"replaced": "by the program"}


@pytest.mark.slow
@pytest.mark.parametrize("make_data, flags", [
    (make_blobs, {}), (make_rows, {}), (make_reviews, TINY), (make_images, {"image_size": 8}),
])  # fmt: skip
def test_data_are_freed_with_the_run(make_data, flags, tmp_path):
    before, data = list_names(), make_data()
    run = dl.train(data, workers=2, results_dir=tmp_path, **QUICK, **flags)
    assert run.scores("random", quiet=True).notna().any()
    samples = weakref.ref(run._data.arrays.inputs_n)
    given = weakref.ref(data[0][0] if make_data is make_images else data[0] if make_data is make_blobs else data)
    del run, data
    assert list_names() == before
    assert samples() is None
    assert given() is None


@pytest.mark.slow
def test_network_graph_loss_and_algorithm_are_freed_with_the_run(tmp_path):
    class Own(Gossip):
        pass

    def loss(outputs, targets):
        return F.cross_entropy(outputs, targets, reduction="none")

    def graph(count):
        return np.full((count, count), 1 / count)

    before = list_names()
    objects = {"model": Witness(4, 2), "protocol": Own, "loss": loss, "graph": graph}
    references = [weakref.ref(one) for one in objects.values()]
    run = dl.train(make_blobs(), workers=2, results_dir=tmp_path, **objects, **QUICK)
    del objects, Own, loss, graph
    gc.collect()
    pruned = run.prune("random", keep=0.8, quiet=True)
    del run
    gc.collect()
    assert pruned.scores("cascade", quiet=True).notna().any()
    del pruned
    assert list_names() == before
    assert [reference() for reference in references] == [None] * 4
    assert not Witness.copies


@pytest.mark.slow
def test_a_failed_call_keeps_nothing(tmp_path):
    before, rows = list_names(), make_rows()
    reference = weakref.ref(rows)
    with pytest.raises(UsageError, match="Choose from: age"):
        dl.train(rows, Witness(3, 2), graph=np.ones((2, 2)), label_column="none", results_dir=tmp_path, **QUICK)
    del rows
    assert list_names() == before
    assert reference() is None
    assert not Witness.copies


@pytest.mark.slow
def test_runs_on_the_same_objects_do_not_break_each_other(tmp_path):
    before, data = list_names(), make_blobs()
    flags = {"model": nn.Linear(4, 2), "workers": 2, "results_dir": tmp_path, **QUICK}
    first, second = dl.train(data, **flags), dl.train(data, seed=1, seeds=2, run_name="b", **flags)
    opened = dl.open(first.folder)  # without objects: it shares those of the others
    with pytest.raises(UsageError, match="lr"):
        dl.train(data, lr=-1, **flags)
    del first, flags
    gc.collect()
    assert second.seeds[1].scores("cascade", quiet=True).notna().any()
    del second
    gc.collect()
    twin = copy.deepcopy(opened)
    assert pickle.loads(pickle.dumps(opened)).summary == opened.summary
    del opened
    gc.collect()
    assert twin.scores("cascade", quiet=True).notna().any()
    del twin
    assert list_names() == before


@pytest.mark.slow
def test_a_run_predicts_without_model_while_the_program_has_its_network(tmp_path):
    (inputs, labels), network = make_blobs(), nn.Sequential(nn.Linear(4, 3), nn.Tanh(), nn.Linear(3, 2))
    before = list_names()
    run = dl.train((inputs, labels), network, workers=2, results_dir=tmp_path, **QUICK)
    folder, expected = run.folder, run.predict_proba(inputs)
    del run
    assert list_names() == before
    np.testing.assert_array_equal(dl.open(folder).predict_proba(inputs), expected)
