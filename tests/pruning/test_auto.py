"""Triage and ``--train_ratio auto``, from the command line and from Python."""

import dataclasses

import numpy as np
import pandas as pd
import pytest
from sklearn.datasets import load_digits
from torch import nn

import decentralized as dl
from decentralized import main, main_pruned
from decentralized.pruning.choosing.kept_samples import select_kept_samples
from decentralized.pruning.choosing.sample_table import make_request
from decentralized.scoring.stage1 import open_stage1
from decentralized.storage.pruning_sentences import advise_score_control, describe_verdict
from decentralized.storage.run_files import read_partition
from decentralized.storage.run_result import Metric
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.errors import UsageError
from decentralized.visualization.runs import find_runs
from tests.command import arguments, load, prune, refused, summary
from tests.pruning.tables import choose_for_auto

LEARNED = "--max_train 700 --epochs 12 --eval_every 1000".split()
PAIRS = [*LEARNED, "--flip_labels", "0.2", "--flip_kind", "pairs"]
AUTO = "--train_ratio auto --pruning_algorithm if".split()
UNUSED_SIGN = "none was removed as harmful; labels may still be wrong"

pytestmark = pytest.mark.filterwarnings("ignore:scores of 'if'")


@pytest.fixture(scope="module")
def confused(tmp_path_factory):
    folder = prune(tmp_path_factory.mktemp("confused"), *PAIRS, *AUTO)
    return open_stage1(parse(PruningConfig, arguments(folder.parent, *PAIRS), ""))


def count_kept(stage):
    return [len(ids) for ids in read_partition(stage)]


def test_auto_removes_confused_labels_and_marks_them(confused):
    record = load(confused.folder / "comparison_if_auto.json")
    assert record["over_stage1"][1] > 0.05 and record["over_random"][1] > 0.05
    assert "--worker_weights" not in record["verdict"]  # both stages weight the workers alike
    assert UNUSED_SIGN not in record["verdict"] and "rules that ignore the scores" in record["verdict"]
    without_harm = record | {"no_harm": ["none was found"]}
    assert record["verdict"].startswith("pruning by IF (triage)")
    assert describe_verdict(without_harm, Metric.of(record["stage1"])).startswith("pruning by label check")
    assert advise_score_control(record, confused.run_dir) and not advise_score_control(without_harm, confused.run_dir)
    table = pd.read_csv(confused.folder / "scores.csv")
    assert (table["kept_if_auto"] != (table["is_harmful_if"] | table["is_wrong_if"])).all()
    assert table.query("is_harmful_if")["is_flipped"].mean() > 0.7
    assert record["ratio"] == table["kept_if_auto"].mean()


@pytest.mark.fast_cases(1)
@pytest.mark.parametrize("flags, has_finding, has_advice", [
    ("--train_ratio auto --val_fraction 0.03", True, True), ("--train_ratio 0.5 --val_fraction 0.12", True, False),
    ("--train_ratio 0.5 --val_fraction 0.03 --selection cover", False, False),
    ("--train_ratio 0.5 --val_fraction 0.03 --pruning_algorithm el2n", False, False),
])  # fmt: skip
def test_the_verdict_says_what_follows_if_no_harm_is_found(tmp_path, capsys, flags, has_finding, has_advice):
    prune(tmp_path, *LEARNED, "--pruning_algorithm", "if", "--no-control", *flags.split())
    verdict = capsys.readouterr().out
    assert (f"found to raise the validation loss, so {UNUSED_SIGN}" in verdict) == has_finding
    assert ("use about 150 or more" in verdict) == has_advice


@pytest.mark.ci_every(2)
@pytest.mark.slow
@pytest.mark.parametrize("flags, beginning", [
    ("--train_ratio 0.5 --seeds 2 --plots", "in 2 of 2 seeds"),
    ("--train_ratio 0.5 auto", "in 4 prunings"),
    ("--train_ratio 0.5 --prune_steps 2", "first step"),
])  # fmt: skip
def test_seeds_and_experiments_say_it_too(tmp_path, capsys, flags, beginning):
    folder = prune(tmp_path, *LEARNED, "--pruning_algorithm", "if", "--val_fraction", "0.03", *flags.split())
    finding = f"{beginning}, no sample was found to raise the validation loss, so {UNUSED_SIGN}"
    assert finding in capsys.readouterr().out
    assert "--plots" not in flags or UNUSED_SIGN in (folder / "report.html").read_text()


