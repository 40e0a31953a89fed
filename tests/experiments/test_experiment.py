"""Several values in one command, the file of scores, the test curve, and what is said early."""

import shutil

import numpy as np
import pandas as pd
import pytest
import scipy.stats
import torch
from sklearn.datasets import load_digits

import decentralized as dl
from decentralized import main, main_pruned
from decentralized.experiments import cell_needs
from decentralized.experiments.cell_needs import Needs, count_processes
from decentralized.experiments.training_grid import plan_grid
from decentralized.pruning.rules.kept_counts import check_share
from decentralized.scoring import score_cache, stage1
from decentralized.storage.score_files import read_scores
from decentralized.training.trainer import Trainer
from decentralized.utils.config.parser import make_config
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.errors import UsageError
from decentralized.visualization.experiment_figures import draw_experiment
from tests.command import SMALL, Killed, arguments, kill_in_round, load, metrics, prune, refused, summary, train

TOP = ("--selection", "top", "--train_ratio", "0.6")  # needs no label check
GRID = ("--mode", "ring", "all-to-all", "--pruning_algorithm", "if", "delete", *TOP)


@pytest.fixture(autouse=True)
def one_core(monkeypatch):
    monkeypatch.setattr(cell_needs, "cores", lambda: 1)


def count_calls(monkeypatch, owner, name):
    calls, function = [], getattr(owner, name)
    monkeypatch.setattr(owner, name, lambda *given: calls.append(given) or function(*given))
    return calls


@pytest.mark.slow
def test_an_interrupted_experiment_does_everything_once_and_ends_with_table_and_figure(tmp_path, monkeypatch, capsys):
    flags = *GRID, "--seeds", "3", "--epochs", "6", "--plots"
    trainings = count_calls(monkeypatch, Trainer, "finish")
    scorings = count_calls(monkeypatch, score_cache, "score_samples")
    with monkeypatch.context() as patch, pytest.raises(Killed):
        kill_in_round(patch, 100)
        prune(tmp_path, *flags)
    folder = prune(tmp_path, *flags)
    output = capsys.readouterr()
    assert (len(trainings), len(scorings)) == (24, 18)
    assert "needs 24 trainings; 5 already finished" in output.err and "this takes roughly" in output.err

    row = pd.read_csv(folder / "table.csv").iloc[0]
    by_if, random = (
        [summary(folder / f"mode-ring/seed-{seed}/stage2_{name}")["test_accuracy"] for seed in range(3)]
        for name in ("if_0.6_top", "random_0.6")
    )
    interval = scipy.stats.ttest_rel(by_if, random).confidence_interval()
    numbers = [row[f"IF (top) {name}"] for name in ("mean", "std", "minus random low", "minus random high")]
    assert numbers == pytest.approx([np.mean(by_if), np.std(by_if, ddof=1), *interval])
    cell = f"{100 * numbers[0]:.1f} % ± {100 * numbers[1]:.1f}"
    assert cell in output.out and (f"{cell} (-)" in output.out) == (row["IF (top) Holm p"] < 0.05)
    page = (folder / "report.html").read_text(encoding="utf-8")
    assert page.index(cell) < page.index("<img") and r"\mathbf" in (folder / "table.tex").read_text(encoding="utf-8")

    figure = draw_experiment([folder / "experiment.json"])
    assert [(axes.get_title("left"), len(axes.lines)) for axes in figure.axes[::2]] == [("ring", 4), ("all-to-all", 4)]
    assert len(figure.legends) == 1 and figure.axes[0].get_ylabel().startswith("test loss")
    assert figure.axes[0].get_ylim()[1] > max(line.get_ydata()[-1] for line in figure.axes[0].lines)
    assert pd.read_csv(folder / "scores.csv").groupby(["mode", "seed"]).size().tolist() == [300] * 6


