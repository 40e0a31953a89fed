"""Weights keep their meaning where a run starts from them: with a learning rate of 1e-12 it answers as the old one."""

import warnings

import numpy as np
import pandas as pd
import pytest
import safetensors.torch
import torch
from sklearn.datasets import load_diabetes, load_digits, load_wine
from torch import nn

import decentralized as dl
from decentralized.training.core.start_model import match_names, match_outputs
from tests.command import says
from tests.forked_python import run_python
from tests.helpers import require_peft
from tests.released import store

STILL = {"lr": 1e-12, "epochs": 1}
UNMATCHED = "the model that is trained further does not fit"
pytestmark = [pytest.mark.filterwarnings(f"error:{UNMATCHED}"), pytest.mark.filterwarnings("error:--weights")]


def train(folder, data, model=None, name="first", **flags):
    flags = {"workers": 2, "partition": "iid", "epochs": 5, "eval_every": 1000, **flags}
    return dl.train(data, model, results_dir=folder, run_name=name, quiet=True, threads=1, **flags)


def continue_run(way, first, data, **flags):
    """Train on from a run without moving: from its module, its model file, or the state dict of its module."""
    folder, flags = first.folder.parent, {"name": "second", **STILL, **flags}
    if way == "module":
        return train(folder, data, first.model, **flags)
    file = first.stage / "model.safetensors"
    if way == "state":
        torch.save(first.model.state_dict(), file := folder / "state.pt")
    return train(folder, data, first.config["model"], weights=file, **flags)


def assert_same(second, first, inputs):
    np.testing.assert_allclose(second.predict_proba(inputs), first.predict_proba(inputs), atol=2e-5)


SAVED = ("file", "state")
WAYS = pytest.mark.parametrize("way", ["module", *(pytest.param(way, marks=pytest.mark.slow) for way in SAVED)])


@pytest.fixture
def wine():
    data = load_wine(as_frame=True)
    return data.data, np.array(["barolo", "grignolino", "barbera"])[data.target]


@pytest.mark.slow
@WAYS
def test_scaling_and_columns_are_kept(tmp_path, wine, way):
    X, y = wine
    first = train(tmp_path, (X, y))
    other = (X + X.std())[X.columns[::-1]]
    second = continue_run(way, first, (other, y))
    assert_same(second, first, X)
    expected = first.model(torch.tensor(X.to_numpy()))
    torch.testing.assert_close(second.model(torch.tensor(X.to_numpy()).flip(1)), expected)  # as in its own X
    third = continue_run(way, second, (X[sorted(X)], y), name="third")
    assert_same(third, first, X)


@pytest.mark.slow
def test_arrays_have_the_columns_of_the_last_run(tmp_path, wine):
    X, y = wine
    first = train(tmp_path, (X, y))
    second = continue_run("module", first, (X[sorted(X)], y))
    third = continue_run("module", second, (X[sorted(X)].to_numpy(), y), name="third")
    np.testing.assert_allclose(third.predict_proba(X[sorted(X)].to_numpy()), first.predict_proba(X), atol=2e-5)


@pytest.mark.slow
@WAYS
def test_columns_that_do_not_match_are_named(tmp_path, wine, way):
    X, y = wine
    first = train(tmp_path, (X, y))
    other = X.drop(columns=["ash", "hue"]).assign(price=np.arange(len(X)))
    with says("lack ash, hue"):
        second = continue_run(way, first, (other, y))
        assert np.isfinite(second.scores("if").iloc[second.workers[0].samples]).all()
    assert "price,left out,,,,0,not known to the model" in (second.folder / "columns.csv").read_text()
    expected = first.predict_proba(X.assign(ash=np.nan, hue=np.nan))
    np.testing.assert_allclose(second.predict_proba(other), expected, atol=2e-5)


@pytest.mark.slow
def test_inputs_in_other_units_are_scaled_anew_and_distant_ones_cause_a_warning(tmp_path, wine):
    X, y = wine
    first = train(tmp_path, (X, y, X, y), separate_tests=False)  # other values would draw another test set
    for name, other in (("large", (1000 * X).add_prefix("raw ")), ("small", X / 16)):
        with says("other units, so they are scaled anew"):
            second = continue_run("module", first, (other, y, other, y), name=name, separate_tests=False)
        np.testing.assert_allclose(second.predict_proba(other), first.predict_proba(X), atol=5e-3)  # quartiles: 2 %
    with says("keep its scaling: check their units"):
        assert_same(continue_run("module", first, (X.assign(ash=1000 * X.ash), y)), first, X)


