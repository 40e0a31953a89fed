"""check_labels on real runs: the command, its files and the report, and ``Run.check_labels``."""

from __future__ import annotations

import csv
import shutil

import numpy as np
import pandas as pd
import pytest
import torch
from sklearn.datasets import load_digits

import decentralized as dl
from decentralized import check_labels as command, main_pruned
from decentralized.labels import model_outputs
from decentralized.labels.checked_run import prepare_check
from decentralized.scoring.stage1 import open_finished_run
from decentralized.training.protocols.ridge import Sums, choose_scale, solve_ridge
from decentralized.training.storage.kept_models import choose_rounds
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.registry import BUILT_IN
from decentralized.utils.statistics import auroc
from decentralized.visualization.report import __main__ as report
from tests.command import LONGER, arguments, load, read_files, refused, train, train_until_killed

COLUMNS = ["part", "sample", "source", "owner", "label", "suggested", "probability", "model_suggested"]
X, Y = load_digits(return_X_y=True)


def collect_outputs(stage):
    return model_outputs.collect_outputs(prepare_check(open_run(stage)))


def fit(folder, data, **flags):
    return dl.train(data, results_dir=folder, quiet=True, threads=1, **{"epochs": 20, **flags})


def flip(labels, share, seed=0):
    generator = np.random.default_rng(seed)
    is_wrong = generator.random(len(labels)) < share
    return np.where(is_wrong, (labels + generator.integers(1, 10, len(labels))) % 10, labels), is_wrong


def open_run(stage):
    return open_finished_run(parse(PruningConfig, ["--stage1_dir", str(stage), "--quiet"], ""))


def check(run, *flags):
    return command.main([str(run), "--quiet", *flags])


@pytest.mark.slow
def test_wrong_labels_of_every_part_come_first(tmp_path):
    labels, is_wrong = flip(Y, 0.1)
    index = pd.Index([f"digit {i}" for i in range(len(Y))])
    run = fit(tmp_path, (pd.DataFrame(X, index), labels))
    table = run.check_labels(quiet=True)
    assert list(table) == COLUMNS and sorted(table["sample"]) == sorted(index)
    assert table["source"].tolist() == [f"row {name}" for name in table["sample"]]
    rows = index.get_indexer(table["sample"])
    assert (table["label"] == labels[rows]).all() and table["probability"].between(0, 1).all()
    for part in ("train", "val", "test"):
        is_part = (table["part"] == part).to_numpy()
        assert auroc(np.flatnonzero(is_part), is_wrong[rows][is_part]) > 0.99
    assert table.attrs["estimate"] == pytest.approx(is_wrong.sum(), rel=0.25)
    is_called = (table["label"] != table["suggested"]).to_numpy()
    assert is_called[: table.attrs["suspects"]].all() and is_called.sum() == table.attrs["suspects"]
    assert (table["suggested"] == Y[rows])[is_called].mean() > 0.9
    assert set(table.query("owner == 3")["sample"]) == set(run.workers[3].samples)
    assert table.query("part != 'train'")["owner"].isna().all()


@pytest.mark.slow
def test_a_long_training_does_not_hide_wrong_labels(tmp_path):
    labels, is_wrong = flip(Y[:700], 0.15)
    run = fit(tmp_path, (X[:700], labels), epochs=150, workers=2, wd=0.0, batches="equal", worker_weights="equal")
    table = run.check_labels(quiet=True)
    trained = table.query("part == 'train'")["sample"].to_numpy()
    assert (run.predict(X[trained]) == labels[trained])[is_wrong[trained]].mean() > 0.8  # it has memorized them
    assert auroc(np.arange(len(table)), is_wrong[table["sample"]]) > 0.98
    assert table.attrs["estimate"] == pytest.approx(is_wrong.sum(), rel=0.3)


@pytest.mark.slow
@pytest.mark.parametrize(
    "flags", [{"epochs": 5}, {"partition": "shards", "shards_per_worker": 1, "workers": 10, "epochs": 10}]
)
def test_rare_classes_and_those_that_neighbours_lack_are_not_called_wrong(flags, tmp_path):
    is_kept = (Y != 8) | (np.arange(len(Y)) % 10 == 0)
    table = fit(tmp_path, (X[is_kept], Y[is_kept]), **flags).check_labels(quiet=True)
    assert (table["label"] != table["suggested"]).sum() <= 3 and (table.query("label == 8")["suggested"] == 8).all()


@pytest.mark.slow
def test_clean_digits_seem_to_have_none(tmp_path, capsys):
    stage = train(tmp_path, "--max_train", "2000", "--epochs", "20")
    assert check(stage.parent, "--no-plots") == 0
    said = capsys.readouterr().out
    assert "there seem to be no wrong labels" in said
    assert not load(stage.parent / "label_check.json")["has_wrong_labels"]