@pytest.mark.release
@pytest.mark.usefixtures("forked_processes")
def test_cells_side_by_side_give_the_same_table(tmp_path, monkeypatch, capsys):
    here = prune(tmp_path, *GRID, "--threads", "1", name="here")
    monkeypatch.setattr(cell_needs, "count_processes", lambda needs: 2)
    there = prune(tmp_path, *GRID, name="there")
    assert "2 runs at a time" in capsys.readouterr().err
    tables = [pd.read_csv(folder / "table.csv").filter(regex="(?<!seconds)$") for folder in (here, there)]
    pd.testing.assert_frame_equal(*tables, check_exact=True)


@pytest.mark.parametrize("flags, cluster", [((), "local:2"), (("--threads", "1"), None)])
def test_given_threads_limit_the_whole_grid(tmp_path, monkeypatch, flags, cluster):
    monkeypatch.setattr(cell_needs, "count_processes", lambda needs: 2)
    plan = plan_grid(["--model", "mlp", "--lr", "0.1", "0.2", "--results_dir", str(tmp_path), *flags])
    planned = cell_needs.plan_cells(plan.cells, plan.work, is_in_process=False)
    assert [cell.config.cluster for cell in planned] == [cluster, cluster]


def test_cores_and_memory_limit_the_processes(monkeypatch):
    monkeypatch.setattr(cell_needs, "cores", lambda: 16)
    monkeypatch.setattr(cell_needs, "free_memory", lambda has_swap: 10e9)
    needs = (1, 1e8), (8, 1e8), (16, 1e8), (1, 3e9), (1, 2e10)
    assert [count_processes([Needs(*need, 1)] * 12) for need in needs] == [12, 2, 1, 3, 1]


@pytest.mark.slow
def test_a_later_experiment_keeps_the_earlier_table(pruned_run, copy_run):
    run = copy_run(pruned_run)
    words = ["--stage1_dir", run, "--no-plots", "--pruning_algorithm", "random", "--train_ratio", 0.95]
    for share in (0.5, 0.7, 0.5):
        assert main_pruned.main([*words, share]) == 0
    tables = {path.name: pd.read_csv(path)["kept"].tolist() for path in run.glob("experiment/table*.csv")}
    assert tables == {"table.csv": [0.95, 0.5], "table-2.csv": [0.95, 0.7]}


@pytest.mark.slow
def test_main_names_a_grid_after_its_settings(tmp_path):
    for more in ([], ["--wd", 0], ["--threads", 1]):
        assert main.main([*SMALL, "--results_dir", tmp_path, "--lr", 0.1, 0.2, *more]) == 0
    assert len(list(tmp_path.glob("digits_mlp_lr-0.1-0.2_*/experiment.json"))) == 2


@pytest.mark.parametrize(
    ("flags", "cause"),
    [(["--pruning_algorithm", "if", "dise"], "dise"), (["--audit"], "--audit"), (["--train_ratio", 0.5, 2], "--train")],
)
def test_a_bad_experiment_is_refused_before_it_trains(tmp_path, capsys, flags, cause):
    assert cause in refused(capsys, main_pruned.main(arguments(tmp_path, *GRID, *flags)))
    assert not list(tmp_path.iterdir())


def test_scores_come_without_pruning_and_prunings_add_columns(tmp_path, capsys):
    folder = prune(tmp_path, "--stage", "1", "--methods", "delete")
    output = capsys.readouterr()
    assert f"scores: {folder / 'scores.csv'}" in output.out and "no effect" not in output.err
    assert not list(folder.glob("stage2*"))
    train(tmp_path, "--pruning_algorithm", "if", "--stage", "2", *TOP, "--no-control")  # by main.py
    table = pd.read_csv(folder / "scores.csv", float_precision="round_trip")
    assert list(table)[:4] == ["id", "source", "worker", "label"]
    assert list(table)[4:] == ["score_delete", "score_if", "kept_if_0.6_top", "formula_delete"]
    assert np.array_equal(table["score_if"], read_scores(folder / "influence/if.zarr")["scores"])
    kept = np.loadtxt(folder / "stage2_if_0.6_top/kept_samples.txt")
    assert np.array_equal(table["id"][table["kept_if_0.6_top"]], kept)


