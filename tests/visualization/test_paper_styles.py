"""Figures keep their styles and scales, and the command draws only what is out of date."""

import os
import shutil

from decentralized.storage.run_files import read_json, write_json
from decentralized.visualization import plot_command
from decentralized.visualization.drawing.measures import Shown
from decentralized.visualization.drawing.method_looks import style_curve, style_methods, style_stages
from decentralized.visualization.plot_utils import TEST_LOSS, Curve, Row, draw_loss_curves
from decentralized.visualization.reading.compared_stages import choose_stages
from decentralized.visualization.reading.run_rows import find_runs


def test_unpruned_runs_differ_in_colour_and_mark():
    looks = style_stages([None] * 3, range(3))
    assert len({look["color"] for look in looks}) == len({look["marker"] for look in looks}) == 3
    assert "marker" not in style_stages([None], [0])[0]


def test_a_method_and_a_share_look_the_same_whatever_else_a_figure_has():
    alone = style_stages([None, "random", "if"], [0] * 3, [1, 0.2, 0.2])
    both = style_stages([None, "random", "random", "if", "if"], [0] * 5, [1, 0.95, 0.2, 0.95, 0.2])
    others = style_stages(["if", "if"], [0, 0], [0.2, 0.5])
    for look, other in zip(alone, both[::2], strict=True):
        assert look.items() <= other.items()
    marks = [(look["marker"], look["fillstyle"]) for look in (*both[1:], *others)]
    assert marks[1] == marks[3] == marks[4] and len({marks[2], marks[3], marks[5]}) == 3
    assert [look["linestyle"] for look in style_methods(["random", "if"])] == [look["linestyle"] for look in alone[1:]]


def test_curves_that_have_levelled_off_stay_whole():
    curves = []
    for method, gap in ("if", 0), ("dice", 0.02):
        fall = [2, 1, 0.5, 0.3, 0.25, 0.25]
        lines = [{"epoch": k, TEST_LOSS: loss + gap, "train_loss": 2 / 10**k} for k, loss in enumerate(fall)]
        curves.append(Curve(method, [lines], style_curve(method)))
    figure = draw_loss_curves([Row("", curves, Shown())], ["test", "training"])
    test, training = figure.axes
    assert test.get_ylim()[0] < 0.25 and test.get_ylim()[1] > 2.02 and test.get_xlim()[0] <= 0
    assert "at most 1,000 test samples" in figure.get_label() and training.get_ylabel().endswith("log scale")


def test_a_training_loss_of_one_point_does_not_cut_the_test_loss():
    lines = [{"epoch": 0, TEST_LOSS: 2.0}, {"epoch": 5, TEST_LOSS: 1.0, "train_loss": 1.0}]
    figure = draw_loss_curves([Row("", [Curve("if", [lines], style_curve("if"))], Shown())], ["test", "training"])
    assert figure.axes[0].get_xlim()[0] <= 0


def test_the_loss_comes_first_and_only_figures_that_are_out_of_date_are_drawn_again(pruned_run, copy_run, capsys):
    run = copy_run(pruned_run)
    assert plot_command.main([run]) == 0
    names = capsys.readouterr().out.splitlines()
    assert names[0] == str(run / "loss.png") and len(set(names)) == len(names) > 10
    for path in run.rglob("*"):
        os.utime(path, (2, 2) if path.suffix == ".png" else (1, 1))
    os.utime(run / "stage2_random_0.95/metrics.jsonl", (3, 3))
    assert plot_command.main([run]) == 0 and capsys.readouterr().out.splitlines() == names
    drawn = {path.relative_to(run).parts[0] for path in run.rglob("*.png") if path.stat().st_mtime > 2}
    assert {"loss.png", "stage2_random_0.95"} <= drawn and "stage1" not in drawn


def test_loss_draws_the_one_figure_that_the_report_has(pruned_run, copy_run, monkeypatch):
    run, figures = copy_run(pruned_run), []
    monkeypatch.setattr(plot_command, "save", lambda figure, path: figures.append(figure) or path)
    assert plot_command.main([run, "--loss"]) == 0
    assert [(len(figure.axes), figure.get_figwidth()) for figure in figures] == [(3, 11)]


def test_a_seed_in_which_auto_has_removed_nothing_counts_with_its_stage_1(pruned_run, tmp_path):
    pruned, unchanged = (shutil.copytree(pruned_run, tmp_path / f"seed-{seed}") for seed in (1, 0))
    (pruned / "stage2_random_0.95").rename(pruned / "stage2_if_auto")
    shutil.rmtree(unchanged / "stage2_random_0.95")
    record = read_json(unchanged / "comparison.json")
    runs = record["runs"] | {"stage2": ["stage1"]}
    write_json(unchanged / "comparison_if_auto.json", record | {"is_auto": True, "runs": runs})
    _, stage2 = choose_stages(tmp_path)
    assert stage2.stages == [pruned / "stage2_if_auto", unchanged / "stage1"] and not stage2.describe_progress()
    assert [row.config["seeds"] for row in find_runs(tmp_path)] == [2, 2]
