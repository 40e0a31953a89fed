"""Each owner's table of alone, together and personal: its numbers, its advice, and where it is shown."""

import math

import numpy as np
import pandas as pd
import pytest
from scipy import stats
from sklearn.metrics import log_loss

import decentralized as dl
from decentralized import main
from decentralized.peers.page import compare_with_alone, describe_result
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import read_own_tests, read_partition, read_summary, write_json, write_own_tests
from decentralized.storage.run_result import Metric, Result
from decentralized.training import train_alone
from decentralized.utils.errors import UsageError
from decentralized.utils.statistics import paired_interval
from decentralized.visualization.reading.own_table import (
    advise_owner,
    choose_alone_model,
    compare_own_models,
    measure_row,
)
from decentralized.visualization.report import write_report
from tests.peers.teams import SmallTeam, make_patients
from tests.training.measuring.test_owner_figures import HOSTILE, TESTED, list_cut_texts, read_test_rows, train_table

pytestmark = pytest.mark.personal_models


@pytest.mark.parametrize(("wins", "losses"), [(0, 0), (4, 0), (5, 0), (6, 0), (7, 2), (12, 1)])
def test_hits_differ_clearly_where_the_exact_test_says_so(wins, losses):
    a_m, b_m = np.zeros((2, 61), dtype=bool)
    a_m[:wins] = True
    b_m[wins : wins + losses] = True
    mean, low, high = paired_interval(a_m, b_m)
    is_clear = wins > 0 and stats.binomtest(wins, wins + losses).pvalue < 0.05
    assert mean == pytest.approx((wins - losses) / 61) and low < mean < high
    assert (low > 0) == is_clear


def advise(alone_m, together_m, personal_m):
    losses = {"alone": alone_m, "together": together_m, "personal": personal_m}
    tests = {f"{model}_{kind}": loss_m for model, loss_m in losses.items() for kind in ("loss", "score")}
    tests["known"] = np.ones(len(alone_m))
    return advise_owner(measure_row("a", "random forest", tests, np.arange(len(alone_m)), Metric("rmse"))).sentence


def test_the_advice_follows_clear_differences_only():
    low_m = np.linspace(0.1, 0.5, 61)
    high_m = low_m + 0.2
    unlucky_m = low_m + 5 * (np.arange(61) < 4)
    assert advise(high_m, high_m, low_m).endswith("clearly better than training alone and the averaged model")
    assert advise(low_m, high_m, low_m).endswith(
        "the averaged model, and the test set is too small to tell it from training alone"
    )
    assert advise(low_m, high_m, high_m).startswith("use the random forest trained alone")
    assert advise(high_m, low_m, high_m + 0.2).startswith("use the averaged model")
    assert advise(unlucky_m, unlucky_m, low_m).startswith("the test set is too small")
    assert advise(high_m[:19], high_m[:19], low_m[:19]).startswith("the test set is too small")


def test_alone_is_chosen_by_held_out_losses():
    tests = {"simple_names": np.array(["forest", "forest", "forest", ""]), "held_out_loss": np.array([1, 1, 1, np.nan])}
    networks = {"held_out_loss": np.array([0.5, 2, np.nan, 9])}
    chosen = [choose_alone_model(tests, networks, k) for k in range(4)]
    assert chosen == ["neural network", "forest", "forest", "neural network"]
    assert [choose_alone_model(tests, None, k) for k in (0, 3)] == ["forest", ""]


@pytest.mark.slow
def test_the_table_has_the_results_of_the_stored_models(tmp_path, capsys):
    run = RunFolder(train_table(tmp_path, "--compare_alone"))
    printed = capsys.readouterr().out
    table = compare_own_models([run.stage1])
    assert {row.name: row.samples for row in table.owners} == TESTED and table.total.samples == 80
    north, rows = table.owners[1], read_test_rows(tmp_path).query("site == 'north'")
    for model, owner in (("together", None), ("personal", "north")):
        p_kC = np.asarray(dl.open(run.path).predict_proba(rows, owner=owner))
        assert north.losses[model] == pytest.approx(log_loss(rows.outcome, p_kC), abs=1e-4)
        assert north.values[model] == pytest.approx(np.mean(p_kC.argmax(1) == (rows.outcome == "well")))
    networks = read_own_tests(run.alone)
    network_accuracy = networks["network_score"][networks["owner"] == 1].mean()
    assert network_accuracy == pytest.approx(read_summary(run.alone)["owners"][1]["test_accuracy"])
    assert north.values["alone"] > 0.75 and north.loss_gains["together"][1] > 0
    assert math.isnan(table.owners[4].values["personal"]) and not table.lacks_networks

    sentence = advise_owner(north).sentence
    assert f"({north.losses['personal']:.3f})" in printed and sentence in printed
    page = write_report(run.path).read_text(encoding="utf-8")
    assert sentence in page and "loss saved over together" in page and HOSTILE not in page
    figure = dl.open(run.path).plot("overview")
    assert [curve.get_xdata()[1] for curve in figure.axes[4].lines[:3]] == list(north.losses.values())
    assert not list_cut_texts(figure)

    write_own_tests(run.stage1, {"owner": np.zeros(3)})
    with pytest.raises(UsageError, match="own_tests.npz is damaged"):
        compare_own_models([run.stage1])