@pytest.mark.slow
def test_wrong_values_are_found_and_corrected(tmp_path):
    generator = np.random.default_rng(0)
    inputs = generator.normal(size=(800, 5))
    true = 100 + 10 * inputs @ generator.normal(size=5)
    is_wrong = generator.random(800) < 0.05
    values = true + generator.normal(0, 2, 800) + is_wrong * generator.choice([-50, 50], 800)
    table = fit(tmp_path, (inputs, values), workers=4, lr=0.02).check_labels(quiet=True)
    first = table.head(is_wrong.sum())
    assert is_wrong[first["sample"]].mean() > 0.95 and table.attrs["estimate"] == pytest.approx(is_wrong.sum(), abs=4)
    assert np.median(np.abs(first["suggested"] - true[first["sample"]])) < 4
    assert table["label"].to_numpy() == pytest.approx(values[table["sample"]], rel=1e-6)
    assert (table["label"] == table["suggested"])[table.attrs["suspects"] :].all()


@pytest.mark.slow
def test_typos_among_several_values_of_which_some_are_missing(tmp_path, capsys):
    inputs = np.random.default_rng(0).normal(size=(400, 3))
    values = 50 + 5 * inputs[:, :2]
    values[::10, 1], values[5:400:100, 0] = np.nan, 1000 * values[5:400:100, 0]
    table = fit(tmp_path, (inputs, values), workers=2, epochs=5, lr=0.01).check_labels(quiet=False)
    suspects = table[:4]
    assert 4 <= (table.label != table.suggested).sum() <= 5
    assert sorted(suspects["sample"]) == [5, 105, 205, 305] and all(30 < one < 70 for one, _ in suspects["suggested"])
    assert "have spoilt the training" in capsys.readouterr().err


@pytest.mark.slow
def test_wrong_findings_are_found_and_corrected(tmp_path):
    true = pd.DataFrame({"even": Y % 2 == 0, "large": Y > 4, "zero": Y == 0}).astype(int)
    labels = true ^ (np.random.default_rng(0).random(true.shape) < 0.02)
    table = fit(tmp_path, (X, labels), lr=0.2, worker_weights="equal").check_labels(quiet=True)
    is_wrong = (labels != true).any(axis=1).to_numpy()
    assert auroc(np.arange(len(table)), is_wrong[table["sample"]]) > 0.97
    for row in table.head(10).itertuples():
        assert row.suggested == tuple(true.columns[true.iloc[row.sample] == 1]) != row.label


SPECIAL = {
    "patience": ("--patience", "1", "--final_average", "--lr", "0.5"),
    "robust": ("--aggregation", "median", "--byzantine", "1:noise", "--mode", "all"),
    "stages": ("--stages", "2", "--microbatches", "2", "--engine", "loop"),
    "relay": ("--protocol", "relay", "--mode", "tree"),
    "relu and BatchNorm": ("--model", "cnn", "--engine", "loop", "--max_train", "100"),
}


@pytest.mark.ci_every(2)
@pytest.mark.slow
@pytest.mark.parametrize("name", sorted({*BUILT_IN, *SPECIAL} - {"ridge"}))
def test_every_algorithm_is_checked_and_a_replay_gives_the_kept_models(name, tmp_path):
    stage = train(tmp_path, "--epochs", "4", *SPECIAL.get(name, ("--protocol", name)))
    kept = collect_outputs(stage)
    assert (stage / "models").is_dir() == (name not in ("local", "patience") and len(kept) > 1)
    shutil.rmtree(stage / "models", ignore_errors=True)
    assert np.array_equal(collect_outputs(stage), kept)
    if name != "local":  # the last state is the model of the run
        is_hit = kept[-1, -359:].argmax(1) == open_run(stage).job.dataset.test_targets_m.numpy()
        assert is_hit.mean() == pytest.approx(load(stage / "summary.json")["test_accuracy"])


@pytest.mark.slow
def test_kept_models_spare_the_replay_and_survive_a_kill(tmp_path, monkeypatch):
    whole = train(tmp_path, *LONGER, name="whole")
    train_until_killed(tmp_path, 9)
    stage = train(tmp_path, *LONGER, "--resume")
    assert [int(path.name[6:14]) for path in sorted((stage / "models").iterdir())] == choose_rounds(18)[:-1]
    expected, before = collect_outputs(whole), read_files(stage)
    with monkeypatch.context() as patch:
        patch.setattr("decentralized.workers.worker_vision.Fleet.step", lambda *_: pytest.fail("it trains"))
        assert np.array_equal(collect_outputs(stage), expected)
        assert check(stage, "--no-plots") == 0 and read_files(stage) == before
    sorted((stage / "models").iterdir())[2].write_bytes(b"damaged")
    assert np.array_equal(collect_outputs(stage), expected)


@pytest.mark.slow
def test_more_epochs_and_overwrite_leave_no_old_check(tmp_path):
    stage = train(tmp_path)
    assert check(stage, "--no-plots") == 0
    train(tmp_path, "--epochs", "5", "--resume")
    assert not list(stage.parent.glob("label_check.*")) and (stage.parent / "epochs-2" / "label_check.csv").is_file()
    assert check(stage, "--no-plots") == 0
    train(tmp_path, "--overwrite")
    assert not list(stage.parent.glob("label_check.*"))


