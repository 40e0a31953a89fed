"""Modules that take or return tensors in a form of their own, and scale=False."""

from __future__ import annotations

import copy

import numpy as np
import pandas as pd
import pytest
import torch
from torch import nn

import decentralized as dl
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import DATASETS, NETWORKS
from decentralized.workers.stateless_layers import OpenEmbeddingBag

DRAWS = np.random.default_rng(0)
y = np.arange(150) % 2
ROWS = DRAWS.normal(size=(150, 4)) - 1 + 2 * y[:, None]
IDS = np.c_[20 + y, DRAWS.integers(0, 30, (150, 3))]
SIGNALS = DRAWS.normal(size=(150, 1, 12)) - 1 + 2 * y[:, None, None]
IMAGES = DRAWS.normal(size=(150, 2, 8, 8)).astype(np.float32) + y[:, None, None, None].astype(np.float32)
SEEN: list[torch.Tensor] = []


class Mixed(nn.Module):
    """Embed the first column, and return one logit [B]."""

    def __init__(self, is_clamped: bool = False):
        super().__init__()
        self.embedding, self.last, self.is_clamped = nn.Embedding(30, 3, 20), nn.Linear(7, 1), is_clamped

    def forward(self, x):
        ids = x[:, 0].long()
        return self.last(torch.cat([self.embedding(ids.clamp(min=0) if self.is_clamped else ids), x[:, 1:]], 1))[:, 0]


class Two(nn.Linear):
    """Take two inputs."""

    def forward(self, a, b):
        return super().forward(torch.cat([a, b], 1))


def embed(size: int = 30, **options) -> nn.Module:
    return nn.Sequential(nn.Embedding(size, 4, **options), nn.Flatten(), nn.Linear(16, 2))


def record_inputs(module, inputs):
    SEEN.append(inputs[0].detach().clone())


@pytest.fixture
def train(tmp_path):
    def train_briefly(inputs, model, labels=y, **flags):
        usual = {"workers": 2, "epochs": 4, "batch_size": 16, "val_fraction": 0.25, "partition": "iid", "quiet": True}
        data = inputs if labels is None else (inputs, labels)
        return dl.train(data, model, results_dir=tmp_path, **usual | flags)

    torch.manual_seed(0)
    return train_briefly


FORMS = {
    "bag": (np.uint8(IDS), lambda: nn.Sequential(nn.EmbeddingBag(30, 16, mode="sum", sparse=True), nn.Linear(16, 2))),
    "ids beside floats": (np.c_[IDS[:, 0], ROWS], Mixed),
    "signal": (SIGNALS, lambda: nn.Sequential(nn.Conv1d(1, 2, 3), nn.Tanh(), nn.Flatten(), nn.Linear(20, 1))),
}


@pytest.mark.slow
@pytest.mark.parametrize("name", FORMS)
@pytest.mark.filterwarnings("error:.*second derivatives differ")
def test_a_module_that_fails_on_scaled_inputs_gets_them_unchanged(train, capsys, name):
    inputs, make = FORMS[name]
    network = make()
    run = train(inputs, network)
    assert "gets them unchanged (scale=False)" in capsys.readouterr().err and not run.config["scale"]
    predicted, probabilities = run.predict(inputs), run.predict_proba(inputs)
    assert (predicted == y).mean() > 0.85 and run.predict(inputs[3]) == predicted[3]
    np.testing.assert_allclose(run.model(torch.tensor(inputs)).softmax(1).detach(), probabilities, atol=1e-6)
    assert run.explain(inputs[:1], quiet=True)["score"].abs().min() > 0
    assert len(run.check_labels(quiet=True)) == len(y)
    assert (run.prune("if", quiet=True).predict(inputs) == y).mean() > 0.8
    assert (train(inputs, run.model, epochs=1).predict(inputs) == y).mean() > 0.85
    del NETWORKS[run.config["model"]], DATASETS[run.config["dataset_name"]]
    np.testing.assert_array_equal(dl.open(run.folder, model=network).predict_proba(inputs), probabilities)
    assert dl.open(run.folder, data=(inputs, y), model=network).scores("cascade", quiet=True).abs().max() > 0


