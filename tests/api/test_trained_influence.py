"""dl.influence: the scores of a module that was trained elsewhere."""

import copy

import numpy as np
import pandas as pd
import pytest
import torch
from sklearn.datasets import load_iris
from torch import nn
from torch.utils.data import DataLoader, IterableDataset, TensorDataset

import decentralized as dl
from decentralized.utils.errors import UsageError

X, y = load_iris(return_X_y=True)
DATASET = TensorDataset(torch.tensor(X), torch.tensor(y))
QUERIES = X[[0, 60, 120]], y[[0, 60, 120]]


class Rows(IterableDataset):
    def __init__(self, is_shuffled=False):
        self.is_shuffled = is_shuffled

    def __iter__(self):
        return (DATASET[i] for i in (torch.randperm(150) if self.is_shuffled else range(150)))


def make_network(outputs=3):
    torch.manual_seed(0)
    return nn.Sequential(nn.Linear(4, 16), nn.ReLU(True), nn.Dropout(0.1), nn.Linear(16, outputs))


@pytest.fixture(scope="module")
def network():
    network = make_network()
    optimizer = torch.optim.Adam(network.parameters(), 0.02)
    for _ in range(80):
        nn.functional.cross_entropy(network(torch.tensor(X).float()), torch.tensor(y)).backward()
        optimizer.step()
        optimizer.zero_grad()
    return network


def test_samples_of_the_own_class_help_and_a_mislabelled_copy_harms_most(network):
    table = dl.influence(network, (np.vstack([X, X[:1]]), [*y, 1]), QUERIES)
    assert table.shape == (3, 151) and table.loc[0].idxmin() == 150
    assert y[table.idxmax(axis=1)].tolist() == [0, 1, 2]


def test_all_forms_of_the_data_give_the_same_scores(network):
    expected = dl.influence(network, (X, y), QUERIES)
    records = [{"input": row.tolist(), "labels": label, "name": "iris"} for row, label in zip(X, y, strict=True)]
    for train in DATASET, DataLoader(DATASET, 7), Rows(), DataLoader(Rows(), 7), records, (X, np.eye(3)[y]):
        pd.testing.assert_frame_equal(dl.influence(network, train, QUERIES), expected)
    with torch.inference_mode():
        pd.testing.assert_frame_equal(dl.influence(network, DATASET, QUERIES[0]), expected)  # it predicts the labels
    for other in nn.Sequential(network, nn.Softmax(1)), copy.deepcopy(network).requires_grad_(False):
        pd.testing.assert_frame_equal(dl.influence(other, DATASET, {"input": QUERIES[0]}), expected)


def test_columns_have_the_names_of_the_rows(network):
    frame = pd.DataFrame(X, index=[f"row {i}" for i in range(150)])
    table = dl.influence(network, (frame, pd.Series(y)), frame[:2])
    pd.testing.assert_frame_equal(dl.influence(network, (frame, y), frame.iloc[:2, ::-1]), table)
    assert table.columns.equals(frame.index) and table.index.equals(frame.index[:2])
    assert dl.influence(network, DataLoader(DATASET, sampler=[140, 3, 70]), QUERIES).columns.tolist() == [140, 3, 70]


def test_nothing_is_changed_or_written(network, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    model = nn.Sequential(nn.BatchNorm1d(4), copy.deepcopy(network).eval())
    before, random_state = copy.deepcopy(model), torch.get_rng_state()
    dl.influence(model, DATASET, QUERIES)
    torch.testing.assert_close(model.state_dict(), before.state_dict(), rtol=0, atol=0)
    assert [part.training for part in model.modules()] == [part.training for part in before.modules()]
    assert all(parameter.grad is None for parameter in model.parameters())
    assert torch.equal(torch.get_rng_state(), random_state) and not list(tmp_path.iterdir())


@pytest.mark.parametrize(
    ("outputs", "targets", "task", "loss"),
    [(1, X[:, 0], "regression", nn.MSELoss()), (2, 1.0 * (X[:, :2] > 3), "multi-label", nn.BCEWithLogitsLoss())],
)
def test_the_guessed_task_is_named_and_has_the_usual_loss(outputs, targets, task, loss, capsys):
    arguments = make_network(outputs), (X, targets), (X[:2], targets[:2])
    guessed = dl.influence(*arguments)
    assert task in capsys.readouterr().err and guessed.loc[0, 0] > 0
    pd.testing.assert_frame_equal(dl.influence(*arguments, loss=loss), guessed)


def test_a_saturated_sigmoid_keeps_its_gradient():
    sure = make_network(1)
    sure[-1].bias.data += 30
    tables = [dl.influence(model, (X, y > 0), X[:2]) for model in (sure, nn.Sequential(sure, nn.Sigmoid()))]
    pd.testing.assert_frame_equal(*tables)


def test_a_single_logit_has_two_classes(capsys):
    table = dl.influence(nn.Sequential(make_network(1), nn.Flatten(0)), (X, y > 0), (X[:1], [False]))
    assert "logits of class 1" in capsys.readouterr().err and table.loc[0].idxmax() < 50


@pytest.mark.parametrize(
    ("train", "cause"),
    [
        (DataLoader(DATASET, shuffle=True), "order .* unknown"),
        (DataLoader(DATASET, batch_sampler=[[0, 1]]), "order .* unknown"),
        (Rows(is_shuffled=True), "order .* unknown"),
        (X, "no targets"),
        ((X, y[:9]), "differ in length"),
        ((X, y + 1), "from 0 to 2"),
        ((X, y.astype(str)), "number the classes"),
        ((X[:, :3], y), "fails on the inputs"),
        ((X[:0], y[:0]), "no samples"),
        ("iris.csv", "pass arrays"),
    ],
)
def test_bad_data_are_refused(network, train, cause):
    with pytest.raises(UsageError, match=cause):
        dl.influence(network, train, QUERIES)
    assert network.training


def test_train_tells_what_to_do_with_a_trained_module(network, tmp_path, capsys):
    settings = {"workers": 1, "results_dir": tmp_path}
    with pytest.raises(UsageError, match=r"To score a trained network, use dl\.influence"):
        dl.train((X, y), model=network, epochs=0, **settings)
    assert "scale=False" in capsys.readouterr().err
    dl.train((X, y), model=make_network(), epochs=1, **settings)
    assert "scale=False" not in capsys.readouterr().err
    torch.save(network.state_dict(), tmp_path / "trained.pt")
    dl.train((X, y), model=make_network(), epochs=1, weights=tmp_path / "trained.pt", **settings)
    assert "scale=False" in capsys.readouterr().err
