"""The pictures of what pruning was worth: one each, all on one sheet, and over seeds; from records."""

from __future__ import annotations

import numpy as np
import pytest
from matplotlib.image import imread

from decentralized.storage.run_files import UsageError, read_metrics, write_json, write_predictions
from decentralized.visualization import plot_command
from decentralized.visualization.drawing.paper_figure import fit_figure
from decentralized.visualization.drawing.style import BLUE, GREY, RED
from decentralized.visualization.plots.figures import plot_folder
from decentralized.visualization.plots.pruning_plots import Stage, draw_all_comparisons, draw_comparison, prunings
from decentralized.visualization.plots.several_runs import Final, load_final, wilson_interval
from decentralized.visualization.reading.run_records import Records
from tests.visualization.plots.test_plots import assert_legible, make_run

SAMPLES = 400  # of the test set


def make_stage(path, right: int, seed: int = 0):
    """A finished stage whose model is right on so many test samples."""
    make_run(path, 4, rounds=12, seed=seed)
    write_json(path / "summary.json", {"test_accuracy": right / SAMPLES, "test_loss": 0.3})
    write_predictions(path, np.zeros(SAMPLES, int), np.arange(SAMPLES) >= right)
    return path


def record(algorithm="if", ratio=0.8, control="stage2_random_0.8", **changes):
    """A comparison as scoring/comparison.py writes it; accuracies are those of ``folder``."""
    return {
        "algorithm": algorithm, "ratio": ratio, "seed": 0,
        "runs": {"stage1": ["stage1"], "stage2": [f"stage2_{algorithm}_{ratio:g}"], "control": control and [control]},
        "stage1": {"test_accuracy": 0.9}, "stage2": {"test_accuracy": 0.925},
        "control": {"test_accuracy": 0.875} if control else None,
        "over_stage1": [0.025, -0.01, 0.06], "over_random": [0.05, 0.01, 0.09] if control else None,
        "verdict": "if is better than random pruning of the same size (+5.0 points [-1.0, +9.0])", **changes,
    }  # fmt: skip


@pytest.fixture
def folder(tmp_path):
    """A run with three prunings, two of them of one size."""
    for k, (name, right) in enumerate({"stage1": 360, "stage2_if_0.8": 370, "stage2_random_0.8": 350}.items()):
        make_stage(tmp_path / name, right, k)
    write_json(tmp_path / "comparison_if_0.8.json", record())
    write_json(tmp_path / "comparison_cascade_0.8.json", record("cascade"))
    write_json(tmp_path / "comparison_dice_0.95.json", record("dice", 0.95, None))
    return tmp_path


@pytest.mark.slow
@pytest.mark.pixels
def test_a_pruning_shows_test_accuracies_with_intervals_and_says_what_its_curves_are(folder):
    paths = plot_folder(folder, written=[folder / "comparison_if_0.8.json"])
    assert paths == [folder / "comparison.png", folder / "comparison_if_0.8.png", folder / "loss.png"]
    assert all(imread(path).shape[0] > 400 for path in paths)
    names = {"stage1": BLUE, "stage2_random_0.8": GREY, "stage2_if_0.8": RED}
    lines = {name: read_metrics(folder / name) for name in names}
    stages = [Stage(n, [lines[n]], load_final([folder / n]), {"color": color}) for n, color in names.items()]
    figure = draw_comparison(stages, chosen=True, title="if, 80 % kept: better than random pruning")
    assert_legible(figure)
    final, accuracy, loss = figure.axes
    assert [text.get_text() for text in final.texts] == ["90.0 %", "87.5 %", "92.5 %"]
    for bar, right in zip(final.collections, (360, 350, 370), strict=True):
        np.testing.assert_allclose(bar.get_segments()[0][:, 0], wilson_interval(right, SAMPLES))
    assert "95 % interval over the test samples" in final.get_xlabel()
    assert figure.get_suptitle() == "if, 80 % kept: better than random pruning"
    for axes, what in (accuracy, "accuracy"), (loss, "loss"):
        assert axes.get_title(loc="left") == f"Validation {what}\n(its samples were used for pruning)"
        thick = [curve for curve in axes.lines if curve.get_linewidth() > 2]
        for curve, rows in zip(thick, lines.values(), strict=True):
            np.testing.assert_array_equal(curve.get_xdata(), [row["epoch"] for row in rows])
            np.testing.assert_array_equal(curve.get_ydata(), [row[f"consensus_val_{what}"] for row in rows])
        assert len(axes.collections) == 2, "bands of the two stages, none of the control"
        band = axes.collections[0].get_paths()[0].vertices
        for row in lines["stage1"]:
            at_epoch = band[band[:, 0] == row["epoch"], 1]
            values_N = row[f"worker_val_{what}"]
            assert (at_epoch.min(), at_epoch.max()) == (min(values_N), max(values_N))
    assert "chose" not in draw_comparison(stages, chosen=False).axes[1].get_title(loc="left")


