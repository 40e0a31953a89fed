"""A pruning with checked labels works on exports, and gives them back whole."""

import io
import json

import numpy as np
import pandas as pd
import pytest

import decentralized as dl
from decentralized import main_pruned
from decentralized.training import predict
from tests.command import load
from tests.data.exports import encode_picture, save
from tests.extras.checked.cheap_tables import FLAGS, check_rows, make_animals, read_csv

pytestmark = pytest.mark.slow
AUTO = "--pruning_algorithm if --train_ratio auto --no-control --run_name run --quiet".split()


def prune(folder, file, *flags):
    assert main_pruned.main([*FLAGS, *AUTO, "--dataset_path", str(file), "--results_dir", str(folder), *flags]) == 0
    return folder / "run"


@pytest.mark.parametrize("name", ["rows.parquet", "rows.json"])
def test_vectors_with_rejected_and_listed_labels_are_corrected(tmp_path, name, capsys):
    table, true = make_animals()
    vectors = np.tile(table[list("xyz")].to_numpy(), 12).tolist()
    answers = np.where(np.arange(500) % 10 == 0, "reject", "accept")
    export = pd.DataFrame({"vector": vectors, "label": [[label] for label in table.label], "answer": answers})
    file = save(tmp_path / name, check_rows(export, true))
    run = prune(tmp_path, file, "--checked_labels", "expert")
    cleaned = read_csv(run / "cleaned.csv")
    assert list(map(json.loads, cleaned.vector)) == vectors and cleaned.answer.tolist() == answers.tolist()
    is_used = (answers == "accept") | (np.arange(500) < 120)
    assert (cleaned.corrected_label.str.removeprefix("'") == true)[is_used].mean() > 0.97
    assert set(cleaned.corrected_label[~is_used]) == {""}
    capsys.readouterr()
    assert predict.main([str(run), str(file)]) == 0
    assert list(map(json.loads, read_csv(io.StringIO(capsys.readouterr().out)).vector)) == vectors


@pytest.mark.parametrize("form", ["column", "sheet"])
def test_checked_rows_show_that_minus_one_is_an_abstention(tmp_path, form):
    table, true = make_animals()
    true = (true == "bee").astype(int)
    table["label"] = cheap = np.where(np.arange(500) % 3 == 0, -1, true)
    sheet = {"source": [f"rows.csv, line {row + 2}" for row in range(120)], "checked": true[:120], "label": cheap[:120]}
    checked = "expert" if form == "column" else save(tmp_path / "sheet.csv", pd.DataFrame(sheet))
    file = save(tmp_path / "rows.csv", check_rows(table, true.astype(str)) if form == "column" else table)
    run = prune(tmp_path, file, "--checked_labels", str(checked))
    assert load(run / "stage1/summary.json")["test_samples"] == 60
    assert dl.open(run).classes.tolist() == [0, 1]
    assert read_csv(run / "cleaned.csv").label.tolist() == cheap.astype(str).tolist()


def test_a_checked_label_may_stand_in_any_row_of_an_item(tmp_path):
    table, true = make_animals()
    rows = pd.concat([table.assign(annotator="ann"), check_rows(table, true).assign(annotator="bob")])
    run = prune(tmp_path, save(tmp_path / "rows.csv", rows), "--checked_labels", "expert")
    assert load(run / "stage1/summary.json")["test_samples"] == 60 and len(read_csv(run / "scores.csv")) == 380


def test_images_in_parquet_are_pruned_and_predicted(tmp_path, capsys):
    rows = pd.DataFrame({"image": [encode_picture(k) for k in range(150)], "label": ["r", "g", "b"] * 50})
    file = save(tmp_path / "rows.parquet", rows)
    run = prune(tmp_path, file)
    assert len(read_csv(run / "cleaned.csv")) == 150
    capsys.readouterr()
    assert predict.main([str(run), str(file)]) == 0
    assert [line.split("\t")[1] for line in capsys.readouterr().out.splitlines()] == rows.label.tolist()
