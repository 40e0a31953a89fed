"""Exact copies of test and validation samples are not trained on."""

import json
from dataclasses import replace

import numpy as np
import pandas as pd
import pytest

from decentralized import main
from decentralized.api import configure_run, take_data
from decentralized.api.call_scope import enter_call
from decentralized.experiments.cell_folders import place_cells
from decentralized.experiments.cells import Cell
from decentralized.peers.agreement.own_samples import read_own_samples
from decentralized.storage.upgrade import upgrade_settings
from decentralized.training.core.data_split import split_data
from decentralized.utils.args import Config
from decentralized.utils.errors import UsageError

RNG = np.random.default_rng(0)
ROWS = RNG.normal(size=(100, 5)).round(3)
IMAGES = RNG.integers(0, 250, (100, 12, 12), dtype=np.uint8)
TEXTS = np.array([f"the note number {k}" for k in range(100)])
LABELS = np.arange(100) % 2
FORMS = {"rows": ROWS, "table": pd.DataFrame(ROWS).add_prefix("f"), "images": IMAGES, "texts": TEXTS}


def split(data, **flags):
    with enter_call(data):
        return split_data(configure_run(take_data(data, None, {"model": "mlp", "num_workers": 1, **flags})[1]))


def list_rows(found, ids):
    return {int(found.dataset.sources[i].split()[1]) for i in ids.tolist()}


def write_overlap(folder):
    table = FORMS["table"].assign(label=LABELS)
    table[:80].to_csv(folder / "train.csv", index=False)
    table[60:].to_csv(folder / "test.csv", index=False)


@pytest.mark.parametrize("form", FORMS)
def test_copies_of_given_samples_leave_the_training(form):
    X = FORMS[form]
    found = split((X[:80], LABELS[:80], X[60:], LABELS[60:]))
    assert list_rows(found, found.train_ids) | list_rows(found, found.val_ids) == set(range(60))
    assert len(found.dataset.test_targets_m) == 40
    notes = " ".join(found.dataset.notes)
    assert "are not trained on" in notes and "too good" not in notes

    parts = {"train": slice(70), "val": slice(60, 80), "test": slice(80, 100)}
    found = split({part: (X[rows], LABELS[rows]) for part, rows in parts.items()})
    assert list_rows(found, found.train_ids) == set(range(60)) and len(found.val_ids) == 20


ANSWERS = RNG.integers(0, 2, (100, 6))
ENDINGS = [f"{k % 40} and so on, and so on, until {k}" for k in range(100)]
NO_COPIES = {
    "rows by chance": (ANSWERS[:80], ANSWERS[80:]),
    "table by chance": (pd.DataFrame(ANSWERS[:80]), pd.DataFrame(ANSWERS[80:])),
    "near duplicates": (IMAGES[:80], IMAGES[:20] + 1),
    "cut texts": (ENDINGS[:80], ENDINGS[80:]),
}


@pytest.mark.parametrize("form", NO_COPIES)
def test_samples_that_are_only_alike_are_trained_on(form):
    train, test = NO_COPIES[form]
    found = split((train, LABELS[:80], test, LABELS[80:]), **({"context": 16} if form == "cut texts" else {}))
    assert len(found.train_ids) + len(found.val_ids) == 80


@pytest.mark.parametrize("convert", [np.asarray, pd.DataFrame])
def test_an_equal_regression_target_tells_a_copy_from_chance(convert):
    rows = np.r_[:80, 70:100]
    X, y = ANSWERS[rows], ROWS[rows, 0]
    found = split((convert(X[:80]), y[:80], convert(X[80:]), y[80:]))
    assert list_rows(found, found.train_ids) | list_rows(found, found.val_ids) == set(range(70))


@pytest.mark.parametrize("convert", [np.asarray, pd.DataFrame])
def test_a_target_that_follows_from_few_inputs_makes_no_copies(convert):
    orders = np.random.default_rng(0).integers(0, [4, 4, 7], (400, 3)).astype(float)
    prices = (1 + orders[:, 0]) * (1 + orders[:, 2]) * 1.25 + 3.1 * orders[:, 1]
    found = split((convert(orders[:300]), prices[:300], convert(orders[300:]), prices[300:]))
    assert len(found.train_ids) + len(found.val_ids) == 300


def test_built_in_data_keep_their_copies(monkeypatch):
    images, labels = split("digits").dataset.inputs_n[:50], np.arange(50) % 10
    twice = images.repeat(2, 1, 1, 1), images.new_tensor(labels).long().repeat(2)
    monkeypatch.setattr("decentralized.data.readers.published._read_digits", lambda: twice)
    found = split("digits")
    assert len(found.train_ids) + len(found.val_ids) == 80 and "too good" in " ".join(found.dataset.notes)


def test_testing_on_all_training_samples_must_be_asked_for():
    with pytest.raises(UsageError, match="all 90 training samples are also test.*separate_tests"):
        split((ROWS, LABELS, ROWS, LABELS))
    assert len(split((ROWS, LABELS, ROWS, LABELS), separate_tests=False).train_ids) == 90


def test_an_owner_leaves_out_its_copies(tmp_path):
    write_overlap(tmp_path)
    config = Config(dataset_name="table", dataset_path=str(tmp_path))
    assert read_own_samples(config).used_ids.tolist() == list(range(60))
    assert len(read_own_samples(replace(config, separate_tests=False)).used_ids) == 80


@pytest.mark.parametrize("name, is_kept", [("table", True), ("data-0a1b2c", True), ("digits", False), ("air", False)])
def test_only_older_runs_of_own_data_get_the_setting(name, is_kept):
    assert ("separate_tests" in upgrade_settings({"dataset_name": name}, 19)) == is_kept


def test_a_new_cell_of_an_older_experiment_gets_the_same_split(tmp_path):
    cells = [Cell("mode-all", {"mode": "all"}, [], Config(dataset_name="table", results_dir=str(tmp_path)))]
    assert place_cells(cells, "grid")[0].config.separate_tests
    stage = tmp_path / "grid/mode-ring/stage1"
    stage.mkdir(parents=True)
    (stage / "config.json").write_text(json.dumps({"format": 19, "config": {"dataset_name": "table"}, "identity": {}}))
    assert not place_cells(cells, "grid")[0].config.separate_tests


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore")
def test_an_older_run_goes_on_with_its_split(tmp_path):
    (tmp_path / "data").mkdir()
    write_overlap(tmp_path / "data")
    words = f"--dataset_path {tmp_path / 'data'} --results_dir {tmp_path} --num_workers 2 --no-plots --quiet".split()
    assert main.main([*words, "--epochs", "1", "--run_name", "old", "--no-separate_tests"]) == 0
    file = tmp_path / "old/stage1/config.json"
    record = json.loads(file.read_text()) | {"format": 19}
    del record["config"]["separate_tests"]
    file.write_text(json.dumps(record))
    assert main.main([*words, "--epochs", "2", "--run_name", "old", "--resume"]) == 0
    assert json.loads(file.read_text())["identity"]["shards"] == record["identity"]["shards"]
