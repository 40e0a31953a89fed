"""``--dataset_name table``: tables with a column to predict, and new tables with predictions."""

import csv
import io

import numpy as np
import pandas as pd
import pytest
import torch
from sklearn.linear_model import LogisticRegression

import decentralized as dl
from decentralized import main
from decentralized.data.core.arrays import ReadOptions
from decentralized.data.dataset_loader import load_dataset
from decentralized.extras.tables.feature_table import table
from decentralized.extras.tables.roles.label_columns import normalize_labels
from decentralized.storage.run_files import read_summary
from decentralized.training import predict
from decentralized.utils.errors import UsageError
from tests.command import refused


def make_patients(rows=300, seed=0):
    """Patients whose outcome follows from age, sex and a date; other columns say nothing."""
    draw = np.random.default_rng(seed)
    age, sex = draw.integers(20, 90, rows).astype(float), draw.choice(["f", "m"], rows)
    days = draw.integers(0, 700, rows)
    score = (age - 55) / 10 + (sex == "m") + days / 350 - 1.5
    return pd.DataFrame({
        "patient id": np.arange(1000, 1000 + rows), "age": np.where(draw.random(rows) < 0.05, np.nan, age), "sex": sex,
        "admitted": (pd.Timestamp("2023-01-01") + pd.to_timedelta(days, "D")).strftime("%d.%m.%Y"),
        "hospital": draw.choice(["north", "south", "west"], rows), "country": "NL",
        "outcome": np.where(score + draw.normal(size=rows) / 4 > 0, "ill", "well"),
    })  # fmt: skip


def test_columns_become_features_by_their_cells(tmp_path):
    patients = make_patients()
    patients.to_csv(tmp_path / "patients.csv", index=False)
    data = table(tmp_path / "patients.csv", ReadOptions())
    kinds = {one["name"]: one["kind"] for one in data.reading["columns"]}
    assert kinds == {"age": "number", "sex": "category", "admitted": "date", "hospital": "category"}
    assert data.inputs_n.shape == (240, 1, 2 + 2 + 3 + 3) and len(data.test_inputs_m) == 60
    row = int(data.sources[7].rpartition(" ")[2]) - 2
    age, is_missing, *sex = data.inputs_n[7, 0, :4].tolist()
    assert np.isnan(patients.age[row]) == is_missing and (is_missing or age == patients.age[row])
    assert sex == [patients.sex[row] == "f", patients.sex[row] == "m"]
    days = (pd.to_datetime(patients.admitted[row], format="%d.%m.%Y") - pd.Timestamp("1970-01-01")).days
    assert data.inputs_n[7, 0, 4] == days
    assert "columns with one value are left out: country" in data.notes
    assert "columns that look like identifiers are left out: patient id" in data.notes
    assert data.task.names[data.targets_n[7]] == patients.outcome[row]


@pytest.mark.slow
def test_owners_are_workers_and_new_patients_get_predictions(tmp_path, capsys):
    make_patients(600).to_csv(tmp_path / "patients.csv", index=False)
    words = ["--dataset_path", str(tmp_path / "patients.csv"), "--owner_column", "hospital", "--epochs", "30"]
    assert main.main([*words, "--results_dir", str(tmp_path), "--run_name", "a", "--quiet", "--no-plots"]) == 0
    run = dl.open(tmp_path / "a")
    assert run.record["owners"] == ["north", "south", "west"] and run.summary["test_accuracy"] > 0.85
    new = make_patients(50, seed=1)
    new.drop(columns="outcome").sample(frac=1, axis=1, random_state=0).to_csv(tmp_path / "new.csv", index=False)
    capsys.readouterr()
    assert predict.main([str(tmp_path / "a"), str(tmp_path / "new.csv")]) == 0
    found = list(csv.DictReader(io.StringIO(capsys.readouterr().out)))
    right = [row["predicted outcome"] == outcome for row, outcome in zip(found, new.outcome, strict=True)]
    assert np.mean(right) > 0.8 and found[3]["patient id"] == "1003"
    new.drop(columns="age").to_csv(tmp_path / "new.csv", index=False)
    assert "no column age" in refused(capsys, predict.main([str(tmp_path / "a"), str(tmp_path / "new.csv")]))


@pytest.mark.slow
@pytest.mark.simple_models
def test_numbers_are_values_and_simple_models_are_compared(tmp_path):
    draw = np.random.default_rng(0)
    size, rooms = draw.uniform(30, 200, 400), draw.integers(1, 6, 400)
    prices = pd.DataFrame({"size": size, "rooms": rooms, "price": 1000.5 * size + 9000 * rooms + draw.normal(size=400)})
    prices.to_csv(tmp_path / "homes.csv", index=False, sep=";", decimal=",")
    flags = ["--dataset_path", str(tmp_path / "homes.csv"), "--label_column", "price", "--num_workers", "2", "--quiet"]
    assert main.main([*flags, "--results_dir", str(tmp_path), "--run_name", "a", "--no-plots"]) == 0
    summary = read_summary(tmp_path / "a" / "stage1")
    assert summary["test_rmse"] < 0.2 * prices.price.std() and summary["simple_models"]["linear regression"] < 20


