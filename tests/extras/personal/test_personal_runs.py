"""Personal models from end to end: of simulated and real owners, from the command line and from Python."""

import io
import shutil
import tempfile
from pathlib import Path

import numpy as np
import pandas as pd
import pytest
import torch
from torch import nn

import decentralized as dl
from decentralized import main
from decentralized.benchmarks.learning import personal_models
from decentralized.extras.export.onnx_file import open_session
from decentralized.extras.personal.owner_fit import compute_personal_outputs, fit_personal_model
from decentralized.extras.personal.owners import list_owners
from decentralized.peers.simulation import write_simulation
from decentralized.storage.folder_reader import RunFolder
from decentralized.training import export, predict
from decentralized.training.protocols import load_protocol
from decentralized.utils.errors import UsageError
from decentralized.utils.process.command import restore_settings
from tests.api.small_data import QUICK, TINY, make_reviews
from tests.gpu import stand_in
from tests.own_process import in_own_process
from tests.peers.teams import SmallTeam, make_patients

pytestmark = [
    pytest.mark.personal_models,
    pytest.mark.slow,
    pytest.mark.filterwarnings("ignore:the model always gives the same prediction"),  # the runs are very short
]

SIZES = {"south": 200, "../North": 120, "only ill": 30}


def make_table(seed=0):
    """Return patients who are ill if their dose is far from 0; in the north, if it is near. Their cost is the size of
    the dose, and 5 more in the north."""
    random = np.random.default_rng(seed)
    site = np.repeat(list(SIZES), list(SIZES.values()))
    dose, age = random.normal(size=(2, len(site))).round(3)
    is_ill = ((abs(dose) > 0.7) != (site == "../North")) | (site == "only ill")
    cost = (abs(dose) + 5 * (site == "../North")).round(3)
    label = np.where(is_ill, "ill", "well")
    return pd.DataFrame({"dose": dose, "age": age, "site": site, "label": label, "cost": cost})


def read_new_rows(site):
    rows = make_table(seed=1).query("site == @site")
    return rows[["dose", "age"]], rows


def train(folder, label="label", **flags):
    table = make_table()[["dose", "age", "site", label]]
    return dl.train(table, label_column=label, owner_column="site", results_dir=folder, **QUICK | {"epochs": 5} | flags)


@pytest.fixture(scope="module")
def run(tmp_path_factory):
    return train(tmp_path_factory.mktemp("personal"))


def test_an_owner_whom_the_common_model_fails_gets_a_good_model(run):
    X, rows = read_new_rows("../North")
    assert (run.predict(X) == rows.label).mean() < 0.65
    assert (run.predict(X, owner="../North") == rows.label).mean() > 0.9
    assert np.allclose(run.predict_proba(X, owner="../north").sum(1), 1)
    assert np.allclose(run.predict_proba(X, owner="only ill"), run.predict_proba(X), atol=1e-6)


def test_the_files_are_private_and_the_common_model_holds_nothing_of_them(run, tmp_path):
    stage = RunFolder(run.stage)
    files = sorted(stage.personal_path.iterdir())
    assert sorted(file.stem[2:] for file in files) == ["North", "only_ill", "south"]
    assert all(file.stat().st_mode & 0o077 == 0 for file in files)
    without = train(tmp_path, personal=False)
    assert RunFolder(without.stage).model_path.read_bytes() == stage.model_path.read_bytes()
    with pytest.raises(UsageError, match="there are no personal models"):
        without.predict(read_new_rows("south")[0], owner="south")


def test_commands_answer_as_the_run_does(run, tmp_path, capsys):
    X, _ = read_new_rows("../North")
    expected = run.predict_proba(X, owner="../North")
    X.to_csv(tmp_path / "new.csv", index=False)
    assert predict.main([str(run.folder), str(tmp_path / "new.csv"), "--owner", "../North"]) == 0
    printed = pd.read_csv(io.StringIO(capsys.readouterr().out))
    assert np.allclose(printed["probability of ill"], expected[:, 0], atol=1e-4)
    assert predict.main([str(run.folder), str(tmp_path / "new.csv"), "--owner", "suoth"]) == 2
    assert "Did you mean 'south'?" in capsys.readouterr().err
    pytest.importorskip("onnxruntime")
    assert export.main([str(run.folder), str(tmp_path / "north.onnx"), "--owner", "../North"]) == 0
    exported = open_session(tmp_path / "north.onnx").run(None, {"inputs": X.to_numpy(np.float32)})[1]
    assert np.allclose(exported, expected, atol=1e-4)


def test_regression_and_files_that_are_damaged_or_of_another_run(run, tmp_path):
    costs = train(tmp_path, "cost", label_kind="value")
    X, rows = read_new_rows("../North")
    assert abs(costs.predict(X, owner="../North") - rows.cost).mean() < 0.4
    assert abs(costs.predict(X) - rows.cost).mean() > 2
    [file] = RunFolder(costs.stage).personal_path.glob("*south*")
    file.write_bytes(file.read_bytes()[:-4] + b"1234")
    with pytest.raises(UsageError, match="is damaged"):
        costs.predict(X, owner="south")
    shutil.copy(RunFolder(run.stage).personal_path / file.name, file)
    with pytest.raises(UsageError, match="belongs to another averaged model"):
        costs.predict(X, owner="south")