@pytest.mark.slow
def test_another_target_is_named_and_scaled_anew_where_it_is_far(tmp_path, wine):
    X, price = wine[0], pd.Series(1000.5 * wine[0].proline, name="price")
    first = train(tmp_path, (X, price))
    with says("targets of log are far from the targets of price"):
        second = continue_run("module", first, (X, np.log(price).rename("log")))
    assert second.summary["test_rmse"] < np.log(price).std()
    with says("has learned price, whose scaling is kept for cost"):
        third = continue_run("module", first, (X, (2 * price).rename("cost")), name="third")
    np.testing.assert_allclose(third.predict(X), first.predict(X), rtol=1e-5)


@pytest.mark.slow
def test_a_last_layer_that_cannot_be_rearranged_is_named(tmp_path, wine):
    X, y = wine
    first = train(tmp_path, (X, y), nn.utils.parametrizations.weight_norm(nn.Linear(13, 3)))
    assert_same(continue_run("module", first, (X + 0.1, y)), first, X)
    with says("its outputs are barbera, barolo, grignolino, and these are barolo, grignolino, nebbiolo"):
        continue_run("module", first, (X, np.where(y == "barbera", "nebbiolo", y)), name="third")


@pytest.mark.slow
def test_a_new_module_of_one_layer_takes_the_weights_of_fewer_classes(tmp_path, wine):
    X, y = wine
    first = train(tmp_path, (X, y), nn.Linear(13, 3))
    flags = {"weights": first.stage / "model.safetensors", **STILL}
    assert_same(train(tmp_path, (X, y), nn.Linear(13, 3), "second", **flags), first, X)
    with says("new class for arneis"):
        third = train(tmp_path, (X, np.where(X.ash > 2.7, "arneis", y)), nn.Linear(13, 4), "third", **flags)
    assert (third.predict(X) == first.predict(X)).all()


@pytest.mark.slow
@WAYS
def test_classes_are_matched_by_name(tmp_path, wine, way):
    X, y = wine
    first = train(tmp_path, (X, y))
    renamed = np.where(y == "barbera", "nebbiolo", y)  # as many classes, at other places
    with says("new class for nebbiolo", "no class barbera"):
        second = continue_run(way, first, (X, renamed))
    kept = first.predict(X) != "barbera"
    assert (second.predict(X) == first.predict(X))[kept].all() and "nebbiolo" not in second.predict(X)
    more = np.where(np.arange(len(y)) % 10 == 0, "arneis", y)
    with says("new class for arneis"):
        third = continue_run(way, first, (X, more), name="third")
    assert (third.predict(X) == first.predict(X)).all() and third.predict_proba(X).shape[1] == 4


@pytest.mark.slow
@WAYS
def test_values_keep_their_unit(tmp_path, way):
    X, y = load_diabetes(return_X_y=True)
    first = train(tmp_path, (X, y))
    second = continue_run(way, first, (X[y > 150], y[y > 150]))
    np.testing.assert_allclose(second.predict(X), first.predict(X), rtol=1e-5)


@pytest.mark.slow
@WAYS
def test_images_keep_their_size_and_the_meaning_of_a_pixel(tmp_path, way):
    X, y = load_digits(return_X_y=True)
    X, y = X[:300].reshape(-1, 1, 8, 8) / 15 - 0.5, y[:300]
    X = X.clip(max=0.5)
    first = train(tmp_path, (X, y), "mlp", image_size=12)
    second = continue_run(way, first, (X.clip(max=0.1), y))  # another range of pixels
    inputs = torch.tensor(X[:20]).float()
    torch.testing.assert_close(second.model(inputs), first.model(inputs), atol=1e-4, rtol=1e-4)


@pytest.mark.ci_every(2)
@pytest.mark.slow
@pytest.mark.parametrize("way", ["module", "file"])
def test_a_table_is_read_by_the_columns_of_the_model(tmp_path, way):
    store.table(tmp_path / "old")
    file = tmp_path / "old" / "patients.csv"
    first = train(tmp_path, file, epochs=10)
    rows = pd.read_csv(file)
    site = rows[(rows.sex == "f") & rows.age.notna()].iloc[:, ::-1].assign(ward=["a", "b"] * 15)  # one sex, and no gap
    site.to_csv(tmp_path / "site.csv", index=False)
    assert_same(continue_run(way, first, tmp_path / "site.csv"), first, file)
    site.drop(columns="age").to_csv(tmp_path / "without.csv", index=False)
    with says("lack age"):
        without = continue_run(way, first, tmp_path / "without.csv", name="without")
    assert_same(continue_run(way, without, file, name="again"), first, file)


