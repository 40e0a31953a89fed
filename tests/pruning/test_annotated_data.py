"""A pruning with checked labels works on exports, and gives them back whole."""

import json

import numpy as np
import pandas as pd
import pytest

from decentralized import main_pruned
from decentralized.training import predict
from tests.command import load
from tests.data.checked.cheap_tables import FLAGS, check_rows, make_animals, read_csv
from tests.data.exports import encode_picture, save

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
    assert predict.main([str(run), str(file)]) == 0 and len(capsys.readouterr().out.splitlines()) == 501


def test_checked_rows_show_that_minus_one_is_an_abstention(tmp_path):
    table, true = make_animals()
    true = (true == "bee").astype(int)
    cheap = np.where(np.arange(500) % 3 == 0, -1, true)
    file = save(tmp_path / "rows.csv", check_rows(table.assign(label=cheap), true.astype(str)))
    run = prune(tmp_path, file, "--checked_labels", "expert")
    assert load(run / "stage1/summary.json")["test_samples"] == 60
    cleaned = read_csv(run / "cleaned.csv")
    assert cleaned.label.tolist() == cheap.astype(str).tolist() and set(cleaned.corrected_label) == {"0", "1", ""}


def test_images_in_parquet_are_pruned_and_predicted(tmp_path, capsys):
    rows = pd.DataFrame({"image": [encode_picture(k) for k in range(150)], "label": ["r", "g", "b"] * 50})
    file = save(tmp_path / "rows.parquet", rows)
    run = prune(tmp_path, file)
    assert len(read_csv(run / "cleaned.csv")) == 150
    capsys.readouterr()
    assert predict.main([str(run), str(file)]) == 0
    assert [line.split("\t")[1] for line in capsys.readouterr().out.splitlines()] == rows.label.tolist()
