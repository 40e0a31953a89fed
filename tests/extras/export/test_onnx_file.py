"""Export models as ONNX files: another program gets the answers of the run from raw inputs, or there is no file."""

import dataclasses
import json
import logging
import os
import pickle
import subprocess
import sys
import warnings
from pathlib import Path

import numpy as np
import pandas as pd
import pytest
import torch
from filelock import FileLock
from torch import nn

import decentralized as dl
from decentralized.data.tasks.classification import Classification
from decentralized.extras.export.model_notes import describe_inputs, name_features
from decentralized.extras.export.onnx_file import open_session
from decentralized.extras.prediction.model_object import Model
from decentralized.extras.tables.feature_table import encode_table
from decentralized.training import export
from decentralized.training.export import export_model
from decentralized.training.prediction.trained_model import TrainedModel, open_model
from decentralized.utils.errors import UsageError
from tests import ROOT
from tests.command import refused, train
from tests.extras.export.consumer import run_consumer

CONSUMER = """
import glob, onnxruntime
found = {}
for file in glob.glob("*.onnx"):
    session, name = onnxruntime.InferenceSession(file), file.removesuffix(".onnx")
    names = [output.name for output in session.get_outputs()]
    batches = [session.run(None, {"inputs": inputs}) for inputs in np.load(f"{name}.npz").values()]
    answers = [{key: output.tolist() for key, output in zip(names, outputs)} for outputs in batches]
    found[name] = {"answers": answers, "notes": session.get_modelmeta().custom_metadata_map}
"""
NETWORK = """
from torch import nn
def build(outputs, shape):
    return nn.Sequential(nn.Flatten(), nn.Linear(64, 16), nn.BatchNorm1d(16), nn.Dropout(), nn.Linear(16, outputs))
"""


@pytest.fixture(scope="module", autouse=True)
def onnxruntime():
    pytest.importorskip("onnxscript")
    return pytest.importorskip("onnxruntime")


def write_texts(folder):
    folder.mkdir()
    rows = [f"the film {k} was {'good' if k % 2 else 'dull'},{'schön' if k % 2 else 'öde'}" for k in range(60)]
    (folder / "reviews.csv").write_text("\n".join(["text,label", *rows]), encoding="utf-8")
    return str(folder)


@pytest.fixture(scope="module")
def exported(tmp_path_factory):
    """Export once for all processes of a run of the tests, which share the folder of the cache."""
    path = Path(os.environ["XDG_CACHE_HOME"], "exported.pickle")
    with FileLock(f"{path}.lock"), warnings.catch_warnings():
        warnings.filterwarnings("ignore", "the model always gives the same prediction")
        if not path.exists():
            path.write_bytes(pickle.dumps(export_runs(tmp_path_factory)))
    return pickle.loads(path.read_bytes())


