"""Figures of several runs name them by their settings, draw stage 2, and give a method one colour."""

from __future__ import annotations

import numpy as np
import pytest

from decentralized.pruning.jobs.publishing import describe_loss_curves
from decentralized.storage.run_files import MetricsLog
from decentralized.visualization.drawing.method_looks import style_method, style_methods
from decentralized.visualization.drawing.style import METHODS
from decentralized.visualization.plot_utils import draw_stage_losses
from decentralized.visualization.plots.figures import list_figures
from tests.visualization.test_stage_losses import IF, assert_fits, draw, make_stage, read_legend  # noqa: F401


@pytest.mark.slow
def test_ring_against_all_to_all_in_a_column(tmp_path, draw):  # noqa: F811
    for mode in "ring", "all":
        for seed in range(2):
            for name in "stage1", IF, "stage2_random_0.85":
                make_stage(tmp_path / f"folder_{mode}" / f"seed-{seed}", name, 9 + seed / 10, mode=mode)
    words = [tmp_path / "folder_ring", tmp_path / "folder_all", "--loss", "--width", 3.4]
    figure = draw(*words)
    stages = "all samples", "IF (top), 85 % kept"
    assert read_legend(figure) == [f"{graph}, {stage}" for graph in ("ring", "all-to-all") for stage in stages]
    curves = figure.axes[0].lines
    assert [curve.get_color() for curve in curves] == ["#000000", METHODS["if"]["color"]] * 2
    assert [curve.get_linestyle() for curve in curves] == ["-", "-", "--", "--"]
    assert figure.axes[0].get_ylim()[0] > 7.5
    assert_fits(figure)
    figure = draw(*words, "--names", "W" * 70, "short")
    assert read_legend(figure)[0].replace(" ", "") == "W" * 70
    assert_fits(figure)


def test_the_training_loss_and_the_own_models_can_be_drawn(tmp_path):
    for name in "stage1", IF:
        stage = make_stage(tmp_path, name, 3, epochs=1)
        line = {"round": 12, "epoch": 2, "train_loss": 0.5, "val_loss": 2.0, "consensus_val_loss": 1.5}
        MetricsLog(stage / "metrics.jsonl").append(line)
    figure = draw_stage_losses(tmp_path, kinds=["validation", "workers", "training"])
    np.testing.assert_allclose([axes.lines[1].get_ydata()[-1] for axes in figure.axes], [1.5, 2.0, 0.5])


def test_a_long_sweep_shows_the_smallest_share_of_each_method(tmp_path):
    make_stage(tmp_path, "stage1", 3)
    for share in range(1, 8):
        config = make_stage(tmp_path, f"stage2_if_0.{share}", 3) / "config.json"
        config.write_text(config.read_text().replace("0.85", f"0.{share}"))
    (tmp_path / "sweep.json").write_text("{}")
    figure = list_figures(tmp_path)["loss"]()
    assert read_legend(figure) == ["stage 1: all samples", "stage 2: IF (top), 10 % kept"]
    assert "1 of 7 prunings" in figure.get_label()


def test_each_curve_has_its_own_colour_and_mark_also_with_both_formulas():
    looks = style_methods([None, "if", "if", "dice", "dice_published", "delete_published", "mine"])
    assert len({look["color"] for look in looks}) == len({look["marker"] for look in looks}) == 7
    assert looks[5]["color"] == METHODS["delete"]["color"]
    own = looks[-1]
    assert own["color"] == style_method("mine")["color"] not in [look["color"] for look in METHODS.values()]


def test_the_command_names_the_picture_or_how_to_draw_it(tmp_path):
    (tmp_path / "loss.png").touch()
    assert describe_loss_curves(tmp_path, has_plots=True).endswith(f": {tmp_path / 'loss.png'}")
    assert describe_loss_curves(tmp_path, has_plots=False).endswith(" --loss")
