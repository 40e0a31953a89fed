"""What the plain command prints and draws."""

import pytest

from decentralized.visualization.plots.figures import list_figures
from tests.command import load, prune

pytestmark = pytest.mark.slow
BY_IF = ("--pruning_algorithm", "if", "--epochs", "6")


def test_both_shares_are_shown_and_the_last_comparison_is_the_default(tmp_path, capsys):
    folder = prune(tmp_path, *BY_IF, "--plots")
    lines = capsys.readouterr().out.splitlines()
    names = ["training", "all samples", "IF (triage), 95 %", "random, 95 %", "IF (triage), 20 %", "random, 20 %"]
    assert [line.split("  ")[0] for line in lines[:6]] == names
    assert lines[-2:] == [f"loss curves: {folder / 'loss.png'}", f"report: {folder / 'report.html'}"]
    assert load(folder / "comparison.json") == load(folder / "comparison_if_0.95.json")
    figure = list_figures(folder)["loss"]()
    assert figure.get_suptitle()
    assert [axes.get_ylabel().split()[0] for axes in figure.axes] == ["test", "training"] * 2  # a row for each share
    assert len(figure.legends[0].get_texts()) == 3
    prune(tmp_path, *BY_IF, "--train_ratio", "0.2")  # it is not refused as a repetition
    assert load(folder / "comparison.json")["ratio"] == 0.2


@pytest.mark.parametrize("flags", ["--no-control", "--train_ratio 0.95", "--dataset_name digits", "--mode ring all"])
def test_nothing_is_added(tmp_path, flags):
    prune(tmp_path, *BY_IF[:2], *flags.split())
    assert list(tmp_path.rglob("stage2_if_0.95")) and not list(tmp_path.rglob("stage2_*_0.2"))


def test_figures_of_unreliable_scores_say_so(tmp_path):
    figures = list_figures(prune(tmp_path, *BY_IF[:2], "--model", "cnn", "--no-control"))
    assert all("ReLU" in figures[name]().get_suptitle() for name in ("node_view_if", "scores_if"))
