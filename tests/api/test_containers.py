"""The objects that hold samples give those of plain arrays, and owners become the workers."""

import itertools

import networkx as nx
import numpy as np
import pandas as pd
import pytest
import torch
from scipy import sparse
from torch import nn
from torch.utils.data import DataLoader, Dataset, IterableDataset, Subset, SubsetRandomSampler, TensorDataset

import decentralized as dl
from decentralized.api import take_data
from decentralized.api.inputs.held_data import HeldData
from decentralized.communication.topology import Topology
from decentralized.data.core.arrays import ReadOptions
from decentralized.extras.texts.text_dataset import text
from decentralized.storage.run_files import read_json
from decentralized.utils.errors import UsageError
from tests.api.small_data import OWNERS, QUICK, make_blobs, make_images, make_reviews, make_rows

X, y = make_blobs()
SITES = np.resize(OWNERS, len(y))
PAIRS = TensorDataset(torch.tensor(X), torch.tensor(y))


class Made(Dataset):
    def __init__(self, make):
        self.make = make

    def __len__(self):
        return len(y)

    def __getitem__(self, i):
        return self.make(i)


class Stream(IterableDataset):
    def __init__(self, samples):
        self.samples = samples

    def __iter__(self):
        return iter(self.samples)


def read(data, owners=None, options=None, **flags):
    given, _ = take_data(data, owners, flags)
    return given.read(ReadOptions(**options or {})).arrays if isinstance(given, HeldData) else given.arrays


SAME = {
    "sparse": (sparse.coo_array(X), y),
    "sparse tensor": (torch.tensor(X).to_sparse(), y),
    "dictionaries": Made(lambda i: {"id": i, "x": X[i], "label": y[i]}),
    "further items": Made(lambda i: (X[i], y[i], i, "name")),
    "number before label": Made(lambda i: (X[i], i, y[i])),
    "stream": Stream(PAIRS),
    "loader": DataLoader(PAIRS, batch_size=7, shuffle=True),
    "subset": Subset(PAIRS, range(len(y))),
    "pairs": list(zip(X, y, strict=True)),
    "columns": {"X": X, "y": y},
    "scikit-learn": {"data": X, "target": y, "DESCR": "blobs"},
    "column of arrays": pd.DataFrame({"embedding": list(X), "label": y}),
    "one part": {"train": (X, y)},
}


@pytest.mark.parametrize("name", SAME)
def test_containers_give_the_samples_of_their_arrays(name):
    found, expected = read(SAME[name]), read((X, y))
    assert torch.equal(found.inputs_n.float(), expected.inputs_n.float())
    assert torch.equal(found.test_targets_m, expected.test_targets_m)


def test_what_is_left_out_is_said_and_can_be_chosen():
    samples = Made(lambda i: {"x": X[i], "label": y[i], "grade": i % 3, "site": SITES[i]})
    assert "left out: grade, site" in read(samples).notes[0]
    found = read(samples, label_column="grade", owner_column="site")
    assert len(found.task.names) == 3 and list(found.owners.names) == OWNERS
    found = read(DataLoader(PAIRS, sampler=SubsetRandomSampler(range(20))))
    assert len(found.targets_n) == 16 and "batch size and order are not used" in found.notes[0]
    with pytest.warns(UserWarning, match="label_column has no effect.*the column a of X is an input"):
        read((pd.DataFrame(X, columns=list("abcd")), y), label_column="a")


@pytest.mark.parametrize(("data", "message"), [
    (((X, X[:, :2]), y), "several inputs.*np.concatenate"),
    (({"a": X, "b": X}, y), "several inputs.*np.concatenate"),
    (Made(lambda i: ((X[i], X[i, :2]), y[i])), "several inputs.*np.concatenate"),
    (Made(lambda i: (X[i], X[i, :2], y[i])), "several inputs.*np.concatenate"),
    (Made(lambda i: {"a": X[i], "b": X[i], "y": y[i]}), "several inputs.*ignore_columns"),
    ((sparse.csr_array((10**6, 10**7)), np.zeros(10**6)), "40,000.0 GB as a dense one, but the limit is"),
    (Stream(itertools.repeat((np.broadcast_to(0.0, 10**9), 1))), "islice"),
    ((X[:40], X[40:], y[:40], y[40:]), "order of train_test_split"),
    ({"bonn": (X, y), "graz": (X[:, :3], y)}, r"bonn has samples of shape \(4,\), but that of graz \(3,\)"),
    ({"bonn": (X, y), "graz": (X, y[:5])}, "the owner 'graz': X has 60 samples"),
    ({"bonn": make_rows(), "graz": make_rows().drop(columns="sex")}, "differ in the columns sex"),
    ([PAIRS] * 4, "name them in a dictionary"),
    (make_reviews().text.tolist(), "the texts have no labels"),
], ids=lambda value: value[:20] if isinstance(value, str) else "")  # fmt: skip
def test_a_refusal_names_the_cause(data, message):
    with pytest.raises(UsageError, match=message):
        read(data)


