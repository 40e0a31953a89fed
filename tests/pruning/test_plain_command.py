"""What the plain command prints and draws."""

import pytest

from decentralized.visualization.plots.figures import list_figures
from tests.command import prune

pytestmark = pytest.mark.slow
BY_IF = ("--pruning_algorithm", "if", "--epochs", "6")


def test_only_the_default_share_and_its_control_are_trained(tmp_path, capsys):
    folder = prune(tmp_path, *BY_IF, "--plots")
    lines = capsys.readouterr().out.splitlines()
    names = ["training", "all samples", "IF (triage), 95 % kept", "random, 95 % kept"]
    assert [line.split("  ")[0] for line in lines[:4]] == names
    assert lines[-2:] == [f"loss curves: {folder / 'loss.png'}", f"report: {folder / 'report.html'}"]
    assert sorted(path.name for path in folder.glob("stage2_*")) == ["stage2_if_0.95", "stage2_random_0.95"]


def test_figures_of_unreliable_scores_say_so(tmp_path):
    folder = prune(tmp_path, *BY_IF[:2], "--model", "cnn", "--no-control")
    (folder / "workers.json").unlink()  # the verdict on workers would replace these scores in the node view
    figures = list_figures(folder)
    assert all("ReLU" in figures[name]().get_suptitle() for name in ("node_view_if", "scores_if"))