@pytest.mark.fast_cases(1)
@pytest.mark.parametrize("is_classes", [True, False])
def test_ridge_takes_the_exact_output_without_each_sample(is_classes, tmp_path):
    labels = np.where(Y[:200] < 7, Y[:200] % 2, 2) if is_classes else X[:200, 20] + 0.5 * Y[:200] + 0.1
    weights = {"class_weights": "balanced"} if is_classes else {}
    run = dl.train((X[:200], labels), protocol="ridge", workers=4, results_dir=tmp_path, quiet=True, **weights)
    job = open_run(run.stage).job
    plain = [samples.plain(ids) for samples, ids in model_outputs.list_parts(job)]
    features_mF, targets_m = (torch.cat(parts) for parts in zip(*plain, strict=True))
    targets_mC = torch.eye(3)[targets_m].double() if is_classes else targets_m[:, 0].double()
    weights_m = job.samples.task.weights(targets_m)
    sums = Sums.of_samples(features_mF, targets_mC, weights_m)
    solution, found_mC = solve_ridge(sums, 1), model_outputs.leave_one_out(job)
    mean_F = weights_m @ features_mF.double() / weights_m.sum()
    variance_F = weights_m @ (features_mF - mean_F).square() / weights_m.sum()
    penalty_G = torch.cat([weights_m.sum() * solution.penalty * variance_F + (variance_F < 1e-12), torch.zeros(1)])
    for i in (0, 77, 150, 199):
        without = Sums.of_samples(features_mF, targets_mC, weights_m * (torch.arange(200) != i))
        layer_GC = torch.linalg.solve(without.gram_GG + penalty_G.diag(), without.products_GC)
        expected_C = features_mF[i].double() @ layer_GC[:-1] + layer_GC[-1]
        expected_C *= choose_scale(solution) if is_classes else 1
        assert found_mC[i].numpy() == pytest.approx(expected_C.numpy(), abs=1e-6)


@pytest.mark.slow
def test_a_table_keeps_lines_owners_and_values_and_text_stays_text(tmp_path, capsys):
    generator = np.random.default_rng(0)
    size = generator.normal(size=300).round(3) + np.resize([-3, 3], 300)
    table = pd.DataFrame({"size": size, "colour": np.resize(["red", "<b>blue</b>", "green"], 300)})
    table["day"], table["site"] = np.repeat(["2024-01-05", "2024-03-09"], 150), np.resize(["=north", "south"], 300)
    table["kind"] = np.where((size > 0) ^ (np.arange(300) % 29 == 0), "@big", "small")
    table.to_csv(file := tmp_path / "things.csv", index=False)
    before = file.read_bytes()
    run = fit(tmp_path, str(file), label_column="kind", owner_column="site", workers=2, run_name="run")
    assert check(run.folder) == 0 and file.read_bytes() == before
    assert "of 300 labels are wrong" in capsys.readouterr().out
    rows = list(csv.DictReader((run.folder / "label_check.csv").open()))
    places = [int(row["source"].rpartition(" ")[2]) - 2 for row in rows]
    assert list(rows[0]) == COLUMNS and sorted(places) == list(range(300))
    assert set(places[:11]) == set(range(0, 300, 29)) and {row["label"] for row in rows} == {"'@big", "small"}
    assert [row["owner"].lstrip("'") for row in rows] == table["site"][places].tolist()
    first = table.iloc[places[0]]
    content = load(run.folder / "label_check.json")["suspects"][0]["content"]
    assert content == f"size = {first['size']:.7g}; colour = {first['colour']}; day = {first['day']}"
    page = (run.folder / "report.html").read_text()
    assert "colour = &lt;b&gt;blue" in page and "<b>blue" not in page and "Wrong labels by owner" in page


@pytest.mark.slow
def test_the_report_shows_the_pictures_of_each_seed(tmp_path, capsys):
    train(tmp_path, "--seeds", "2", "--flip_labels", "0.2", "--epochs", "8")
    assert check(tmp_path / "run", "--show", "3") == 0
    said = capsys.readouterr().out
    assert said.count("labels were flipped on purpose") == 2 and "samples that the run did not use" in said
    for seed in (tmp_path / "run").glob("seed-*"):
        assert (seed / "report.html").read_text().count('alt="The sample ') >= 50


@pytest.mark.slow
def test_refusals(tmp_path, capsys):
    assert "there is no" in refused(capsys, check(tmp_path / "nothing"))
    stage = train_until_killed(tmp_path, 5)
    assert "has not ended" in refused(capsys, check(stage.parent))
    assert "--show" in refused(capsys, check(stage.parent, "--show", "-1"))
    train(tmp_path, *LONGER, "--resume")
    (stage.parent / "label_check.json").write_text('{"lines": [')
    assert "run check_labels again" in refused(capsys, report.main([str(stage.parent)]))
    (tmp_path / "text.txt").write_text("the cat sat on the mat\n" * 300)
    language = ["--dataset_path", tmp_path / "text.txt", "--model", "gpt", "--layers", "1", "--context", "16"]
    assert main_pruned.main(arguments(tmp_path, *language, "--wrong_labels", "drop", name="text")) == 2
    assert "the task here is language" in refused(capsys, 2) and not (tmp_path / "text" / "stage1").exists()