def export_runs(tmp_path_factory):
    """Train and export a run of each kind. Return the folder, what a consumer found, and what the runs answer."""
    top, draw = tmp_path_factory.mktemp("onnx"), np.random.default_rng(0)
    folder, expected = top / "given", {}

    def add(name, data, batches, **flags):
        flags = dict(workers=2, epochs=2, partition="iid", quiet=True, plots=False, run_name=name) | flags
        run = dl.train(data, results_dir=top, **flags)
        model, file = run.model, folder / f"{name}.onnx"
        if name in ("crop", "pad"):  # as of image files: arrays are stretched
            model.reading = {**model.reading, "fit": name}
            export_model(dataclasses.replace(open_model(run.folder), reading=model.reading), file)
        else:
            assert run.export(file) == file
        np.savez(folder / f"{name}.npz", *batches)
        with torch.no_grad():
            expected[name] = [model(torch.tensor(inputs)).numpy() for inputs in batches]

    pets = np.array(["dog", "cat", "émeu"])[np.arange(60) % 3]
    images = draw.integers(256, size=(60, 3, 12, 12), dtype=np.uint8)
    add("images", (images, pets), [images[:1], images[:7]], model="cnn")
    add("ridge", (images, pets), [images[:7]], model="cnn_group", protocol="ridge", epochs=1)
    wide = draw.integers(256, size=(2, 3, 20, 33), dtype=np.uint8)
    add("resized", (images, pets), [images[:1], wide, wide.swapaxes(2, 3).copy()], model="mlp", image_size=8)

    def draw_heat(*shape):
        return draw.uniform(-40, 50, shape).astype(np.float32)

    sizes = [(10, 10), (17, 31), (40, 13), (7, 5), (36, 45), (85, 68), (39, 156), (92, 69), (117, 156)]
    for fit in ("crop", "pad"):  # some of the sides are halves before they are rounded
        batches = [draw_heat(2, 1, *size) for size in sizes]
        add(fit, (draw_heat(60, 1, 12, 12), pets), batches, model="mlp", image_size=10)

    table = pd.DataFrame(draw.normal([50, 1e4, 0], [10, 3e3, 0.01], (60, 3)), columns=["age", "größe", "dose"])
    prices = 2.5 * table["größe"] + 0.5
    table.iloc[::4, 0] = np.nan
    rows = table.to_numpy(np.float32)
    add("rows", (table, prices), [rows[:1], rows[:9]])
    sequences = draw.normal(20, 5, (60, 4, 2)).astype(np.float32)
    sequences[::2, 3] = np.nan
    add("findings", (sequences, draw.integers(2, size=(60, 3))), [sequences[:1], sequences[:6]], model="gru")
    add("forecast", "air", [draw_heat(3, 3, 4)], model="lstm_ar", history=3, max_train=200, mode="ring")

    texts, small = write_texts(top / "texts"), dict(tokenizer="bytes", context=12, layers=1, width=16)
    tokens = np.array([[*b"the film 1 w"], [*b"dull", *[256] * 8], [256] * 12])
    add("texts", texts, [tokens[:1], tokens], model="transformer", **small)
    add("language", texts, [tokens, tokens[:1, :1].copy(), tokens[:, :5].copy()], model="gpt", **small)
    return folder, run_consumer(folder, CONSUMER), expected


@pytest.mark.slow
def test_another_program_gets_the_answers_of_the_run(exported):
    _, found, expected = exported
    for name in expected:
        for answers, outputs in zip(found[name]["answers"], expected[name], strict=True):
            share = 0.02 if name == "resized" else 1e-4  # bytes are rounded after they are resized
            tolerance = share * abs(outputs).max()
            np.testing.assert_allclose(next(iter(answers.values())), outputs, rtol=0, atol=tolerance, err_msg=name)


@pytest.mark.slow
def test_outputs_are_probabilities_or_values_in_their_unit(exported):
    _, found, expected = exported
    names = {name: list(found[name]["answers"][0]) for name in ("images", "rows", "language")}
    assert names == {"images": ["logits", "probabilities"], "rows": ["values"], "language": ["logits"]}
    for name, squash in (("images", nn.Softmax(1)), ("findings", nn.Sigmoid())):
        probabilities = squash(torch.from_numpy(expected[name][1]))
        np.testing.assert_allclose(found[name]["answers"][1]["probabilities"], probabilities, atol=1e-5)
    assert 15_000 < np.mean(found["rows"]["answers"][1]["values"]) < 35_000


@pytest.mark.slow
def test_the_file_says_what_inputs_and_outputs_mean(exported):
    notes = {name: one["notes"] for name, one in exported[1].items()}
    assert all(one.pop("privacy").startswith("not private") for one in notes.values())
    assert json.loads(notes["images"].pop("image_files"))["fit"] == "stretch"
    assert notes["images"] == {
        "task": "classification", "classes": '["cat", "dog", "émeu"]', "pixel_range": "[0.0, 255.0]",
        "channels": "3", "image_size": "[12, 12]",
    }  # fmt: skip
    assert json.loads(notes["crop"]["pixel_range"]) == pytest.approx([-40, 50], abs=0.1)
    assert (notes["crop"]["image_fit"], notes["crop"]["image_size"]) == ("crop", "[10, 10]")
    assert (notes["rows"]["task"], notes["rows"]["features"]) == ("regression", '["age", "größe", "dose"]')
    assert (notes["forecast"]["unit"], notes["forecast"]["outputs"]) == ("µg/m³", '["1 ahead", "2 ahead", "3 ahead"]')
    assert notes["texts"] == {
        "task": "classification", "classes": '["schön", "öde"]', "context": "12", "fill_token": "256",
        "tokenizer": "bytes",
    }  # fmt: skip


