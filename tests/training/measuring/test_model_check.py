"""Every run compares its model file with what it has measured, and all ways to predict agree with it."""

import json

import numpy as np
import pandas as pd
import pytest
import torch
from sklearn.datasets import load_digits
from torch import nn

import decentralized as dl
from decentralized import main
from decentralized.data.readers import new_media
from decentralized.extras.prediction.model_object import Model
from decentralized.extras.tables import feature_table
from decentralized.extras.texts import text_dataset
from decentralized.networks.model_files import read_model_file, write_model_file
from decentralized.training.measuring import model_check
from decentralized.training.predict import open_model
from decentralized.utils.registry import BUILT_IN, NETWORKS
from tests.command import prune, says, train
from tests.helpers import require_peft
from tests.released import store
from tests.small_networks import shrink_networks

DIFFERS = "the stored model is not the one that was tested"
slow = pytest.mark.slow


@pytest.fixture
def checked(monkeypatch, tmp_path):
    """Return the list of model files that checks have opened."""
    paths = []
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setattr(model_check, "open_model", lambda path: paths.append(path) or open_model(path))
    return paths


def train_on_files(tmp_path, make, *flags):
    words = [*make(tmp_path / "data"), "--dataset_path", tmp_path / "data", "--num_workers", 2, "--epochs", 1]
    assert main.main([*words, "--results_dir", tmp_path, "--run_name", "run", "--no-plots", "--quiet", *flags]) == 0
    return json.loads((tmp_path / "run" / "stage1" / "summary.json").read_text())


def write_reviews(folder):
    folder.mkdir()
    rows = [(i, f"Day {i} was {('wet', 'dry')[i % 2]}", ("rain", "sun")[i % 2]) for i in range(60)]
    pd.DataFrame(rows, columns=["day", "remark", "label"]).to_csv(folder / "days.csv", index=False)
    return "--dataset_name text --text_column remark --layers 1 --heads 2 --width 8".split()


@pytest.mark.fast_cases(1)
@pytest.mark.parametrize("make", [store.pictures, store.sound, store.series, store.text, store.table, write_reviews])
def test_every_kind_of_data_is_checked_raw_where_it_has_files(tmp_path, checked, monkeypatch, make):
    found, read_sources = [], model_check.read_sources
    monkeypatch.setattr(model_check, "read_sources", lambda *given: found.append(read_sources(*given)) or found[-1])
    assert "model_difference" not in train_on_files(tmp_path, make) and len(checked) == 1
    assert (found[0] is None) == (make is store.series)


@pytest.mark.slow
@pytest.mark.filterwarnings(f"always:{DIFFERS}")
@pytest.mark.parametrize(
    "make, module, name",
    [
        (store.pictures, new_media, "decode_new_images"), (store.table, feature_table, "decode_rows"),
        (store.text, text_dataset, "decode_texts"), (write_reviews, text_dataset, "decode_texts"),
    ],
)  # fmt: skip
def test_files_that_are_read_otherwise_for_prediction_are_noticed(tmp_path, monkeypatch, capsys, make, module, name):
    decode = getattr(module, name)

    def decode_wrongly(files, samples):
        places, inputs = decode(files, samples)
        return places, inputs // 2

    monkeypatch.setattr(module, name, decode_wrongly)
    assert "off by up to" in train_on_files(tmp_path, make)["model_difference"]
    assert f"warning: {DIFFERS}" in capsys.readouterr().err


WAYS = [
    *(f"--protocol {name}" for name in BUILT_IN if name != "relay"), "--protocol relay --mode line",
    "--trainable head", "--smooth_layers", "--dtype float64", "--amp",
    "--init per_worker", "--patience 1", "--image_size 12", "--model mlp --stages 2 --engine threads",
]  # fmt: skip


@slow
@pytest.mark.parametrize("flags", WAYS)
def test_every_way_of_training_is_checked(tmp_path, checked, flags):
    stage = train(tmp_path, *flags.split(), "--engine", "threads", "--max_train", 100, "--min_shard", 2)
    assert checked == [stage / "model.safetensors"] and "model_difference" not in dl.open(stage).summary


@pytest.mark.ci_every(3)
@slow
@pytest.mark.filterwarnings("ignore:the model always gives")
@pytest.mark.parametrize("name", [name for name in NETWORKS if name not in ("resnet34", "resnet50", "mlp_deep")])
def test_every_family_of_networks_is_checked(tmp_path, checked, name, monkeypatch):
    shrink_networks(monkeypatch)
    if name.startswith(("transformer", "gpt")):
        train_on_files(tmp_path, store.text, "--model", name, "--partition", "dirichlet", "--max_rounds", 2)
    elif name.startswith(("lstm", "gru")):
        train_on_files(tmp_path, store.series, "--model", name, "--max_rounds", 2)
    elif name in ("mlp_table", "mlp_wide"):
        train_on_files(tmp_path, store.table, "--model", name, "--max_rounds", 2)
    else:
        train_on_files(tmp_path, store.pictures, "--model", name, "--image_size", 32, "--max_rounds", 1, "--lr", 1e-3)
    assert len(checked) == 1


