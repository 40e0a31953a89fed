"""A DataFrame is read as the same table in a file."""

import numpy as np
import pandas as pd
import pytest
import torch
from torch import nn

import decentralized as dl
from decentralized.api.inputs.user_frames import collect_frames
from decentralized.data.core.arrays import ReadOptions
from decentralized.utils.errors import UsageError
from tests.extras.tables.columns.made_up import ROWS, make_people, read

QUICK = {"epochs": 2, "quiet": True, "threads": 1, "compare_alone": False}
FEW = {**QUICK, "workers": 2, "partition": "iid"}


def make_frame():
    draw = np.random.default_rng(0)
    return make_people(site=["north", "south", "west"], fee=["$1,200.50", "$80.00", "?"]).assign(
        id=range(ROWS), sex=pd.Categorical(draw.choice(["f", "m"], ROWS)), smokes=draw.random(ROWS) < 0.3,
        weight=np.where(draw.random(ROWS) < 0.1, np.nan, draw.normal(70, 9, ROWS).round(3)),
        seen=pd.date_range("2024-01-01", periods=ROWS), visits=pd.array(np.resize([1, 2, None], ROWS), dtype="Int64"),
    )  # fmt: skip


def read_frame(data, **options):
    frames = collect_frames(data)
    frames.register()
    return frames.read(ReadOptions(**options)).arrays


@pytest.mark.slow
@pytest.mark.parametrize("name", ["rows.csv", "rows.parquet", "rows.xlsx"])
def test_a_frame_gives_the_samples_of_its_file(tmp_path, name):
    frame = make_frame()
    of_file = read(tmp_path, frame, name=name, owner_column="site")
    for data in (frame, (frame.drop(columns="outcome"), frame.outcome), frame.convert_dtypes()):
        found = read_frame(data, owner_column="site")
        for part in ("inputs_n", "targets_n", "test_inputs_m", "test_targets_m"):
            torch.testing.assert_close(getattr(found, part), getattr(of_file, part), rtol=0, atol=0, equal_nan=True)
        assert found.owners.names == of_file.owners.names and found.test_owners == of_file.test_owners


@pytest.mark.slow
def test_runs_of_a_frame_and_of_its_file_predict_both_alike(tmp_path):
    frame = make_frame().set_axis([f"visit {k}" for k in range(ROWS)])
    frame.loc["visit 3", "outcome"] = None
    frame.to_csv(tmp_path / "t.csv", index=False)
    runs = [dl.train(data, owner_column="site", results_dir=tmp_path, **QUICK) for data in (frame, tmp_path / "t.csv")]
    expected = runs[1].predict_proba(tmp_path / "t.csv")
    for run in runs:
        assert len(run.workers) == 3
        np.testing.assert_array_equal(run.predict_proba(frame.iloc[:, ::-1]), expected)
        np.testing.assert_allclose(run.predict_proba(frame.iloc[5]), expected[5:6], atol=1e-6)
    run = dl.open(runs[0].folder, data=frame)
    assert np.mean(run.predict(frame.loc[run.test_samples]) == frame.outcome[run.test_samples]) == pytest.approx(
        run.summary["test_accuracy"]
    )
    scored = run.scores("dice", quiet=True).dropna().index
    assert set(scored) == {name for worker in run.workers for name in worker.samples} and "visit 3" not in scored
    assert set(run.explain(frame.iloc[:1], quiet=True)["sample"]) <= set(scored)
    with pytest.raises(UsageError, match="different data"):
        dl.open(run.folder, data=frame.assign(age=frame.age + 1))
    with pytest.warns(UserWarning, match="values of age far outside"):
        run.predict(frame.assign(age=365 * frame.age))


def make_numbers():
    frame = make_frame()
    return frame[["id", "age", "weight"]], (frame.outcome == "ill").to_numpy()