@pytest.mark.slow
def test_files_stand_alone_and_say_nothing_of_this_machine(exported):
    folder, found, _ = exported
    assert len(list(folder.glob("*onnx*"))) == len(found) and not list(folder.parent.rglob(".export-*"))
    for name in found:
        content = (folder / f"{name}.onnx").read_bytes()
        assert not [word for word in (ROOT, folder.parent, "site-packages", ".py\"") if os.fsencode(word) in content]
        assert (folder / f"{name}.onnx").stat().st_mode == (folder / f"{name}.npz").stat().st_mode


@pytest.mark.slow
def test_the_description_of_a_table_lies_beside_its_model(tmp_path):
    table = pd.DataFrame({"fee": np.resize(["1,5 €", "?", "20 €"], 60), "sex": np.resize(["F", "m"], 60)})
    flags = dict(workers=2, epochs=2, partition="iid", quiet=True, results_dir=tmp_path)
    run = dl.train((table, np.arange(60) // 30), **flags)
    session = open_session(run.export(tmp_path / "model.onnx"))
    notes = json.loads((tmp_path / "model.columns.json").read_text())
    assert notes["features"] == ["fee", "fee is missing", "sex = f", "sex = m"]
    assert [notes["columns"][0][key] for key in ("kind", "mark", "unit")] == ["number", ",", "€"]
    found = session.run(None, {"inputs": np.array([[1.5, 0, 1, 0], [np.nan, 1, 0, 1]], np.float32)})[1]
    np.testing.assert_allclose(found, run.predict_proba(table[:2]), atol=1e-5)


@pytest.mark.slow
def test_features_of_tables_and_series_are_named_in_their_order(tmp_path):
    columns = [
        {"name": "age", "kind": "number", "missing": True}, {"name": "sex", "kind": "category", "values": ["f", "m"]},
        {"name": "seen", "kind": "date", "order": "ymd", "missing": False},
    ]  # fmt: skip
    (tmp_path / "new.csv").write_text("age,sex,seen\n41,M,1970-02-03\n")
    reading = {"kind": "table", "columns": columns, "label": "outcome"}
    row = encode_table(tmp_path / "new.csv", reading)[1].flatten().tolist()
    assert dict(zip(name_features(reading, 7), row, strict=True)) == {
        "age": 41, "age is missing": 0, "sex = f": 0, "sex = m": 1, "seen: days": 33, "seen: month": 2,
        "seen: weekday": 1,
    }  # fmt: skip
    series = name_features({"kind": "series", "columns": ["load", "wind"]}, 5)
    assert series == ["load", "wind", "load is known", "sine of year", "cosine of year"]
    sound = make_trained(nn.Identity(), {"kind": "audio", "sample_rate": 8000, "seconds": 3.0})
    assert describe_inputs(sound) == {"sample_rate": 8000, "seconds": 3.0}


@pytest.mark.slow
def test_the_command_exports_own_code_quietly(tmp_path, capsys, onnxruntime):
    (tmp_path / "exported_net.py").write_text(NETWORK)
    code, file = f"{tmp_path / 'exported_net.py'}:build", tmp_path / "new" / "model.onnx"
    run = train(tmp_path, "--model", code).parent
    words = [sys.executable, "-m", "decentralized", "export", run, file, "--code", code, "--quiet"]
    done = subprocess.run(words, cwd=ROOT, capture_output=True, text=True)
    assert (done.returncode, done.stdout.splitlines()[0], done.stderr) == (0, f"exported: {file}", "")
    assert b"exported_net" not in file.read_bytes()
    digits = torch.randint(256, (3, 1, 8, 8), dtype=torch.uint8)
    logits, _ = onnxruntime.InferenceSession(file).run(None, {"inputs": digits.numpy()})
    np.testing.assert_allclose(logits, open_model(run).outputs(digits), atol=1e-5)


# ---- what cannot be exported -----------------------------------------------------------------------------------------


class Own(nn.Module):
    """A linear layer for rows of three numbers, and a function after it."""

    def __init__(self, finish):
        super().__init__()
        self.linear, self.finish = nn.Linear(4, 2), finish

    def forward(self, rows):
        return self.finish(self.linear(rows.view(len(rows), -1)))


def make_trained(network, reading=None):
    return TrainedModel(network.eval(), (1, 4), torch.ones(3), torch.ones(3), Classification("ab"), reading or {})


@pytest.mark.slow
@pytest.mark.parametrize(("finish", "words"), [
    (lambda y: y if y.sum() > 0 else -y, "branches on the values of tensors"),
    (lambda y: torch.stack([2 * row for row in y]), "a loop over the batch"),
    (torch.special.bessel_j0, "ONNX lacks the operator prims.bessel_j0"),
    (lambda y: y + torch.rand_like(y), "predicts differently"),
])  # fmt: skip
def test_a_network_that_onnx_cannot_hold_is_one_line_and_replaces_nothing(tmp_path, capfd, finish, words):
    (tmp_path / "model.onnx").write_text("older")
    with pytest.raises(UsageError, match=f"^cannot export this network to ONNX: .*{words}.*$"):
        export_model(make_trained(Own(finish)), tmp_path / "model.onnx")
    assert [file.read_text() for file in tmp_path.iterdir()] == ["older"]
    assert capfd.readouterr() == ("", "") and logging.root.manager.disable == logging.NOTSET


@pytest.mark.slow
def test_weights_that_do_not_fit_into_one_file_lie_beside_it(tmp_path, monkeypatch, onnxruntime):
    save = torch.onnx.ONNXProgram.save
    monkeypatch.setattr(torch.onnx.ONNXProgram, "save", lambda program, path: save(program, path, external_data=True))
    trained = make_trained(Own(nn.Sequential(nn.Linear(2, 999), nn.Linear(999, 2))), {"width": 2, "places": [1, -1, 0]})
    export_model(trained, tmp_path / "model.onnx")
    assert sorted(file.name for file in tmp_path.iterdir()) == ["model.onnx", "model.onnx.data"]
    rows = torch.randn(3, 2)
    logits, _ = onnxruntime.InferenceSession(tmp_path / "model.onnx").run(None, {"inputs": rows.numpy()})
    np.testing.assert_allclose(logits, Model(trained)(rows).detach(), atol=1e-5)


def test_wrong_commands_are_one_line_and_leave_no_file(finished_run, copy_run, tmp_path, capsys, monkeypatch):
    out = tmp_path / "out"
    (out / "folder.onnx").mkdir(parents=True)
    (out / "file").touch()
    for seed in (0, 1):
        copy_run(finished_run, f"seeds/seed-{seed}")
    for words, said in (
        ([tmp_path / "seeds", out / "model.onnx"], "seed-0"),
        ([tmp_path / "nothing", out / "model.onnx"], "there is no model file"),
        ([finished_run, out / "folder"], ".onnx"),
        ([finished_run, out / "model.onnx", "--adapter"], "an adapter is a folder"),
        ([finished_run, out / "folder.onnx"], "is a folder"),
        ([finished_run, out / "file" / "model.onnx"], "cannot write"),
    ):
        assert said in refused(capsys, export.main(words))
    monkeypatch.setitem(sys.modules, "onnxscript", None)
    assert 'pip install ".[export]"' in refused(capsys, export.main([finished_run, out / "model.onnx"]))
    assert sorted(path.name for path in out.rglob("*")) == ["file", "folder.onnx"]