@pytest.mark.slow
def test_an_export_takes_ids(train, tmp_path):
    runtime = pytest.importorskip("onnxruntime")
    pytest.importorskip("onnxscript")
    run = train(IDS, nn.Sequential(nn.Embedding(30, 4), nn.Flatten(), nn.Linear(16, 1)), epochs=1)
    found = runtime.InferenceSession(run.export(tmp_path / "model.onnx")).run(["probabilities"], {"inputs": IDS})[0]
    np.testing.assert_allclose(found, run.predict_proba(IDS), atol=1e-5)


class Cast(nn.Module):
    """Flatten any samples to floats."""

    def forward(self, x):
        return x.reshape(len(x), -1).float().nan_to_num()


@pytest.mark.fast_cases(2)
@pytest.mark.parametrize(
    "inputs",
    [IMAGES, IMAGES.transpose(0, 2, 3, 1), IMAGES[:, None], (IMAGES > 0).astype(np.uint8), IDS.astype(np.int32),
     np.where(ROWS > 2, np.nan, ROWS).astype(np.float32)],
)  # fmt: skip
def test_unchanged_inputs_keep_their_numbers_shape_and_type(train, monkeypatch, inputs):
    network = nn.Sequential(Cast(), nn.Linear(inputs[0].size, 2))
    network.register_forward_pre_hook(record_inputs)
    run = train(inputs, network, scale=False, max_rounds=1, threads=1)
    rows = {row.tobytes() for row in inputs}
    assert any(len(batch) == 16 and {row.numpy().tobytes() for row in batch} <= rows for batch in SEEN)
    run.predict(inputs[:5])
    torch.testing.assert_close(SEEN[-1], torch.tensor(inputs[:5]), rtol=0, atol=0, equal_nan=True)
    SEEN.clear()


def test_a_function_with_options_gets_the_ids_of_owners(train):
    def build(outputs, shape, *, width):
        return nn.Sequential(nn.Embedding(30, width), nn.Flatten(), nn.Linear(width * shape[0], outputs))

    owners = {"a": (IDS[:70], y[:70]), "b": (IDS[70:], y[70:])}
    run = train(owners, build, labels=None, option={"width": 3}, partition="natural", max_rounds=1)
    assert not run.config["scale"] and run.predict(IDS).shape == y.shape


@pytest.mark.slow
def test_what_takes_scaled_inputs_gets_them(train, capsys):
    channels = SIGNALS.reshape(-1, 3, 4)
    for inputs, network in ((IDS, nn.Linear(4, 2)), (channels, nn.Sequential(nn.Conv1d(3, 2, 4), nn.Flatten()))):
        assert train(inputs, network, max_rounds=1).config["scale"]
    assert "unchanged" not in capsys.readouterr().err


@pytest.mark.parametrize("flags", [{}, {"scale": True}])
def test_a_module_that_cuts_ids_gets_them_unchanged_unless_the_user_decides(train, flags):
    run = train(np.c_[IDS[:, 1], ROWS], Mixed(is_clamped=True), max_rounds=1, **flags)
    assert run.config["scale"] == bool(flags)


def test_built_in_networks_take_inputs_that_are_not_scaled(train):
    table = pd.DataFrame({"size": ROWS[:, 0] * 50, "kind": np.array(["a", "b", "c"])[IDS[:, 1] % 3], "label": y})
    run = train(table, "mlp", labels=None, scale=False, max_rounds=1)
    assert float(run.model.normalize(torch.full((1, len(run.model.mean)), 70.0))[0, 0, 0]) == 70
    run = train(IMAGES.transpose(0, 2, 3, 1), "mlp", scale=False, max_rounds=1)
    np.testing.assert_array_equal(run.predict_proba(IMAGES[:3]), run.predict_proba(IMAGES[:3].transpose(0, 2, 3, 1)))