@pytest.mark.slow
def test_series_keep_their_columns_and_their_unit(tmp_path):
    store.series(tmp_path / "old")
    flags = {"dataset_name": "timeseries", "history": 4, "horizon": 2, "target_column": "load"}
    (tmp_path / "new").mkdir()
    for file in (tmp_path / "old").iterdir():
        rows = pd.read_csv(file).replace(-200, np.nan).assign(rain=np.arange(90) % 7 * 1.5)
        rows.to_csv(file, index=False)
        other = rows[["time", "load", "rain", "wind"]].assign(load=rows.load + 1)
        other.to_csv(tmp_path / "new" / file.name, index=False)
    first = train(tmp_path, tmp_path / "old", "gru", epochs=1, **flags)
    second = continue_run("file", first, tmp_path / "new", **flags)
    windows = torch.randn(5, *first.model.samples.raw_shape, generator=torch.Generator().manual_seed(0))
    swapped = windows[..., [0, 2, 1, *range(3, windows.shape[-1])]]
    torch.testing.assert_close(second.model(swapped), first.model(windows))


@pytest.fixture
def texts(tmp_path):
    """Return a table of short texts, and one of longer texts with other words."""
    for name, more in (("short", ""), ("long", " and the evening too")):
        rows = [(f"Day {i} was {('wet', 'dry')[i % 2]}{more}", ("rain", "sun")[i % 2]) for i in range(60)]
        pd.DataFrame(rows, columns=["text", "label"]).to_csv(tmp_path / f"{name}.csv", index=False)
    return tmp_path / "short.csv", tmp_path / "long.csv"


SMALL = {"layers": 1, "heads": 2, "width": 8, "epochs": 2, "dataset_name": "text"}


@pytest.mark.slow
@WAYS
@pytest.mark.filterwarnings("ignore:the model always gives the same prediction")
def test_texts_keep_their_tokenizer_and_their_places(tmp_path, texts, way):
    pytest.importorskip("tokenizers")
    first = train(tmp_path, texts[0], "transformer", tokenizer="bpe", vocabulary=300, **SMALL)
    with says("has read the first"):
        second = continue_run(way, first, texts[1], dataset_name="text")
    assert_same(second, first, texts[0])
    assert_same(continue_run(way, second, texts[0], dataset_name="text", name="third"), second, texts[1])


@pytest.mark.ci_every(2)
@pytest.mark.slow
@pytest.mark.parametrize(
    "way, flags",
    [
        ("module", {}), ("module", {"trainable": "head"}), ("file", {"trainable": "lora"}), ("file", {}),
        ("file", {"trainable": "head"}), ("file", {"trainable": "lora", "lora_rank": 2}),
        ("state", {"trainable": "lora"}),
    ],
)  # fmt: skip
def test_lora_matrices_are_kept(tmp_path, texts, monkeypatch, way, flags):
    require_peft()
    with monkeypatch.context() as patch:  # as an older version has stored it
        patch.setattr("decentralized.training.runner.check_new_run", lambda config: None)
        first = train(tmp_path, texts[0], "transformer", trainable="lora", lr=0.05, **SMALL)
    assert max(float(p.abs().max()) for name, p in first.model.state_dict().items() if "lora_B" in name) > 0.05
    assert_same(continue_run(way, first, texts[0], dataset_name="text", **flags), first, texts[0])


@pytest.mark.slow
def test_a_language_model_goes_on(tmp_path):
    (tmp_path / "books").mkdir()
    for k in range(2):
        (tmp_path / "books" / f"{k}.txt").write_text("the day was wet and the night was dry. " * 20)
    first = train(tmp_path, tmp_path / "books", "gpt", context=16, **SMALL)
    tokens = torch.arange(32).view(2, 16) + 90
    for name, way, context in (("a", "module", 32), ("b", "file", 32), ("c", "module", 8)):
        second = continue_run(way, first, tmp_path / "books", dataset_name="text", context=context, name=name)
        torch.testing.assert_close(second.model(tokens[:, :context]), first.model(tokens[:, :context]))