def test_workers_count_by_what_they_keep_in_the_control_too(confused):
    stages = [confused.folder / f"stage2_{name}_auto" for name in ("if", "random")]
    assert sum(count_kept(stages[0])) == sum(count_kept(stages[1]))
    assert np.ptp(np.divide(count_kept(stages[0]), count_kept(confused.run_dir))) > 0.05
    assert {load(stage / "config.json")["config"]["worker_weights"] for stage in stages} == {"samples"}


@pytest.mark.parametrize("scope", ["worker", "global"])
def test_every_share_is_a_prefix(confused, scope):
    stage1 = dataclasses.replace(confused, config=dataclasses.replace(confused.config, prune_scope=scope))
    shares = [0.1, 0.49, 0.5, 0.59, 0.6, "auto" if scope == "global" else 0.8, 0.95]
    kept = [set(select_kept_samples(stage1, "if", share).tolist()) for share in shares]
    assert all(small < large for small, large in zip(kept, kept[1:], strict=False))


def tabulate(stage1, method):
    return make_request(stage1, method, stage1.scores(method)[0], "auto", "triage").samples


def test_other_methods_get_the_counts_and_difficulties_get_none(confused):
    by_if, by_chance, by_el2n = (tabulate(confused, name) for name in ("if", "random_scores", "el2n"))
    assert by_chance.is_harmful.sum() == by_if.is_harmful.sum()
    assert by_chance.is_helpful.sum() == by_if.is_helpful.sum() > 0
    assert by_chance.score[by_chance.is_harmful].max() <= by_chance.score[~by_chance.is_harmful].min()
    assert not by_el2n.is_harmful.any() and not by_el2n.is_helpful.any()


@pytest.mark.parametrize("method", ["if", "random_scores"])
def test_a_class_without_validation_samples_does_not_harm(confused, method):
    val_ids = confused.job.val_ids
    with confused.run.judged_by(val_ids[confused.job.dataset.targets_n[val_ids] != 0]):
        evidence = tabulate(confused, method)
    assert evidence.is_harmful.any() and not evidence.is_harmful[evidence.label == 0].any()


@pytest.mark.slow
def test_an_experiment_has_both_controls_and_a_stage_is_replayed(confused, copy_run, capsys, monkeypatch):
    monkeypatch.setattr("decentralized.utils.process.progress._SAID", set())  # other tests prune outside a command
    results = copy_run(confused.folder).parent
    folder = prune(results, *PAIRS, *AUTO, "delete", "--train_ratio", "auto", "0.5", "--plots", "--no-quiet")
    table, log = capsys.readouterr()
    assert log.count("IF finds") == log.count("have no test for harm") == 1
    assert log.count("retrain (stage 2) for each of: random, random scores, IF, Delete\n") == 1
    assert "share of the training samples kept" in table and "each worker's loss was weighted" not in table
    row = pd.read_csv(folder / "experiment/table.csv").set_index("kept").loc["auto"]
    assert row["IF (triage) mean"] > 0.05 + max(row["random mean"], row["random scores (triage) mean"])
    assert row["IF (triage) kept"] == row["random kept"] < 0.9
    stage = folder / "stage2_if_auto"
    assert main.main(["--config", stage / "config.json", "--results_dir", results, "--run_name", "again"]) == 0
    assert summary(results / "again/stage1")["test_loss"] == summary(stage)["test_loss"]
    prune(results, *PAIRS, *AUTO[:3], "dice")
    assert sum(count_kept(folder / "stage2_random_auto_like_dice")) == sum(count_kept(folder / "stage2_dice_auto"))
    assert main_pruned.main(["--stage1_dir", stage, "--pruning_algorithm", "noprune", "--no-plots"]) == 0
    assert count_kept(stage / "stage2_noprune") == count_kept(stage)


@pytest.mark.slow
def test_both_scopes_lie_side_by_side_and_global_controls_are_weighted(confused, copy_run):
    results = copy_run(confused.folder).parent
    for scope in ("worker", "global"):
        folder = prune(results, *PAIRS, *AUTO, "--train_ratio", "0.7", "--prune_scope", scope)
    for name in ("if", "random"):
        assert load(folder / f"stage2_{name}_0.7_global/config.json")["config"]["worker_weights"] == "samples"