@pytest.mark.slow
def test_the_model_of_a_frame_of_numbers_takes_its_array(tmp_path):
    X, y = make_numbers()
    run = dl.train((X, y), results_dir=tmp_path, **FEW)
    assert [one["name"] for one in run.model.reading["columns"]] == ["age", "weight"] and run.predict(X).dtype == bool
    expected = run.predict_proba(X)
    np.testing.assert_array_equal(run.predict_proba(X.to_numpy()), expected)
    found = run.model(torch.tensor(X.to_numpy(), dtype=torch.float32)).softmax(1).detach()
    np.testing.assert_allclose(found, expected, atol=1e-6)
    later = dl.train((X.to_numpy(), y), run.model, lr=1e-12, results_dir=tmp_path, **FEW)
    np.testing.assert_allclose(later.predict_proba(X), expected, atol=1e-5)


def test_a_module_gets_each_column_of_numbers_and_row_numbers_are_named(tmp_path, capsys):
    run = dl.train(make_numbers(), nn.Linear(3, 2), results_dir=tmp_path, **FEW)
    assert "columns that count the rows are features, which may give the labels away: id" in capsys.readouterr().err
    assert run.model.reading["columns"] == ["id", "age", "weight"]


@pytest.mark.parametrize(("labels", "names", "kind"), [
    (np.arange(ROWS) % 26, [str(k) for k in range(26)], "int"), (np.arange(ROWS) % 2.0, ["0", "1"], "int"),
    (np.resize(["10", "02", "None"], ROWS), ["02", "10", "None"], "str"), (np.arange(ROWS) % 26.0, ["value"], None),
    (np.arange(ROWS) * 7, ["value"], None),
])  # fmt: skip
def test_labels_keep_their_type(labels, names, kind):
    found = read_frame((make_frame()[["age", "sex"]], labels))
    assert list(found.task.names) == names and found.reading.get("labels") == kind


def test_a_test_frame_is_matched_by_name():
    frame = make_frame()[["age", "sex"]]
    found = read_frame((frame[:100], np.arange(100) % 2, frame[100:].iloc[:, ::-1], np.arange(20) % 2))
    assert found.test_inputs_m[:, 0, 0].tolist() == frame.age[100:].tolist() and found.test_sources[0] == "test row 100"


@pytest.mark.filterwarnings("ignore:label_column has no effect")
@pytest.mark.fast_cases(1)
@pytest.mark.parametrize("labels", [[" <=50K", " >50K"], ["NA", "EU"], pd.Categorical([0.5, 1.5])], ids=str)
def test_predictions_are_the_labels_of_the_program(tmp_path, labels):
    X = make_frame()[["age", "weight"]].set_axis(pd.MultiIndex.from_tuples([("a", "mean"), ("a", "max")]), axis=1)
    y = pd.Series(labels).iloc[(X.iloc[:, 0] > 55).astype(int)].reset_index(drop=True)
    run = dl.train((X, y), label_column="ignored", results_dir=tmp_path, **FEW)
    assert np.mean(run.predict(X)[run.test_samples] == y[run.test_samples]) == pytest.approx(
        run.summary["test_accuracy"]
    )
    assert run.summary["test_samples"] == 24


@pytest.mark.slow
def test_columns_that_differ_in_letter_case_train_on(tmp_path):
    frame = make_people(B=["u", "v"]).assign(b=np.linspace(0, 1, ROWS))
    first = dl.train(frame, results_dir=tmp_path, **FEW)
    later = dl.train(frame, first.model, lr=1e-12, results_dir=tmp_path, **FEW)
    np.testing.assert_allclose(later.predict_proba(frame), first.predict_proba(frame), atol=1e-5)


@pytest.mark.filterwarnings("error:.*no effect")
def test_flags_of_tables_apply_to_numbers_without_a_warning(tmp_path):
    run = dl.train(make_numbers(), ignore_columns=["weight"], stages=2, microbatches=2, results_dir=tmp_path, **FEW)
    assert [one["name"] for one in run.model.reading["columns"]] == ["age"]