def test_the_scores_of_a_team_are_never_replaced(pruned_run, copy_run, tmp_path):
    run = copy_run(pruned_run)
    (run / "scores.csv").write_text("owner,id,score,source\n")
    prune(tmp_path, "--pruning_algorithm", "random", "--resume")
    assert "kept_random_0.95" in pd.read_csv(run / "scores_2.csv")
    train(tmp_path, "--overwrite")
    assert [path.read_text() for path in run.glob("*scores.csv")] == ["owner,id,score,source\n"]


def test_both_stages_record_the_test_loss_at_the_same_rounds(tmp_path):
    folder = prune(tmp_path, "--max_train", 1400, "--epochs", 5, "--pruning_algorithm", "random", "--train_ratio", 0.2)
    first, second = metrics(folder / "stage1"), metrics(folder / "stage2_random_0.2")
    assert [line["round"] for line in first] == [line["round"] for line in second]
    assert first[-1]["consensus_test_loss"] == pytest.approx(summary(folder / "stage1")["test_loss"])


@pytest.mark.slow
def test_test_labels_change_only_the_test_curve(tmp_path):
    X, y = load_digits(return_X_y=True)
    flags = {"model": "mlp", "epochs": 8, "patience": 1, "results_dir": tmp_path, "quiet": True}
    right, wrong = (dl.train((X[:600], y[:600], X[600:], labels), **flags) for labels in (y[600:], 9 - y[600:]))
    assert right.summary["rounds"] == wrong.summary["rounds"] and np.array_equal(right.predict(X), wrong.predict(X))


def test_a_model_that_guesses_gets_no_verdict(tmp_path, capsys):
    train(tmp_path, "--lr", "1e-7", "--seed", "1")
    assert "no better than guessing" in capsys.readouterr().out
    folder = prune(tmp_path, "--lr", "1e-7", "--seed", "1", "--pruning_algorithm", "random")
    assert "no better than guessing (test accuracy" in capsys.readouterr().err
    assert "no verdict" in load(folder / "comparison.json")["verdict"]


@pytest.mark.slow
def test_warnings_of_flags_come_once_before_the_training(tmp_path, capsys, monkeypatch):
    monkeypatch.setattr("decentralized.utils.process.progress._SAID", set())  # tests without a command leave lines
    prune(tmp_path, "--pruning_algorithm", "delete", *TOP, "--lr", "0.2", "--seeds", "2", "--no-quiet", "--no-control")
    before, _, after = capsys.readouterr().err.partition("on cpu, random weights")
    causes = "are unlikely to predict retraining", "removing 40 %"
    assert [sum(cause in line for cause in causes) for line in before.splitlines()].count(1) == 2
    assert after and not any(cause in after for cause in causes)


@pytest.mark.parametrize(
    ("flags", "end"), [(("--stage2_epochs", "1"), "epochs1"), (("--model_B", "linear"), "epochs2_linear")]
)
def test_another_stage_2_stands_beside_the_first(pruned_run, copy_run, tmp_path, flags, end):
    run = copy_run(pruned_run)
    prune(tmp_path, "--pruning_algorithm", "random", *flags)
    assert summary(run / "stage2_random_0.95") == summary(pruned_run / "stage2_random_0.95")
    assert summary(run / f"stage2_random_0.95_{end}") != summary(run / "stage2_random_0.95")


def test_the_advised_share_suits_the_smallest_worker():
    with pytest.raises(UsageError, match="worker 1: use at least 0.25,"):
        check_share([40, 4], 0.01)


def test_a_retrained_ridge_regression_is_solved(tmp_path):
    flags = {"protocol": "ridge", "model": "mlp", "results_dir": str(tmp_path), "quiet": True}
    run = stage1.open_stage1(make_config(PruningConfig, flags))
    assert torch.allclose(run.retrain_on(run.job.train_ids).run.final(), run.run.final(), atol=1e-4)


@pytest.mark.slow
def test_scoring_a_named_run_never_trains_it_again(pruned_run, copy_run, capsys):
    run = copy_run(pruned_run)
    words = ["--stage1_dir", run, "--stage", 1, "--overwrite", "--no-plots", "--pruning_algorithm"]
    assert "contradicts" in refused(capsys, main_pruned.main([*words, "random"]))
    assert main_pruned.main([*words, "if", "dice"]) == 0
    assert (run / "comparison.json").is_file() and "score_dice" in pd.read_csv(run / "scores.csv")