@pytest.mark.slow
def test_equal_stages_are_not_blown_up():
    lines = [{"round": 0, "epoch": 0, "val_loss": 1.0, "val_accuracy": 0.5}]
    end = Final(np.array([0.9]))
    stages = [Stage(name, [lines], end, {"color": color}) for name, color in (("a", BLUE), ("b", RED))]
    figure = draw_comparison(stages)
    assert_legible(figure)
    assert np.ptp(figure.axes[0].get_xlim()) >= 0.0199


@pytest.mark.slow
def test_all_prunings_stand_by_share_kept_with_their_control(folder):
    rows = prunings(Records(folder).comparisons)
    assert [row.name for row in rows] == [
        "stage 1, all samples", "DICE (top), 95 % kept", "cascade (top), 80 % kept", "IF (top), 80 % kept",
        "random, 80 % kept",
    ]  # fmt: skip
    assert [row.starts_group for row in rows] == [False, True, True, False, False]
    assert rows[0].final.interval == wilson_interval(360, SAMPLES)
    assert rows[2].final.interval is None, "its stage 2 has been deleted; its record has not"
    figure = draw_all_comparisons(rows)
    assert_legible(figure)
    final, over_random, over_stage1 = figure.axes
    assert over_random.get_title("left") + over_random.get_title() == "Difference from random"
    assert [text.get_text() for text in final.texts] == ["90.0 %", "92.5 %", "92.5 %", "92.5 %", "87.5 %"]
    marks = {axes: axes.lines[1:] for axes in (over_random, over_stage1)}  # the first line of each is zero
    assert [mark.get_ydata()[0] for mark in over_random.lines[1:3]] == [2, 3]
    filled = {axes: [m.get_markerfacecolor() != "white" for m in lines if m.get_marker() != "None"]
              for axes, lines in marks.items()}  # fmt: skip
    assert filled == {over_random: [True] * 2, over_stage1: [False] * 3}
    np.testing.assert_allclose(over_random.collections[0].get_segments()[0][:, 0], [1, 9])


def test_a_control_that_was_asked_for_itself_stands_once(folder):
    write_json(folder / "comparison_random_0.8.json", record("random", control=None))
    rows = prunings(Records(folder).comparisons)
    assert [row.name for row in rows].count("random, 80 % kept") == 1