@pytest.mark.slow
def test_if_nothing_goes_stage_1_stands_for_stage_2(tmp_path, capsys):
    labels = np.arange(300) % 3
    data = np.random.default_rng(0).normal(size=(300, 3)) + 12 * np.eye(3)[labels], labels
    flags = {"workers": 2, "epochs": 10, "val_fraction": 0.2, "results_dir": tmp_path, "quiet": True}
    run = dl.train(data, "mlp", **flags)
    pruned = run.prune("if", keep="auto")
    assert pruned.stage == run.stage and "nothing was removed" in pruned.verdict
    assert main_pruned.main(["--stage1_dir", str(run.folder), *AUTO]) == 0
    assert "nothing was removed" in capsys.readouterr().out
    experiment = dl.experiment(data, "mlp", methods="if", keep="auto", plots=True, **flags)
    assert experiment.table["test_accuracy"].tolist() == [run.summary["test_accuracy"]] * 4
    assert "the model on all samples is shown" in str(experiment) and not list(tmp_path.rglob("stage2*"))
    assert run.prune("if", keep="auto", model_B="linear", control=False).config["model"] == "linear"


@pytest.mark.slow
def test_seeds_of_which_only_some_lose_samples_have_one_comparison(tmp_path, monkeypatch):
    def keep_sound(stage1):
        return stage1.job.train_ids[20 * stage1.config.seed :]

    choose_for_auto(monkeypatch, keep_sound)
    folder = prune(tmp_path, *AUTO, "--seeds", "2", "--plots")
    assert load(folder / "comparison_if_auto.json")["runs"]["stage2"] == ["seed-0/stage1", "seed-1/stage2_if_auto"]
    unpruned, pruned, control = find_runs(folder)
    assert pruned.values[1] == control.values[1] == unpruned.values[0]
    share = load(folder / "seed-1/stage2_if_auto/config.json")["pruning"]["ratio"]
    assert pruned.config["kept"] == pytest.approx((1 + share) / 2, abs=1e-3)
    assert (folder / "loss.png").is_file()


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["one logit", "no linear layer"])
def test_a_single_logit_is_tested_and_a_network_without_if_is_not(tmp_path, capsys, kind):
    X, y = load_digits(return_X_y=True)
    X, true = X.reshape(-1, 1, 8, 8), (y > 4) * 1
    cheap = np.where(np.isin(y, [6, 7]) & (np.arange(len(y)) % 4 > 0), 0, true)
    data = {"train": (X[:900], cheap[:900]), "val": (X[900:1200], true[900:1200]), "test": (X[1200:], true[1200:])}

    def build(outputs, shape):
        if kind == "one logit":
            return nn.Sequential(nn.Flatten(), nn.Linear(64, 32), nn.Tanh(), nn.Linear(32, 1))
        return nn.Sequential(nn.Conv2d(1, 2, 8), nn.Flatten())

    run = dl.train(data, build, workers=2, epochs=10, results_dir=tmp_path, quiet=True)
    pruned = run.prune("if" if kind == "one logit" else "delete", keep="auto")
    if kind == "one logit":
        assert pruned.summary["test_accuracy"] > run.summary["test_accuracy"] + 0.03
    else:
        assert "no sample counts as harmful" in capsys.readouterr().err


@pytest.mark.parametrize("flags", ["--dp_noise 1", "--selection top", "--prune_steps 2"])
def test_auto_is_refused_before_any_training(tmp_path, capsys, flags):
    line = refused(capsys, main_pruned.main(arguments(tmp_path, *AUTO, *flags.split())))
    assert f"auto cannot be combined with {flags.split()[0]}" in line and not (tmp_path / "run").exists()


def test_regression_refuses_auto(tmp_path):
    X = np.random.default_rng(0).normal(size=(100, 2))
    run = dl.train((X, X[:, 0]), "linear", workers=2, epochs=1, results_dir=tmp_path, quiet=True)
    with pytest.raises(UsageError, match="needs one class per sample, but the task is regression"):
        run.prune("if", keep="auto")


@pytest.mark.slow
def test_a_failed_label_check_is_told_and_not_stored(tmp_path, monkeypatch, capsys):
    flags = *LEARNED, "--flip_labels", "0.3", "--pruning_algorithm", "el2n", "--train_ratio", "0.6", "--no-control"
    with monkeypatch.context() as patch:
        patch.setattr("decentralized.labels.model_outputs.memory", lambda: 1)
        folder = prune(tmp_path, *flags, "--selection", "triage", "cover", "grow")
    assert "in 3 prunings, the samples were chosen without the label check" in capsys.readouterr().out
    assert "memory" in load(folder / "stage2_el2n_0.6/config.json")["pruning"]["check_failure"]
    prune(tmp_path, *flags, "--train_ratio", "0.7")  # it finds no stored check, and so makes one
    assert "check_failure" not in load(folder / "comparison.json")
    assert pd.read_csv(folder / "scores.csv")["is_wrong_el2n"].sum() > 100