@pytest.mark.slow
@pytest.mark.simple_models
def test_the_simple_model_is_that_of_scikit_learn(tmp_path):
    train, test = make_patients(200), make_patients(100, seed=1)
    (tmp_path / "data").mkdir()
    for name, part in (("train", train), ("test", test)):
        part[["age", "outcome"]].dropna().to_csv(tmp_path / "data" / f"{name}.csv", index=False)
    words = ["--dataset_path", str(tmp_path / "data"), "--epochs", "1", "--num_workers", "2", "--partition", "iid"]
    assert main.main([*words, "--quiet", "--results_dir", str(tmp_path / "r"), "--run_name", "a", "--no-plots"]) == 0
    data = load_dataset("table", tmp_path / "data")
    ids = np.concatenate([worker.samples for worker in dl.open(tmp_path / "r" / "a").workers])
    inputs_n, inputs_m = (part[:, 0, :1].numpy() for part in (data.inputs_n, data.test_inputs_m))
    mean, std = inputs_n[ids].mean(), inputs_n[ids].std()
    central = LogisticRegression().fit((inputs_n[ids] - mean) / std, data.targets_n[ids])
    accuracy = (central.predict((inputs_m - mean) / std) == data.test_targets_m.numpy()).mean()
    assert read_summary(tmp_path / "r/a/stage1")["simple_models"]["logistic regression"] == pytest.approx(accuracy)


def test_what_is_not_clear_is_one_line(tmp_path, capsys):
    (tmp_path / "a.csv").write_text("length,width\n" + "5.1,2\n4.9,3\n5.1,4\n" * 9)
    with pytest.raises(UsageError, match="has the columns length, width: choose .* --label_column"):
        table(tmp_path / "a.csv", ReadOptions())
    with pytest.raises(UsageError, match="unknown --label_column 'widht'. Did you mean 'width'"):
        table(tmp_path / "a.csv", ReadOptions(label_column="widht"))


@pytest.mark.slow
def test_rows_without_a_label_are_left_out(tmp_path):
    """Also all test rows, so that a test set is drawn."""
    rows = make_patients(100)
    rows.iloc[:80].to_csv(tmp_path / "train.csv", index=False)
    rows.iloc[80:].drop(columns="outcome").to_csv(tmp_path / "test.csv", index=False)
    data = table(tmp_path, ReadOptions())
    assert len(data.targets_n) + len(data.test_targets_m) == 80
    assert any(note.startswith("20 rows without outcome") for note in data.skipped)


@pytest.mark.parametrize(("labels", "expected"), [
    (["0.0", "1", " 1.0", ""], ["0", "1", "1", ""]),
    (["0", "1", "-1"], ["0", "1", "-1"]),
    (["1", "-1"], ["1", "-1"]),
    (["E10", "1.0", "NaN"], ["E10", "1.0", "NaN"]),
    (["2", "1.0", "NaN"], ["2", "1", ""]),
    (["mu\u0308de", "m\u00fcde"], ["m\u00fcde"] * 2),
])  # fmt: skip
def test_labels_compare_as_values(labels, expected):
    assert normalize_labels(labels) == expected


@pytest.mark.slow
def test_the_reader_takes_many_rows(tmp_path):
    """Categories are counted once, not once a row."""
    rows = pd.concat([make_patients(2000, seed) for seed in range(10)])
    rows.to_csv(tmp_path / "patients.csv", index=False)
    data = table(tmp_path / "patients.csv", ReadOptions())
    assert len(data.targets_n) + len(data.test_targets_m) == 20_000 and data.inputs_n.dtype == torch.float32


@pytest.mark.parametrize(("first", "named"), [
    (["79", "m", "er", "1"], False), (["5.1", "3.5", "1.4", "pug"], False), (["age", "sex", "ward", "ill"], True),
    (["", "sex", "ward", "ill"], True), (["2001", "2002", "2003", "2004"], True),
])  # fmt: skip
def test_a_first_row_of_values_names_no_columns(tmp_path, first, named):
    words = [not cell.replace(".", "").isdecimal() for cell in first]
    rows = [[f"word{i % 3}" if is_word and not named else str(i * 7 % 50) for is_word in words] for i in range(40)]
    (tmp_path / "t.csv").write_text("".join(",".join(row) + "\n" for row in [first, *rows]))
    label = first[-1] if named else "column 4"
    data = table(tmp_path / "t.csv", ReadOptions(label_column=label))
    assert len(data.targets_n) + len(data.test_targets_m) == 40 + (not named)
    assert any("no names" in note for note in data.notes) != named
