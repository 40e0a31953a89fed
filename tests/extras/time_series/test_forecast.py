"""Forecasts of new tables by a stored model, and what a model has to beat."""

from __future__ import annotations

import numpy as np
import pandas as pd
import pytest
import torch

from decentralized import main
from decentralized.data.core.arrays import ReadOptions
from decentralized.data.dataset_loader import load_dataset
from decentralized.extras.simple_models.simple_models import linear_regression, predict_by_simple_forecasts
from decentralized.extras.time_series.windows import timeseries
from decentralized.storage.run_result import Metric, Result
from decentralized.storage.sentences import compare_forecasts
from decentralized.training import predict
from tests.command import load

DAYS = pd.bdate_range("2003-01-01", periods=120)
VALUES = 20 + 5 * np.sin(np.arange(120) / 3) + np.random.default_rng(0).normal(0, 0.3, 120)


def table(stamps: pd.DatetimeIndex, values: np.ndarray, pattern: str = "%Y-%m-%d", separator: str = ",") -> str:
    rows = [["day", "load", "wind"]]
    rows += [[day, f"{v:.2f}", f"{v / 2:.2f}"] for day, v in zip(stamps.strftime(pattern), values, strict=True)]
    return "".join(f"{separator.join(row)}\n" for row in rows)


@pytest.fixture(scope="module")
def run(tmp_path_factory):
    """A model of working days at two sites."""
    folder = tmp_path_factory.mktemp("run")
    (folder / "sites").mkdir()
    for k, name in enumerate("ab"):
        (folder / "sites" / f"{name}.csv").write_text(table(DAYS, VALUES + k))
    flags = "--dataset_name timeseries --model gru --partition natural --history 5 --horizon 2 --epochs 2 --no-plots"
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("XDG_CACHE_HOME", str(folder / "cache"))
        words = ["--dataset_path", str(folder / "sites"), "--results_dir", str(folder), "--run_name", "r", "--quiet"]
        assert main.main([*flags.split(), *words]) == 0
    return folder / "r" / "stage1"


def test_the_next_steps_follow_from_the_last_ones(run, tmp_path, capsys):
    """Written in another way, with a last value that is missing; Friday is followed by Monday."""
    lines = table(DAYS[:103], VALUES[:103], "%d/%m/%Y", ";").replace(".", ",")
    (tmp_path / "new.csv").write_text(f"{lines}{DAYS[103]:%d/%m/%Y};-;1\n")
    assert predict.main([str(run / "model.safetensors"), str(tmp_path / "new.csv")]) == 0
    head, *rows, plot = capsys.readouterr().out.splitlines()
    assert head.split("\t") == ["site", "time", "load"] and plot.endswith("forecast.png")
    assert [row.split("\t")[:2] for row in rows] == [["new", str(day.date())] for day in DAYS[103:105]]
    model = predict.open_model(run / "model.safetensors")
    (tmp_path / "all").mkdir()
    (tmp_path / "all" / "a.csv").write_text(table(DAYS, VALUES))
    data = timeseries(tmp_path / "all", ReadOptions(history=5, horizon=2))
    now = data.test_inputs_m[102 - (90 + 4)]  # test windows begin with the 91st day
    assert now[:, 0].tolist() == VALUES[98:103].round(2).astype(np.float32).tolist() and DAYS[103].dayofweek == 0
    expected = model.predicted(now[None])[0].tolist()
    assert [float(row.split("\t")[2]) for row in rows] == pytest.approx(expected, rel=1e-4)


@pytest.mark.slow
def test_thousands_that_may_be_fractions_are_named(run, tmp_path, capsys):
    rows = "".join(f"{day:%Y-%m-%d};1,{234 + k};7\n" for k, day in enumerate(DAYS[:20]))
    (tmp_path / "new.csv").write_text(f"day;load;wind\n{rows}")
    assert predict.main([str(run / "model.safetensors"), str(tmp_path / "new.csv")]) == 0
    assert "1,234 is read as thousands, because the decimal mark" in capsys.readouterr().err


@pytest.mark.slow
def test_a_damaged_file_does_not_stop_the_others(run, tmp_path, capsys):
    for name, text in {
        "bad": "day,load,wind\nfoo,1,2\nbar,2,3\n",
        "good": table(DAYS[:30], VALUES[:30]),
        "other": table(DAYS, VALUES).replace("wind", "rain"),
        "short": table(DAYS[:2], VALUES[:2]),
    }.items():
        (tmp_path / f"{name}.csv").write_text(text)
    assert predict.main([str(run / "model.safetensors"), str(tmp_path), str(tmp_path / "none.csv")]) == 2
    output = capsys.readouterr()
    assert [line.split("\t")[0] for line in output.out.splitlines()[1:-1]] == ["good", "good"]
    errors = output.err.splitlines()
    for name, said in {"bad": "not a time", "other": "no numeric column 'wind'", "short": "3 of the last 5 values",
                       "none": "does not exist"}.items():  # fmt: skip
        assert [line for line in errors if said in line and name in line], (name, errors)


# ---- what a model has to beat ------------------------------------------------------------------------------------


def test_simple_forecasts_are_those_of_numpy(tmp_path):
    (tmp_path / "a.csv").write_text(table(DAYS, VALUES))
    data = load_dataset("timeseries", tmp_path, cache_dir=tmp_path / "cache", history=4, horizon=2)
    ids = torch.arange(0, len(data.inputs_n), 2)
    shown = (data.inputs_n[ids], data.test_inputs_m)
    train, test = (np.concatenate([x.flatten(1).double(), np.ones((len(x), 1))], 1) for x in shown)
    weights = np.linalg.lstsq(train, data.targets_n[ids, 0].double().numpy(), rcond=1e-9)[0]
    np.testing.assert_allclose(linear_regression(data, ids), test @ weights, rtol=1e-4)
    forecasts = predict_by_simple_forecasts(data, ids)
    found = {name: data.task.score(forecast, data.test_targets_m.numpy()) for name, forecast in forecasts.items()}
    values, stays = data.test_targets_m.double().unbind(1)
    assert found["last value"] == pytest.approx((stays - values).square().mean().sqrt().item())
    error = np.sqrt(np.mean((test @ weights - values.numpy()) ** 2))
    assert found["linear regression"] == pytest.approx(error, rel=1e-3)


RMSE = Metric("rmse", higher_is_better=False)


def test_a_model_is_compared_with_simple_forecasts(run):
    summary = load(run / "summary.json")
    assert set(summary["simple_forecasts"]) == {"last value", "linear regression"}
    for name, (mean, low, high) in summary["leads"].items():
        assert low < mean < high
        assert mean == pytest.approx(summary["test_rmse"] - summary["simple_forecasts"][name], abs=1e-4)
    simple = {"last value": 4, "linear regression": 2}
    for rmse, said, good in (
        (1, "better than the last value (-3.000 RMSE [-3.500, -2.500]) and better than the linear regression", True),
        (1.9, "and not significantly different from the linear regression (-0.100 RMSE [-0.600, +0.400])", False),
        (5, "is worse than the last value", False),
    ):
        leads = {name: (rmse - value, rmse - value - 0.5, rmse - value + 0.5) for name, value in simple.items()}
        found = compare_forecasts(Result(RMSE, rmse, forecasts=simple, leads=leads))
        assert found is not None and said in found[0] and found[1] == good
    older = compare_forecasts(Result(RMSE, 1, forecasts=simple))
    assert older == ("test RMSE: model 1, last value 4, linear regression 2", False)
    assert compare_forecasts(Result(Metric(), 1.0)) is None
