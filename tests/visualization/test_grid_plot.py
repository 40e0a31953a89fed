"""The plot of a grid: lines over numbers, rows for names, a title that says what is compared."""

from __future__ import annotations

import itertools

import numpy as np
import pytest
from matplotlib.figure import Figure

from decentralized.storage.run_result import Metric
from decentralized.visualization.drawing.panel_grid import add_panels, choose_width
from decentralized.visualization.experiment_results import ALL, Entry, Setting
from decentralized.visualization.grid_summary import draw_grid
from tests.visualization.plots.test_plots import assert_legible

ACCURACY = {"name": "accuracy", "unit": "", "higher_is_better": True}


def make_setting(flags: dict[str, str], results: list[float]) -> Setting:
    entry = Entry(ALL, None, False, records_S=[{"value": value} for value in results])
    return Setting("", flags, 1.0, Metric(**ACCURACY), {ALL: entry}, False, list(range(len(results))))


def draw(axes: dict[str, list[str]], seeds: int = 1, failed: str = "") -> Figure:
    rng = np.random.default_rng(0)
    runs = [dict(zip(axes, values, strict=True)) for values in itertools.product(*axes.values())]
    runs = [flags for flags in runs if failed not in flags.values()]
    return draw_grid([make_setting(flags, rng.uniform(0.6, 0.9, seeds).tolist()) for flags in runs])


def test_rates_stand_on_a_logarithmic_axis():
    figure = draw({"lr": ["0.1", "0.02"], "mode": ["ring", "all"]})
    (axes,) = figure.axes
    assert figure.get_label() == "Test accuracy by learning rate and graph. One seed."
    assert axes.get_xscale() == "log" and [tick.get_text() for tick in axes.get_xticklabels()] == ["0.02", "0.1"]
    assert [line.get_xdata().tolist() for line in axes.lines] == [[0.02, 0.1]] * 2
    assert not axes.containers, "a single seed has no bars"
    assert_legible(figure)


@pytest.mark.parametrize("seeds", [1, 3])
def test_names_are_rows_without_lines_between_them(seeds):
    names = ["/data/a very long path to the images of someone/here", "gossip", "中文"]
    figure = draw({"dataset_path": names, "mode": ["ring", "all", "nearest"]}, seeds, failed="nearest")
    (axes,) = figure.axes
    points = [line for line in axes.lines if line.get_marker() in ("o", "s", "D")]
    assert len(points) == 2 and all(line.get_linestyle() == "None" for line in points), "one that failed has no place"
    assert len(axes.containers) == 2 * (seeds > 1)
    assert [text.get_text() for text in figure.legends[0].get_texts()] == ["ring", "all-to-all"]
    assert points[0].get_marker() != points[1].get_marker()
    assert ("± standard deviation" in figure.get_label()) == (seeds > 1)
    assert_legible(figure)


def test_three_flags_have_panels_whose_titles_do_not_touch():
    axes = {"epochs": ["1", "2", "3"], "lr": ["0.1", "0.2"], "dataset_path": ["/home/someone/long " * 3, "/b " * 20]}
    figure = draw(axes)
    assert len(figure.axes) == 2
    assert_legible(figure)


@pytest.mark.parametrize("panels, rows_and_columns", [(3, (1, 3)), (4, (2, 2)), (6, (2, 3))])
def test_four_panels_stand_in_a_square(panels, rows_and_columns):
    figure = add_panels(["ring, alpha 0.1"] * panels, choose_width(panels))
    assert figure.axes[0].get_gridspec().get_geometry() == rows_and_columns


def test_a_run_without_an_option_stands_for_all_of_its_values():
    heavy = [make_setting({"protocol": "heavy", "beta": beta}, [float(beta)]) for beta in ("0.1", "0.3")]
    (axes,) = draw_grid([make_setting({"protocol": "gossip"}, [0.5]), *heavy]).axes
    assert [line.get_ydata().tolist() for line in axes.lines] == [[0.5, 0.5], [0.1, 0.3]]
