"""Arrays of a user's own script, in the forms in which programs have them."""

from __future__ import annotations

import numpy as np
import pytest
import torch

from decentralized import main
from decentralized.data.core.arrays import Arrays
from decentralized.data.dataset_loader import load_dataset
from decentralized.data.tasks.classification import Classification
from decentralized.data.tasks.multilabel import Multilabel
from decentralized.data.tasks.regression import Regression
from decentralized.utils import registry
from decentralized.utils.errors import UsageError
from tests.command import arguments, refused

pytestmark = pytest.mark.numpy1  # also runs with NumPy 1

DRAW = np.random.default_rng(0)
BYTES = DRAW.integers(0, 256, (30, 3, 8, 9), dtype=np.uint8)
LABELS = np.arange(30) % 2
TWO = Classification(("a", "b"))


@pytest.fixture
def load(monkeypatch, tmp_path):
    monkeypatch.setattr(registry, "DATASETS", registry.DATASETS)
    monkeypatch.chdir(tmp_path)

    def loaded(inputs, targets=LABELS, task=TWO, **asked):
        monkeypatch.setitem(
            registry.DATASETS, "own", lambda *_: Arrays(inputs[:20], targets[:20], inputs[20:], targets[20:], task)
        )
        return load_dataset("own", **asked)

    return loaded


@pytest.mark.parametrize(
    "inputs",
    [
        BYTES,
        torch.from_numpy(BYTES),
        torch.from_numpy(BYTES) / 255,  # ToTensor()
        (BYTES / 255).astype(np.float64),
        BYTES.astype(np.float32),
        BYTES.astype(np.int64),
        np.moveaxis(BYTES, 1, -1),
        np.moveaxis(BYTES, 1, -1) / 255,
        BYTES.tolist(),
    ],
    ids=["NumPy", "torch", "ToTensor", "float64", "0 to 255", "int64", "channels last", "both", "lists"],
)
def test_images(load, inputs):
    data = load(inputs)
    assert data.inputs_n.dtype == torch.uint8 and data.notes == ()
    assert np.array_equal(data.inputs_n, BYTES[:20]) and np.array_equal(data.test_inputs_m, BYTES[20:])


def test_images_with_finer_values_say_what_they_lose(load):
    data = load(DRAW.random((30, 1, 8, 8)))
    assert ["256 levels" in note for note in data.notes] == [True]
    assert load(BYTES[:, 0]).inputs_n.shape == (20, 1, 8, 9)
    assert load(BYTES[:, :, :4], image_size=6, image_fit="pad").inputs_n[:, :, 0].unique().tolist() == [0]


def test_parts_may_be_of_different_types(monkeypatch):
    parts = BYTES[:20] / 255, LABELS[:20], BYTES[20:], LABELS[20:]
    monkeypatch.setitem(registry.DATASETS, "own", lambda *_: Arrays(*parts, TWO))
    data = load_dataset("own")
    assert np.array_equal(data.inputs_n, BYTES[:20]) and np.array_equal(data.test_inputs_m, BYTES[20:])


def test_tables_and_sequences_are_numbers(load):
    table = DRAW.normal(size=(30, 5))
    data = load(table)
    assert data.inputs_n.shape == (20, 1, 5) and data.inputs_n.dtype == torch.float32
    np.testing.assert_allclose(data.inputs_n[:, 0], table[:20], rtol=1e-6)
    assert load(np.arange(30 * 12).reshape(30, 4, 3)).inputs_n.shape == (20, 4, 3)


def test_targets(load):
    for labels in (LABELS.astype(np.int32), LABELS.astype(bool), LABELS * 1.0, LABELS[:, None], LABELS.tolist()):
        assert load(BYTES, labels).targets_n.tolist() == LABELS[:20].tolist()
    several = DRAW.integers(0, 2, (30, 3))
    assert load(BYTES, several * 1.0, Multilabel("abc")).targets_n.tolist() == several[:20].tolist()
    values = DRAW.normal(3, 1, 30)
    data = load(BYTES, values, Regression.of(["size"], values[:20]))
    np.testing.assert_allclose(data.targets_n[:, 0, 0], values[:20], rtol=1e-6)
    np.testing.assert_allclose(data.test_targets_m[:, 1, 0], values[:20].mean(), rtol=1e-6)
    assert data.task.mean_C == pytest.approx([values[:20].mean()])


@pytest.mark.parametrize(
    "inputs,targets,reason",
    [
        (BYTES / 128.0 - 1, LABELS, r"values range from -1 to 0.99.*without Normalize\(\)"),
        (DRAW.normal(size=30), LABELS, r"shape \(\(20,\), \(10,\)\): pass images"),
        ([["a"]] * 30, LABELS, "not an array of numbers"),
        (np.full((30, 2), np.inf), LABELS, "infinite"),
        (BYTES, LABELS[:25], "10 test samples but 5 labels; change what its reader returns"),
        (BYTES, np.eye(2)[LABELS], "labels must be whole numbers, one per sample"),
        (BYTES, LABELS + 1, "from 1 to 2"),
        (BYTES, np.array(["a", "b"])[LABELS], "labels are not an array of numbers.*pass one number per sample"),
        (BYTES, LABELS + 0.5, "labels must be whole numbers"),
    ],
)
def test_what_does_not_fit_says_what_to_give(load, inputs, targets, reason):
    with pytest.raises(UsageError, match=reason) as caught:
        load(inputs, targets)
    assert "original files" not in str(caught.value) and "\n" not in str(caught.value)


@pytest.mark.parametrize("returned, said", [(None, "returned nothing"), ((BYTES, LABELS), "returned a tuple")])
def test_a_reader_that_returns_something_else_is_told_what_to_return(monkeypatch, returned, said):
    monkeypatch.setitem(registry.DATASETS, "own", lambda *_: returned)
    with pytest.raises(UsageError, match=rf"{said}: return data.arrays.Arrays\(inputs, targets"):
        load_dataset("own")


def test_a_table_is_learned_and_equal_inputs_are_refused(load, tmp_path, capsys):
    load(DRAW.normal(size=(30, 4)) + 4 * LABELS[:, None])
    words = ["--dataset_name", "own", "--num_workers", "2", "--min_shard", "1", "--model", "mlp", "--epochs", "20"]
    assert main.main(arguments(tmp_path, *words)) == 0
    assert "test accuracy 100.0 %" in capsys.readouterr().out
    load(np.ones((30, 4)))
    assert "all 18 training inputs are equal" in refused(capsys, main.main(arguments(tmp_path, *words, name="b")))