@pytest.mark.slow
def test_a_regression_over_seeds_without_networks_alone(tmp_path, capsys):
    run = RunFolder(train_table(tmp_path, "--seeds", 2, label="weight"))
    table = compare_own_models([seed.stage1 for seed in run.locate_seeds(0, 2)])
    assert table.owners[1].values["together"] == pytest.approx(read_summary(run)["owners"][1]["test_rmse"], rel=1e-5)
    assert math.isfinite(table.total.values["alone"])
    for text in (capsys.readouterr().out, write_report(run.path).read_text(encoding="utf-8")):
        assert "own test samples, mean of 2 seeds" in text and "--compare_alone" in text


def train_digits(folder, *flags):
    words = ["--model", "mlp", "--alpha", "0.1", "--epochs", "2", "--num_workers", "3", "--threads", "1"]
    assert main.main([*words, "--results_dir", str(folder), "--run_name", "run", *flags]) == 0
    return RunFolder(folder / "run")


@pytest.mark.slow
def test_simulated_workers_are_tested_on_their_own_mix_of_classes(tmp_path):
    run = train_digits(tmp_path, "--compare_alone", "--no-plots")
    assert compare_own_models([run.stage1]) is None
    train_digits(tmp_path, "--compare_alone", "--no-plots", "--resume", "--personal")
    table = compare_own_models([run.stage1])
    assert table.total.values["together"] == pytest.approx(read_summary(run.stage1)["test_accuracy"])
    assert table.total.values["alone"] > read_summary(run.alone)["test_accuracy"] + 0.2
    with np.load(run.stage1.predictions_path) as stored:
        test_NC = pd.crosstab(read_own_tests(run.stage1)["owner"], stored["targets"]).to_numpy()
    with np.load(run.stage1.labels_path) as stored:
        shards = read_partition(run.stage1)
        train_NC = np.array([np.bincount(stored["labels"][shard], minlength=10) for shard in shards])
    assert np.abs(test_NC - train_NC / train_NC.sum(0) * test_NC.sum(0)).max() <= 1


@pytest.mark.slow
def test_the_work_decides_on_the_baseline_and_not_the_clock(tmp_path, capsys, monkeypatch):
    monkeypatch.setattr("decentralized.visualization.report.draw_run", lambda *_: None)
    work = 2 * 1295 * train_alone.LEAST_SAMPLE_WORK
    monkeypatch.setattr(train_alone, "MOST_UNASKED_WORK", work - 1)
    run = train_digits(tmp_path)
    assert not run.alone.has_run and "--compare_alone" in "".join(capsys.readouterr())
    write_json(run.stage1.summary_path, read_summary(run.stage1) | {"seconds": 1e6})
    monkeypatch.setattr(train_alone, "MOST_UNASKED_WORK", work)
    assert train_digits(tmp_path, "--resume").alone.is_finished


@pytest.mark.slow
def test_a_real_owner_gets_the_same_table(tmp_path):
    team = SmallTeam(tmp_path, [make_patients(k, 160) for k in range(2)], "--epochs 2")
    team.finish("train", flags={"compare_alone": None})
    run = team.runs[1]
    table = compare_own_models([run.stage1])
    [row], summary = table.owners, read_summary(run.stage1)
    assert row.losses["together"] == pytest.approx(summary["test_loss"], rel=1e-4) and not table.lacks_networks
    assert read_own_tests(run.alone)["network_score"].mean() == pytest.approx(summary["team"]["alone"])
    sentence = f"{row.name}: {advise_owner(row).sentence}"
    assert sentence in describe_result(run)[0] and sentence in write_report(run.path).read_text(encoding="utf-8")


def test_a_real_owner_reads_why_its_metric_is_unknown():
    own = Result(Metric("macro_auroc"), math.nan, loss=0.4, test_samples=1)
    text = compare_with_alone(own, team=None).text
    assert text == "macro AUROC on your 1 test sample: not known, as these samples are too few"