@pytest.mark.slow
def test_over_seeds_there_is_a_mean_with_a_deviation_and_a_dot_a_seed(tmp_path):
    runs = {"stage1": [], "stage2": [], "control": []}
    for seed in range(3):
        for key, name, right in (("stage1", "stage1", 360), ("stage2", "stage2_if_0.8", 370)):
            make_stage(tmp_path / f"seed-{seed}" / name, right + 4 * seed, seed)
            runs[key].append(f"seed-{seed}/{name}")
    values = [0.925, 0.935, 0.945]
    record_over_seeds = {
        "seeds": 3, "algorithm": "if", "ratio": 0.8, "runs": {**runs, "control": None},
        "stage1_test_accuracy": {"values": [0.90, 0.91, 0.92]}, "stage2_test_accuracy": {"values": values},
        "control_test_accuracy": None, "over_stage1": [0.025, 0.025, 0.025], "over_random": None, "verdict": None,
    }  # fmt: skip
    write_json(tmp_path / "comparison_if_0.8.json", record_over_seeds)
    assert [path.name for path in plot_folder(tmp_path)] == ["comparison.png", "comparison_if_0.8.png", "loss.png"]
    figure = draw_all_comparisons(prunings(Records(tmp_path).comparisons))
    assert_legible(figure)
    final = figure.axes[0]
    dots = final.collections[3].get_offsets()
    np.testing.assert_allclose(dots[:, 0], values)
    np.testing.assert_allclose(final.collections[2].get_segments()[0][:, 0], [0.925, 0.945])
    assert "± standard deviation over 3 seeds" in final.get_xlabel()
    assert "over seeds" in figure.axes[2].get_xlabel()
    damaged = {**record_over_seeds, "runs": {**runs, "stage2": runs["stage2"][:2], "control": None}}
    write_json(tmp_path / "comparison_if_0.8.json", damaged)
    with pytest.raises(UsageError, match="runs.stage2 is not of length 3"):
        plot_folder(tmp_path)


@pytest.mark.slow
def test_the_command_draws_them_all_again_and_passes_over_old_records(folder, capsys):
    for path in "comparison_cascade_0.8.json", "comparison_dice_0.95.json":
        (folder / path).unlink()
    old = record("delete")
    del old["runs"]
    write_json(folder / "comparison_delete_0.5.json", old)
    assert plot_command.main([str(folder)]) == 0
    said = capsys.readouterr().out.splitlines()
    names = [line.rpartition("/")[2] for line in said]
    assert names[0] == "loss.png" and names[-2:] == ["comparison.png", "comparison_if_0.8.png"]


def draw_sheet(folder, *records):
    for path in folder.glob("comparison*.json"):
        path.unlink()
    for one in records:
        write_json(folder / f"comparison_{one['algorithm']}.json", one)
    return draw_all_comparisons(prunings(Records(folder).comparisons))


@pytest.mark.slow
def test_only_a_sheet_of_corrections_has_no_panel_for_random_pruning(folder):
    correction = record("relabel", 1.0, None)
    alone = draw_sheet(folder, correction)
    assert_legible(alone)
    assert alone.get_suptitle().startswith("Effect of correcting")
    assert "random" not in alone.axes[1].get_title("left") and alone.axes[1].collections
    assert alone.axes[0].get_yticklabels()[-1].get_text() == "wrong labels replaced"

    mixed = draw_sheet(folder, correction, record())
    assert "random" in mixed.axes[1].get_title("left") and not mixed.axes[1].texts
    assert alone.axes[2].get_title("left") == mixed.axes[2].get_title("left") == "Difference from stage 1"

    uncontrolled = draw_sheet(folder, record(control=None))
    assert [text.get_text() for text in uncontrolled.axes[1].texts] == ["not recorded"]


@pytest.mark.slow
def test_long_names_leave_room_for_the_captions(folder):
    figure = draw_sheet(folder, record(judge="dinov2-small", judge_accuracy=0.9, is_continued=True, epochs=[10, 3]))
    figure.draw_without_rendering()
    for axes in figure.axes[1:]:
        assert axes.xaxis.label.get_window_extent().width < axes.bbox.width
    _, left, right = fit_figure(figure, width=7).axes
    assert "\n" in right.get_title("left")
    assert not left.xaxis.label.get_window_extent().overlaps(right.xaxis.label.get_window_extent())


@pytest.mark.slow
def test_a_continued_correction_is_compared_with_as_many_steps(folder):
    lead = {"over_equal_steps": [0.001, -0.003, 0.005]}
    panel = draw_sheet(folder, record("relabel", 1.0, None, **lead)).axes[1]
    assert panel.get_title("left") == "Difference from all samples\nfor as many steps"
    np.testing.assert_allclose(panel.collections[0].get_segments()[0][:, 0], [-0.3, 0.5])
    assert len(draw_sheet(folder, record(**lead)).axes) == 3, "a random control has as many steps already"
    assert not draw_sheet(folder, record("relabel", 1.0, None, is_continued=True)).axes[1].collections