def test_random_transforms_are_refused():
    with pytest.raises(UsageError, match="read only once.*augment='crop_flip'"):
        read(Made(lambda i: (torch.tensor(X[i]) + torch.rand(4), y[i])))


def test_sequences_of_different_lengths_are_filled_up():
    found = read(([np.ones((2 + k % 3, 5)) for k in range(len(y))], y))
    assert found.inputs_n.shape[1:] == (4, 5) and found.inputs_n[:, 3].isnan().any() and "4 steps" in found.notes[0]


def test_images_of_one_size_stay_an_array():
    images, labels = make_images()
    images = [image.resize((8, 8)) for image in images]
    names = [take_data((one, labels), None, {})[0].name for one in (images, np.stack(images))]
    assert names[0] == names[1] and names[0].startswith("data-")


@pytest.mark.parametrize("inputs", [X, pd.DataFrame(X), make_reviews().text], ids=["array", "table", "texts"])
def test_parts_keep_their_samples_and_owners(inputs):
    data = {"test": (inputs[50:], y[50:]), "train": (inputs[:40], y[:40]), "dev": (inputs[40:50], y[40:50])}
    column = {"owner_column": "owner"}
    found = read(data, (SITES[:40], SITES[40:50], SITES[50:]), column)
    assert found.val_n.tolist() == [False] * 40 + [True] * 10 and found.test_owners == tuple(SITES[50:])
    assert [found.owners.names[g] for g in found.owners.owner_n] == SITES[:50].tolist()
    found = read((*data["train"], *data["test"]), SITES[:40], column)
    assert len(found.test_targets_m) == 10 and found.owners.test_owner_m is None and len(found.owners.names) == 3


@pytest.mark.parametrize("inputs", [X, pd.DataFrame(X).assign(sex=["f", "m"] * 30)], ids=["array", "table"])
def test_owners_have_the_order_of_the_dictionary_or_of_their_numbers(inputs):
    data = {site: (inputs[SITES == site], y[SITES == site]) for site in ("linz", "bonn", "graz")}
    tested = {site: (*pair, *pair) for site, pair in data.items()}
    found = read(tested, options={"owner_column": "owner"})
    assert found.owners.names == tuple(data)
    assert found.owners.owner_n.tolist() == found.owners.test_owner_m.tolist() == [0] * 20 + [1] * 20 + [2] * 20
    found = read((inputs, y), np.arange(60) % 12, {"owner_column": "owner"})
    assert found.owners.names == tuple(map(str, range(12)))


def test_numbers_of_owners_stay_numbers():
    given, _ = take_data({10: (X, y), 2: (X, y)}, None, {})
    assert given.index[-1] == (2, 59) and given.arrays.owners.names == ("10", "2")


@pytest.mark.slow
def test_a_graph_of_owners_is_matched_by_name(tmp_path):
    star = nx.Graph([("linz", "graz"), ("linz", "bonn")])
    for graph in (star, nx.to_pandas_adjacency(star)):
        run = dl.train((X, y), owners=SITES, graph=graph, results_dir=tmp_path, **QUICK)
        [matrix] = Topology.from_json(read_json(run.stage / "topology.json")).matrices
        assert run.workers[2].name == "linz" and matrix[0, 1] == 0 < matrix[0, 2]
    with pytest.raises(UsageError, match="the graph names owners, but not bonn"):
        dl.train((X, y), owners=SITES, graph=nx.relabel_nodes(star, {"bonn": "Bonn"}), results_dir=tmp_path)