@pytest.mark.slow
def test_experiments_of_one_name_keep_all_tables_and_scores(tmp_path, capsys):
    flags = "--pruning_algorithm", "random", "noprune", "--train_ratio", 0.6, 0.4, "--model_B", "linear"
    folder = prune(tmp_path, *flags, "--alpha", 1, 2)
    earlier = f"{100 * summary(folder / 'alpha-1/seed-0/stage1')['test_accuracy']:.1f} %"
    shutil.rmtree(folder / "alpha-1")
    prune(tmp_path, *flags, "--alpha", 3, 4, "--plots")
    assert "stage 2 was trained with linear instead of mlp" in capsys.readouterr().out
    assert earlier in (folder / "report.html").read_text(encoding="utf-8")
    assert set(pd.read_csv(folder / "scores.csv")["alpha"]) == {2, 3, 4}
    axes = draw_experiment([folder / "experiment-2.json"]).axes[0]
    assert axes.get_ylabel().startswith("test loss")
    assert axes.get_title("left").replace("\n", " ") == "alpha 3, 60 % kept"


@pytest.mark.ci_every(2)
@pytest.mark.slow
@pytest.mark.parametrize("name", [[], ["--run_name", "named"]])
def test_an_extended_experiment_trains_only_what_is_missing(tmp_path, monkeypatch, capsys, name):
    trainings = count_calls(monkeypatch, Trainer, "finish")
    words = [*SMALL, "--results_dir", tmp_path, *name, *TOP, "--no-control"]
    extensions = {
        "--pruning_algorithm if el2n": (3, 1),
        "--seeds 2": (6, 2),
        "--mode ring all": (12, 4),
        "--pruning_algorithm if el2n random": (16, 4),
        "--pruning_algorithm random --train_ratio 0.6 0.3": (20, 4),
    }
    for flags, (total, runs) in extensions.items():
        words += flags.split()
        assert main_pruned.main(words) == 0 and len(trainings) == total
        assert len(pd.read_csv(capsys.readouterr().out.split("scores: ")[1].strip())) == 300 * runs


@pytest.mark.slow
def test_runs_that_were_pruned_with_other_options_are_not_reused(tmp_path):
    words = [*SMALL, "--results_dir", tmp_path, *TOP, "--no-control", "--pruning_algorithm", "dice", "--alpha", 1, 2]
    assert main_pruned.main(words) == main_pruned.main([*words, "--dice_rounds", 1]) == 0
    assert len(list(tmp_path.rglob("stage2_*"))) == 4


@pytest.mark.slow
def test_scores_and_kept_samples_of_an_edited_method_belong_together(tmp_path, monkeypatch):
    trainings = count_calls(monkeypatch, Trainer, "finish")
    for factor, total in ((1, 3), (2, 3), (-1, 4), (1, 4)):
        (tmp_path / "my.py").write_text(f"def loss(run):\n    return {factor} * run.sample_losses(run.final())\n")
        folder = prune(tmp_path, "--pruning_algorithm", f"{tmp_path}/my.py:loss", "random", *TOP)
        table = pd.read_csv(folder / "experiment/scores.csv").query("worker == 0").filter(like="my.loss")
        assert list(table) == ["score_my.loss", "kept_my.loss_0.6_top"] and len(trainings) == total
        assert table.sort_values("score_my.loss")["kept_my.loss_0.6_top"].is_monotonic_increasing


def test_a_selection_that_ignores_the_sign_of_own_scores_says_so(finished_run, copy_run, tmp_path, capsys):
    copy_run(finished_run)
    (tmp_path / "my.py").write_text("def loss(run):\n    return run.sample_losses(run.final())\n")
    for selection in ("triage", "cover"):
        prune(tmp_path, "--pruning_algorithm", f"{tmp_path}/my.py:loss", "--selection", selection, "--no-control")
        assert ("ignores the sign" in capsys.readouterr().err) == (selection == "cover")
