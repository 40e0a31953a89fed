"""What a pruning was worth: the random control, the verdict, one seed and several."""

from __future__ import annotations

import shutil
import sys

import numpy as np
import pytest
from scipy import stats

from decentralized import main_pruned
from decentralized.storage.pruning_sentences import describe_differences
from decentralized.storage.run_files import read_predictions
from decentralized.storage.run_result import Metric
from decentralized.utils.statistics import paired_interval
from tests import command
from tests.command import arguments, prune, refused
from tests.scoring.test_pruned import stamps

HALF = ("--train_ratio", "0.5")


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    """Stage 1, ``delete`` at a half, and its control."""
    return prune(tmp_path_factory.mktemp("compared"), "--pruning_algorithm", "delete", *HALF)


@pytest.fixture
def copy(folder, tmp_path):
    shutil.copytree(folder, tmp_path / "run")
    return tmp_path


def test_the_interval_of_many_samples_is_that_of_a_paired_t_test():
    rng = np.random.default_rng(0)
    a, b = rng.random(5000) < 0.9, rng.random(5000) < 0.87
    expected = stats.ttest_rel(a.astype(float), b.astype(float)).confidence_interval(0.95)
    mean, low, high = paired_interval(a, b)
    assert mean == pytest.approx(a.mean() - b.mean())
    np.testing.assert_allclose((low, high), expected, atol=1e-4)


@pytest.mark.parametrize(
    "interval, words",
    [((0.02, 0.01, 0.03), "better than"), ((-0.02, -0.03, -0.01), "worse than"),
     ((0.01, -0.01, 0.03), None), ((0.01, float("nan"), float("nan")), None)],
)  # fmt: skip
def test_the_verdict_follows_the_interval(interval, words):
    text = describe_differences({"over_random": interval}, Metric(), "pruning by DICE", "over the test samples")
    change = f"{100 * interval[0]:+.1f} points"
    heading, line = text.splitlines()
    subject = "pruning by DICE" if words else "pruning by DICE made no measurable difference"
    assert heading == f"{subject}; 95 % intervals over the test samples:"
    assert line.startswith(f"  {words} random pruning of the same size ({change}" if words else f"  {change}")
    assert "nan" not in text


@pytest.mark.slow
def test_the_control_is_shared_by_prunings_of_its_size(copy, capsys):
    before = stamps(copy / "run" / "stage2_random_0.5")
    capsys.readouterr()
    folder = prune(copy, "--pruning_algorithm", "if", *HALF)
    assert stamps(folder / "stage2_random_0.5") == before
    named = {method: command.load(folder / f"comparison_{method}_0.5.json") for method in ("if", "delete")}
    assert named["if"]["control"] == named["delete"]["control"]
    assert command.load(folder / "comparison.json") == named["if"]  # the last one
    assert named["if"]["verdict"] in capsys.readouterr().out


def test_the_record_is_what_the_predictions_say(folder):
    record = command.load(folder / "comparison.json")
    right = {}
    for name in ("stage1", "stage2_delete_0.5", "stage2_random_0.5"):
        targets_m, predicted_m = read_predictions(folder / name)
        right[name] = targets_m == predicted_m
        assert right[name].mean() == pytest.approx(command.load(folder / name / "summary.json")["test_accuracy"])
    over = paired_interval(right["stage2_delete_0.5"], right["stage2_random_0.5"])
    assert record["over_random"] == pytest.approx(list(over))
    assert record["runs"] == {"stage1": ["stage1"], "stage2": ["stage2_delete_0.5"], "control": ["stage2_random_0.5"]}


@pytest.mark.slow
def test_without_control_and_without_plots(tmp_path, monkeypatch):
    for module in "plots.figures", "plot_utils", "plots.score_plots":  # an import of them now fails
        monkeypatch.setitem(sys.modules, f"decentralized.visualization.{module}", None)
    above = prune(tmp_path, "--pruning_algorithm", "if", *HALF, "--no-control", "--seeds", "2", "--no-plots")
    folder = above / "seed-0"
    assert not list(above.rglob("*.png")) and not (folder / "stage2_random_0.5").exists()
    record = command.load(folder / "comparison.json")
    assert record["control"] is record["over_random"] is None and "random pruning" not in record["verdict"]


@pytest.mark.slow
def test_a_control_of_other_settings_is_refused_before_stage_2_is_trained(copy, capsys):
    path = copy / "run/stage2_random_0.5/config.json"
    path.write_text(path.read_text().replace('"kept_digest": "', '"kept_digest": "other'))
    words = arguments(copy, "--pruning_algorithm", "if", *HALF)
    line = refused(capsys, main_pruned.main(words))
    assert "stage2_random_0.5" in line and "--no-control" in line
    assert not (copy / "run" / "stage2_if_0.5").exists()
    assert main_pruned.main([*words, "--no-control"]) == 0


@pytest.mark.slow
def test_a_run_without_predictions_is_compared_without_interval(copy):
    (copy / "run" / "stage1" / "predictions.npz").unlink()
    folder = prune(copy, "--pruning_algorithm", "if", *HALF)
    record = command.load(folder / "comparison.json")
    assert record["over_stage1"] is None and record["over_random"] is not None


# ---- a control that is asked for itself -------------------------------------------------------------------

RANDOM = ("--pruning_algorithm", "random")
THERE = "as the run with random pruning"