@pytest.mark.slow
def test_one_logit_learns_by_binary_cross_entropy(train):
    run = train(ROWS, nn.Linear(4, 1), labels=np.array(["no", "yes"])[y])
    logits = run.model(torch.tensor(ROWS))[:, 1].detach()
    np.testing.assert_allclose(run.predict_proba(ROWS)[:, 1], logits.sigmoid(), atol=1e-6)
    tested = run.test_samples.tolist()
    expected = nn.functional.binary_cross_entropy_with_logits(logits[tested], torch.tensor(y[tested]).float())
    assert run.summary["test_loss"] == pytest.approx(expected.item(), rel=1e-4) and run.summary["test_accuracy"] > 0.9


@pytest.mark.slow
def test_outputs_without_a_last_dimension_are_one_value(train):
    network, values = nn.Sequential(nn.Linear(4, 1)), ROWS.sum(1)
    flat = copy.deepcopy(network).append(nn.Flatten(0))
    np.testing.assert_array_equal(*(train(ROWS, one, labels=values).predict(ROWS) for one in (network, flat)))


@pytest.mark.parametrize("mode", ["sum", "mean", "max"])
def test_the_embedding_bag_for_derivatives_is_that_of_pytorch(mode):
    bag = nn.EmbeddingBag(5, 3, mode=mode, padding_idx=0)
    opened, ids = copy.deepcopy(bag), torch.tensor([[1, 0, 4], [0, 0, 0], [2, 2, 3]])
    opened.__class__ = OpenEmbeddingBag
    for arguments in ((ids,), (ids.flatten(), torch.tensor([0, 2, 2, 7]))):
        torch.testing.assert_close(opened(*arguments), bag(*arguments))


@pytest.mark.parametrize(
    ("inputs", "make", "flags", "words"),
    [
        (ROWS, lambda: Two(4, 2), {}, r"takes 2 inputs \(a, b\).*np.concatenate"),
        (ROWS, lambda: lambda: Two(4, 2), {}, "takes 2 inputs"),
        (ROWS, lambda: nn.Linear, {}, "was called with the number of outputs and the shape"),
        (ROWS, nn.ReLU, {}, "has no parameters"),
        (ROWS, lambda: nn.Sequential(nn.Linear(4, 1), nn.Sigmoid()), {}, "seems to end with Sigmoid"),
        (ROWS, lambda: nn.Linear(4, 1), {"labels": np.arange(150) % 3}, "returns 1 per sample, but the data need 3"),
        (ROWS, lambda: nn.Linear(4, 1), {"labels": ROWS[:, :2]}, "returns 1 per sample, but the data need 2"),
        (ROWS, lambda: nn.Linear(4, 1), {"trainable": "head"}, "an output for each class"),
        (IDS, lambda: embed(22), {}, "outside the embedding of the network, which has 22"),
        (IDS, embed, {"scale": True}, "standardized floats, and scale=False passes ids unchanged"),
        (np.where(IDS == 5, np.nan, IDS), embed, {}, "ids must be whole numbers"),
        (IDS + 2**25, embed, {}, "only up to 16,777,216"),
        (np.where(ROWS > 2, np.nan, ROWS), lambda: nn.Linear(4, 2), {"scale": False}, "some inputs are NaN"),
        (ROWS, lambda: nn.Linear(4, 2), {"scale": False, "augment": "noise"}, "does not fit unchanged inputs"),
    ],
)
def test_a_module_that_does_not_fit_is_one_line(train, inputs, make, flags, words):
    with pytest.raises(UsageError, match=words):
        train(inputs, make(), **flags)


@pytest.mark.slow
def test_new_inputs_that_do_not_fit_are_one_line(train):
    run = train(IDS, embed(), max_rounds=1)
    for inputs, words in ((IDS + 30, "outside the embedding"), (IDS[:, :3], "shape"), (IDS / 7, "trained on int64")):
        with pytest.raises(UsageError, match=words):
            run.predict(inputs)
    with pytest.raises(UsageError, match="learned from unchanged inputs"):
        train(IDS, run.model, scale=True)