def test_a_failure_keeps_the_run_and_the_flag_adds_the_models_later(tmp_path, monkeypatch, capsys):
    words = f"--model mlp --epochs 2 --num_workers 2 --threads 1 --quiet --no-plots --results_dir {tmp_path}".split()
    words += ["--run_name", "run", "--personal"]
    with monkeypatch.context() as patch:
        patch.setattr("decentralized.extras.personal.owner_fit.adapt_layer", lambda *_: 1 / 0)
        assert main.main(words) == 0
    assert "1 has no personal model" in capsys.readouterr().err
    stage = RunFolder(tmp_path / "run").stage1
    assert stage.is_finished and not stage.personal_path.exists()
    assert main.main([*words, "--resume"]) == 0
    digits = np.random.default_rng(0).integers(0, 256, (5, 1, 8, 8), np.uint8)
    before = dl.open(tmp_path / "run").predict_proba(digits, owner=1)
    assert not np.allclose(before, dl.open(tmp_path / "run").predict_proba(digits))
    assert main.main([*words, "--resume", "--epochs", "3"]) == 0
    assert not np.allclose(before, dl.open(tmp_path / "run").predict_proba(digits, owner=1))


@pytest.mark.parametrize("flags", [[], ["--trainable", "head", "--class_weights", "balanced"]])
def test_the_stored_model_answers_as_the_one_that_is_measured(tmp_path, flags):
    table = make_table().drop(columns="cost").assign(split=lambda rows: np.where(rows.index % 5, "train", "test"))
    table.to_csv(tmp_path / "table.csv", index=False)
    words = ["--dataset_path", str(tmp_path / "table.csv"), "--owner_column", "site", "--epochs", "2", *flags]
    with restore_settings():
        job, fleet = personal_models.train_fleet(words, tmp_path / "run")
        model_1D = load_protocol(job.config).model(fleet)
        owner = next(owner for owner in list_owners(job) if owner.name == "south")
        fit = fit_personal_model(job, model_1D, owner.ids)
        measured = compute_personal_outputs(job, model_1D, fit.model, torch.arange(70)).personal_mC.softmax(1)
    assert fit.samples == 160
    place = ["--results_dir", str(tmp_path), "--run_name", "run", "--quiet", "--no-plots"]
    assert main.main([*words, *place, "--resume", "--personal"]) == 0
    stored = dl.open(tmp_path / "run").predict_proba(table.query("split == 'test'")[["dose", "age"]], owner="south")
    assert np.allclose(stored, measured, atol=1e-4)


def test_texts_and_own_networks(tmp_path):
    reviews = dl.train(make_reviews(120), owner_column="site", results_dir=tmp_path, **QUICK, **TINY)
    assert not np.allclose(reviews.predict_proba(["a good film"], owner="bonn"), reviews.predict_proba(["a good film"]))
    X, rows = read_new_rows("../North")
    one_logit = train(tmp_path, model=nn.Sequential(nn.Linear(2, 8), nn.Tanh(), nn.Linear(8, 1, bias=False)))
    assert (one_logit.predict(X, owner="../North") == rows.label).mean() > 0.9


def test_multi_label_data_are_left_out_with_a_line(tmp_path):
    X = np.random.default_rng(0).normal(size=(80, 3)).astype(np.float32)
    with pytest.warns(UserWarning, match="not available for multi-label targets"):
        dl.train((X, (X > 0).astype(int)), workers=2, personal=True, results_dir=tmp_path, **QUICK)


@pytest.mark.parametrize("flags", ["--epochs 2", "--protocol ridge --label_column pulse"])
def test_a_real_owner_has_the_personal_model_of_the_simulation(tmp_path, flags):
    team = SmallTeam(tmp_path, [make_patients(k) for k in range(3)], flags, has_scores=False)
    simulated = RunFolder(tmp_path / "simulated")
    simulated.path.mkdir()
    team.finish("train")
    write_simulation(team.team, team.simulate(), simulated.path)
    for k, (name, folder) in enumerate(zip(team.names, team.runs, strict=True)):
        [file] = folder.stage1.personal_path.iterdir()
        assert file.name == f"{k}-{name}.safetensors"
        assert file.read_bytes() == (simulated.personal_path / file.name).read_bytes()


def test_a_real_owner_may_do_without(tmp_path):
    team = SmallTeam(tmp_path, [make_patients(k) for k in range(2)], "--epochs 1", has_scores=False)
    team.finish("train", flags={"personal": False})
    assert all(run.stage1.is_finished and not run.stage1.personal_path.exists() for run in team.runs)


@pytest.mark.release
@in_own_process
def test_a_gpu_gives_the_personal_models_of_a_cpu():
    X, _ = read_new_rows("south")
    with tempfile.TemporaryDirectory() as folder:
        on_cpu = train(Path(folder, "cpu"), personal=True, device="cpu")
        with stand_in.stand_in():
            on_gpu = train(Path(folder, "gpu"), personal=True, device="cuda")
        assert np.allclose(on_gpu.predict_proba(X, owner="south"), on_cpu.predict_proba(X, owner="south"), atol=0.01)


def test_the_benchmark_runs(tmp_path, capsys):
    make_table().drop(columns="cost").rename(columns={"site": "owner"}).to_csv(tmp_path / "doses.csv", index=False)
    assert personal_models.main(["--tables_dir", str(tmp_path), "--splits", "1", "--epochs", "2"]) == 0
    [row] = [line.split(" | ") for line in capsys.readouterr().out.splitlines() if line.startswith("| doses")]
    assert float(row[4]) < float(row[3]) and row[6] == "3"