@pytest.mark.slow
def test_every_method_after_the_other(tmp_path, capsys):
    """The first leaves a control, which the others share and which is the answer to ``random``, as if trained now."""
    ratio = ("--train_ratio", "0.6")
    for method in ("if", "dice", "delete", "cascade"):
        folder = prune(tmp_path, "--pruning_algorithm", method, *ratio)
    control = folder / "stage2_random_0.6"
    before = stamps(control)
    capsys.readouterr()
    prune(tmp_path, *RANDOM, *ratio)
    shown = capsys.readouterr()
    assert [str(control) in line for line in shown.err.splitlines() if THERE in line] == [True]
    assert {path: when for path, when in stamps(control).items() if path in before} == before
    prune(tmp_path, "--pruning_algorithm", "noprune", *ratio)

    alone = prune(tmp_path, *RANDOM, *ratio, name="alone")
    assert THERE not in capsys.readouterr().err
    asked, trained = (command.load(one / "comparison_random_0.6.json") for one in (folder, alone))
    for record in asked, trained:
        for part in "stage1", "stage2", "difference":
            record[part] = {k: v for k, v in record[part].items() if k not in ("seconds", "samples_per_second")}
    assert asked == trained and asked["verdict"] in shown.out


@pytest.mark.slow
def test_a_control_that_is_the_answer_is_drawn(copy, capsys):
    folder = prune(copy, *RANDOM, *HALF, "--plots")
    assert THERE in capsys.readouterr().err and "random" in (folder / "report.html").read_text()
    drawn = ("comparison_random_0.5.png", "scores_random.png", "node_view_random.png", "stage2_random_0.5/plots")
    assert all((folder / name).exists() for name in drawn)


@pytest.mark.slow
def test_a_control_is_taken_once_and_by_its_settings_alone(copy, capsys):
    control = copy / "run" / "stage2_random_0.5"
    before = stamps(control)
    assert (prune(copy, *RANDOM, *HALF, "--prune_scope", "global") / "stage2_random_0.5_global").is_dir()
    prune(copy, *RANDOM, "--train_ratio", "0.4")  # another share: no control of it is there
    assert THERE not in capsys.readouterr().err
    prune(copy, *RANDOM, *HALF)
    assert THERE in capsys.readouterr().err
    line = refused(capsys, main_pruned.main(arguments(copy, *RANDOM, *HALF)))  # now it was asked for
    assert "--resume" in line and "--overwrite" in line and stamps(control) == before


@pytest.mark.slow
def test_a_control_is_resumed_and_replaced_as_any_run(copy, capsys):
    control = copy / "run" / "stage2_random_0.5"
    before = stamps(control)
    prune(copy, *RANDOM, *HALF, "--resume")
    assert stamps(control) == before and (copy / "run" / "comparison_random_0.5.json").exists()
    (copy / "run" / "comparison_random_0.5.json").unlink()
    prune(copy, *RANDOM, *HALF, "--overwrite")
    assert stamps(control)[control / "summary.json"] != before[control / "summary.json"]
    assert THERE not in capsys.readouterr().err


def test_an_unfinished_control_is_resumed_when_asked_to(copy, capsys):
    summary = copy / "run" / "stage2_random_0.5" / "summary.json"
    summary.unlink()
    line = refused(capsys, main_pruned.main(arguments(copy, *RANDOM, *HALF)))
    assert "--resume" in line and "--overwrite" in line and not summary.exists()
    prune(copy, *RANDOM, *HALF, "--resume")
    assert summary.exists()


@pytest.mark.slow
def test_what_was_asked_for_first_is_no_control(tmp_path, capsys):
    """Though it serves as one afterwards."""
    folder = prune(tmp_path, *RANDOM, *HALF)
    before = stamps(folder / "stage2_random_0.5")
    prune(tmp_path, "--pruning_algorithm", "if", *HALF)
    line = refused(capsys, main_pruned.main(arguments(tmp_path, *RANDOM, *HALF)))
    assert "--resume" in line and "--overwrite" in line and stamps(folder / "stage2_random_0.5") == before


@pytest.mark.slow
def test_controls_of_several_seeds(tmp_path, capsys):
    words = (*HALF, "--epochs", "1", "--seeds")
    prune(tmp_path, "--pruning_algorithm", "delete", *words, "2")
    capsys.readouterr()
    folder = prune(tmp_path, *RANDOM, *words, "3")  # the third has none yet
    assert capsys.readouterr().err.count(THERE) == 2
    record = command.load(folder / "comparison_random_0.5.json")
    assert record["runs"]["stage2"] == [f"seed-{s}/stage2_random_0.5" for s in range(3)]


@pytest.mark.slow
def test_over_seeds_it_is_the_t_interval_over_seeds(tmp_path, capsys):
    folder = prune(tmp_path, "--pruning_algorithm", "delete", *HALF, "--seeds", "3", "--plots")
    assert {"comparison.png", "comparison_delete_0.5.png"} <= {path.name for path in folder.glob("*.png")}
    record = command.load(folder / "comparison_delete_0.5.json")
    assert record == command.load(folder / "comparison.json")
    each = [command.load(folder / f"seed-{s}" / "comparison.json") for s in range(3)]
    gains = [r["stage2"]["test_accuracy"] - r["control"]["test_accuracy"] for r in each]
    low, high = stats.ttest_1samp(gains, 0).confidence_interval(0.95)
    assert record["over_random"] == pytest.approx([np.mean(gains), low, high])
    assert record["control_test_accuracy"]["values"] == [r["control"]["test_accuracy"] for r in each]
    assert record["runs"]["control"] == [f"seed-{s}/stage2_random_0.5" for s in range(3)]
    assert record["verdict"] in capsys.readouterr().out and "over 3 seeds" in record["verdict"]
