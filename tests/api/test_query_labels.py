"""run.influence and run.explain explain the labels that come with new inputs."""

import pandas as pd
import pytest
import torch
from torch.utils.data import DataLoader, TensorDataset

import decentralized as dl
from decentralized.extras.explain import spread_over_classes
from tests.api.test_influence_properties import assert_same, name_classes

y = torch.arange(90) % 3
X = torch.randn(90, 4, generator=torch.Generator().manual_seed(0)) + 4 * torch.eye(4)[y]
WRONG = (y + 1) % 3
SETTINGS = {"model": "mlp", "workers": 2, "epochs": 30, "eval_every": 30, "partition": "iid", "quiet": True}


@pytest.mark.slow
def test_each_form_of_labelled_inputs_equals_the_test_samples(tmp_path):
    test = X[60:], torch.cat([WRONG[60:62], y[62:]])
    run = dl.train((name_classes(X[:60], y[:60], "abc"), name_classes(*test, "abc")), results_dir=tmp_path, **SETTINGS)
    expected = run.influence([0, 1])
    inputs, labels = X[60:62], WRONG[60:62]
    for queries in (
        (inputs, labels),
        (inputs.tolist(), labels.tolist()),
        list(zip(inputs, labels, strict=True)),
        {"x": inputs, "label": labels},
        DataLoader(TensorDataset(inputs, labels)),
        name_classes(inputs, labels - 1, "bc"),
    ):
        assert_same(run.influence(queries), expected)
    predicted = run.influence((inputs, run.predict(inputs)))
    assert (predicted.corrwith(expected.set_axis(predicted.index), axis=1) < 0).all()
    for queries in inputs, tuple(inputs), TensorDataset(inputs):
        assert_same(run.influence(queries), predicted)
    with pytest.warns(UserWarning, match="no class for the labels '-1'"):
        assert_same(run.influence((inputs, [-1, -1])), predicted)


@pytest.mark.slow
@pytest.mark.parametrize("columns", [{}, {"colour": ["red", "blue"] * 45}])
def test_the_label_column_of_a_table_is_explained(tmp_path, columns):
    table = pd.DataFrame(X.numpy(), columns=list("pqrs")).assign(pet=["cat", "dog", "eel"] * 30, **columns)
    run = dl.train(table, label_column="pet", results_dir=tmp_path, **SETTINGS)
    for row, label in (table[:1].assign(pet="dog"), "dog"), (table[:1].drop(columns="pet"), "cat"):
        assert run.explain(row, "kfac").label[0] == label


def test_a_hundred_mistakes_are_spread_over_the_classes():
    classes = [0] * 150 + [1] * 10 + [2] * 90
    chosen = spread_over_classes(list(range(250)), classes)
    assert chosen == [*range(45), *range(150, 205)]
    assert spread_over_classes([3, 8, 9], [1, 1, 0]) == [3, 8, 9]