@pytest.mark.slow
def test_a_continued_model_opens_in_another_process(tmp_path, wine):
    X, y = wine
    model = train(tmp_path, (X, y)).model
    next(module for module in model.modules() if isinstance(module, nn.Linear)).requires_grad_(False)
    second = train(tmp_path, (X, y), model, "second", epochs=1)
    program = "import sys, torch, decentralized as dl; print(dl.open(sys.argv[1]).workers[1].model(torch.ones(1, 13)))"
    assert run_python(["-c", program, second.folder]).strip() == str(second.workers[1].model(torch.ones(1, 13)))


@pytest.mark.slow
def test_a_model_with_replaced_layers_trains_as_it_is(tmp_path, wine):
    X, y = wine
    model = train(tmp_path, (X, y), "mlp").model
    place = next(name for name, module in model.named_modules() if isinstance(module, nn.ReLU))
    model.set_submodule(place, nn.Tanh())
    inputs = torch.tensor(X.to_numpy())
    torch.testing.assert_close(train(tmp_path, (X, y), model, "second", **STILL).model(inputs), model(inputs))


@pytest.mark.slow
def test_a_state_dict_holds_the_meaning_and_older_ones_load(tmp_path, wine):
    X, y = wine
    first, inputs = train(tmp_path, (X, y)), torch.tensor(X.to_numpy())
    other = train(tmp_path, (2 * X + 5, np.char.upper(y)), name="other").model
    older = {key: tensor for key, tensor in other.state_dict().items() if key.startswith("network.")}
    before, mean = other(inputs), other.mean.clone()
    other.load_state_dict(older)
    assert torch.equal(other(inputs), before) and torch.equal(other.mean, mean)
    safetensors.torch.save_file(first.model.state_dict(), tmp_path / "state.safetensors")
    other.load_state_dict(safetensors.torch.load_file(tmp_path / "state.safetensors"))
    assert torch.equal(other(inputs), first.model(inputs)) and other.task.names == first.model.task.names
    states = [worker.model.state_dict() for worker in first.workers]
    with warnings.catch_warnings(action="error"):
        other.load_state_dict({key: sum(state[key] / 2 for state in states) for key in states[0]})
    torch.testing.assert_close(other(inputs), first.model(inputs), atol=1e-4, rtol=1e-4)


@pytest.mark.slow
def test_parts_and_means_of_state_dicts_keep_the_outputs_of_the_model(tmp_path, wine):
    X = wine[0]
    large, small = (train(tmp_path, (X, X[name] + 0.5), name=name).model for name in ("proline", "hue"))
    task, head = small.task.record(), [key for key in large.state_dict() if key.startswith("network.")][-2:]
    small.load_state_dict({key: one for key, one in large.state_dict().items() if key not in head}, strict=False)
    assert small.task.record() == task
    with pytest.warns(UserWarning, match="keeps its own"):
        small.load_state_dict({key: (one + large.state_dict()[key]) / 2 for key, one in small.state_dict().items()})
    assert small.task.record() == task


@pytest.mark.slow
def test_a_plain_state_dict_is_scaled_by_the_data(tmp_path, wine):
    X, y = wine
    first = train(tmp_path, (X, y, X, y), separate_tests=False)  # other values would draw another test set
    torch.save({**first.model.network.state_dict(), "teacher.weight": torch.ones(2)}, tmp_path / "plain.pt")
    flags = {"name": "second", "weights": tmp_path / "plain.pt", "separate_tests": False, **STILL}
    with says("no place for teacher.weight"):
        second = train(tmp_path, (X + 1, y, X + 1, y), **flags)
    np.testing.assert_allclose(second.predict_proba(X + 1), first.predict_proba(X), atol=1e-4)


def test_names_and_numbers_are_matched():
    assert match_names(["a", "A", "b_c", "d"], ["B c", "A", "a"]) == [2, 1, 0, -1]
    assert match_outputs(["POS", "NEG"], ["neg", "pos"]) == [1, 0]
    assert match_outputs(["NEGATIVE", "POSITIVE"], ["0", "1"]) == [0, 1]
    assert match_outputs(["LABEL_0", "LABEL_1", "LABEL_2"], ["0", "2"]) == [0, 2]
    assert match_outputs(["LABEL_0", "LABEL_1"], ["cat", "dog"]) == [0, 1]
    assert match_outputs(["hen", "fox"], ["cat", "dog"]) == match_outputs(["5", "6"], ["0", "1"]) == [-1, -1]