@pytest.mark.slow
def test_a_command_checks_once(tmp_path, checked):
    prune(tmp_path, "--pruning_algorithm", "random", "--seeds", 2)
    assert len(list(tmp_path.rglob("model.safetensors"))) == 4 and len(checked) == 1


class Forgetful(nn.Module):
    """A network that computes with a tensor that is neither a parameter nor a buffer."""

    made = 0

    def __init__(self):
        super().__init__()
        Forgetful.made += 1
        self.gain, self.last = float(Forgetful.made), nn.Linear(64, 10)

    def forward(self, inputs):
        return self.last(self.gain * inputs)


@slow
def test_a_difference_is_in_the_summary_and_the_report(tmp_path):
    X, y = load_digits(return_X_y=True)
    with says(DIFFERS):
        run = dl.train((X[:200], y[:200]), Forgetful, workers=2, epochs=1, results_dir=tmp_path, quiet=True)
    assert "off by up to" in run.summary["model_difference"] and "predicts differently" in repr(run)
    assert DIFFERS[1:] in run.report().read_text()


class Encoder(nn.Module):
    def __init__(self):
        super().__init__()
        layer = nn.TransformerEncoderLayer(16, 2, 32, 0.0, nn.ReLU(), batch_first=True)
        self.first, self.last = nn.Linear(3, 16), nn.Linear(16, 2)
        self.layers = nn.TransformerEncoder(layer, 1)

    def forward(self, inputs):
        return self.last(self.layers(self.first(inputs)).mean(1))


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:--trainable lora keeps random")
@pytest.mark.parametrize("flags", [{"trainable": "lora"}, {"smooth_layers": True}], ids=["lora", "smooth"])
@pytest.mark.filterwarnings("ignore:the model always gives the same prediction")
def test_attention_predicts_as_it_was_tested(tmp_path, flags):
    require_peft()
    X = np.random.default_rng(0).normal(size=(200, 4, 3))
    y = (np.abs(X[:, :, 0]).mean(1) > 0.77) * 1
    torch.manual_seed(0)
    run = dl.train((X, y), Encoder(), workers=2, epochs=4, lr=0.02, results_dir=tmp_path, quiet=True, **flags)
    X, y = X[run.test_samples], y[run.test_samples]
    with torch.no_grad():
        losses = [nn.functional.cross_entropy(run.model(torch.tensor(X)), torch.tensor(y)).item()]
    losses.append(-np.log(run.predict_proba(X)[np.arange(len(y)), y]).mean())
    assert losses == pytest.approx([run.summary["test_loss"]] * 2, rel=1e-4)


@pytest.mark.slow
@pytest.mark.parametrize("fit", ["stretch", "crop", "pad"])
@pytest.mark.parametrize("scale", [1, 255], ids=["floats", "bytes"])
@pytest.mark.filterwarnings("ignore:only .* validation samples")
def test_arrays_are_resized_as_in_the_run(tmp_path, fit, scale):
    X, y = load_digits(return_X_y=True)
    X, y = np.pad(X[:300].reshape(-1, 1, 8, 8), ((0, 0), (0, 0), (0, 0), (2, 2))) * 15, y[:300]
    X = X.astype(np.uint8) if scale == 255 else X / 255
    flags = {"image_size": 16, "image_fit": fit, "workers": 2, "epochs": 3}
    run = dl.train((X, y), "mlp", results_dir=tmp_path, quiet=True, **flags)
    X, y = X[run.test_samples], y[run.test_samples]
    losses = [-np.log(run.predict_proba(X)[np.arange(len(y)), y]).mean()]
    for model in (run.model, Model(open_model(run.folder))):
        losses.append(nn.functional.cross_entropy(model(torch.tensor(X)), torch.tensor(y)).item())
    assert losses == pytest.approx([run.summary["test_loss"]] * 3, rel=1e-4 if scale == 255 else 1e-2)
    assert run.predict(X[0]).tolist() == run.predict(X[:1]).tolist()
    assert len(run.explain(X[0])) == 10


def test_an_older_model_file_takes_the_image_size_from_its_run(tmp_path, monkeypatch):
    path = train(tmp_path, "--image_size", 12) / "model.safetensors"
    images = torch.arange(128, dtype=torch.uint8).view(2, 1, 8, 8)
    expected = open_model(path).outputs(images)
    state, metadata = read_model_file(path)
    del metadata["reading"]["size"]
    monkeypatch.setattr("decentralized.networks.model_files.FORMAT", 7)
    write_model_file(path, state, metadata)
    assert torch.equal(open_model(path).outputs(images), expected)


@slow
def test_the_model_is_compiled_in_one_piece(finished_run):
    model, images = dl.open(finished_run).model, torch.linspace(0, 1, 128).view(2, 1, 8, 8)
    assert torch.equal(torch.compile(model, backend="eager", fullgraph=True)(images), model(images))