@pytest.mark.slow
def test_owners_of_arrays_are_the_workers(tmp_path):
    data = {site: (X[SITES == site], y[SITES == site]) for site in OWNERS[::-1]}
    run = dl.open(dl.train(data, results_dir=tmp_path, **QUICK).folder, data=data)
    assert [worker.name for worker in run.workers] == list(data) == [one["name"] for one in run.summary["owners"]]
    assert {owner for owner, _ in run.workers[1].samples} == {"graz"}
    assert run.scores("dice", quiet=True)["graz"].index.tolist() == list(range(20))
    checked = run.check_labels(quiet=True)
    assert [(owner, data[owner][1][k]) for owner, k in checked["sample"]] == list(
        zip(checked.owner, checked.label, strict=True)
    )

    frame = pd.DataFrame(X).assign(constant=1.0)
    run = dl.train((frame, y), nn.Linear(5, 2), owners=SITES, results_dir=tmp_path, **QUICK)
    assert set(SITES[dl.open(run.folder, data=(frame, y), owners=SITES).workers[2].samples]) == {"linz"}
    with pytest.raises(UsageError, match="different data.*owners="):
        dl.open(run.folder, data=(frame, y))
    with pytest.raises(UsageError, match="3 owners, but workers or the graph say 2"):
        dl.train(data, workers=2, results_dir=tmp_path)


@pytest.mark.slow
def test_data_sets_of_hugging_face(tmp_path):
    datasets = pytest.importorskip("datasets")
    named = datasets.ClassLabel(names=["pos", "neg"])
    texts = datasets.Dataset.from_dict({"text": make_reviews().text.tolist(), "label": y}).cast_column("label", named)
    parts = {"train": range(40), "validation": range(40, 50), "test": range(50, 60), "unsupervised": range(5)}
    parts = datasets.DatasetDict({name: texts.select(rows) for name, rows in parts.items()})
    parts.save_to_disk(tmp_path)
    found, expected = read(parts), text(tmp_path, ReadOptions())
    for name in ("inputs_n", "targets_n", "test_inputs_m", "val_n"):
        assert torch.equal(getattr(found, name), getattr(expected, name))
    assert list(found.task.names) == ["neg", "pos"] and "unsupervised is left out" in found.notes[0]
    assert torch.equal(
        read((texts["text"], texts["label"])).inputs_n[:, :3].sort(0)[0],
        read((make_reviews().text, y)).inputs_n[:, :3].sort(0)[0],
    )

    images, labels = make_images()
    pictures = datasets.Dataset.from_dict({"image": images, "label": labels}).shuffle(seed=0)
    found, expected = (
        read(data, options={"image_size": 8}) for data in (pictures, (pictures["image"], pictures["label"]))
    )
    assert torch.equal(found.inputs_n, expected.inputs_n)
    rows = datasets.Dataset.from_pandas(make_rows())
    for data in (rows, rows.to_iterable_dataset(), rows.with_format("torch")):
        torch.testing.assert_close(read(data).inputs_n, read(make_rows()).inputs_n)
    assert torch.equal(
        read(datasets.Dataset.from_dict({"x": X, "label": y})).inputs_n.float(), read((X, y)).inputs_n.float()
    )


@pytest.mark.slow
def test_new_samples_have_their_input_where_the_training_samples_had_it(tmp_path):
    label_first = Made(lambda i: (y[i], X[i]))
    run = dl.train(label_first, label_column=0, workers=2, results_dir=tmp_path, **QUICK)
    np.testing.assert_array_equal(run.predict_proba(Subset(label_first, range(4))), run.predict_proba(X[:4]))
    masked = Made(lambda i: {"mask": np.ones(4), "x": X[i], "label": y[i]})
    run = dl.open(run.folder, data=masked, ignore_columns=["mask"])
    for form in (masked[0], [masked[0]], Subset(masked, [0]), {"mask": np.ones(4), "x": X[0]}):
        np.testing.assert_array_equal(run.predict_proba(form), run.predict_proba(X[0]))
    with pytest.raises(UsageError, match="several inputs.*pass only the one"):
        dl.open(run.folder).predict(masked)


@pytest.mark.slow
@pytest.mark.parametrize("column", ["age", "age in years"])
def test_the_index_of_a_named_tuple_is_no_cell(column, tmp_path):
    frame = make_rows().rename(columns={"age": column})
    run, new = dl.train(frame, workers=2, results_dir=tmp_path, **QUICK), frame.drop(columns="label")[:2]
    np.testing.assert_array_equal(run.predict_proba(new.itertuples()), run.predict_proba(new))
    np.testing.assert_array_equal(run.predict_proba(next(new.itertuples())), run.predict_proba(new[:1]))
