"""The loss figure of a continued stage 2."""

import numpy as np
import pytest
from matplotlib.colors import to_rgb
from sklearn.datasets import load_digits
from torch import nn

import decentralized as dl
from decentralized.utils.stored.folder_reader import RunFolder
from decentralized.utils.stored.pruning_sentences import EQUAL_STEPS
from decentralized.visualization.drawing.measures import Shown
from decentralized.visualization.experiment_figures import draw_experiment
from decentralized.visualization.plot_utils import TEST_LOSS, Curve, draw_loss_curves, draw_stage_losses
from decentralized.visualization.plots.pruning_plots import draw_run_comparison, prunings
from decentralized.visualization.reading.run_names import name_runs
from decentralized.visualization.reading.run_records import Records
from decentralized.visualization.report import write_report
from tests.command import prune


def locate_epoch(axes, epoch):
    return (axes.transData - axes.transAxes).transform((epoch, 1))[0]


def make_curve(first, last):
    lines = [{"round": k, "epoch": epoch, TEST_LOSS: 1.0} for k, epoch in enumerate(np.linspace(first, last, 4))]
    return Curve("a stage", [lines], {"color": "black"})


@pytest.mark.parametrize("first, last, is_stretched", [(8, 10, True), (8, 8.25, True), (0, 2, False), (8, 24, False)])
def test_only_a_short_continued_stage_is_stretched(first, last, is_stretched):
    figure = draw_loss_curves([make_curve(0, 8), make_curve(first, last)], Shown().loss, ["test"])
    [axes] = figure.axes
    assert (abs(locate_epoch(axes, 8) - 0.5) < 0.01) == is_stretched and axes.get_xlabel() == "epoch"
    assert ("stretched" in figure.legends[0].get_title().get_text()) == is_stretched
    assert ("partly reset weights" in figure.legends[0].get_title().get_text()) == (first > 0)


def test_a_stage_2_as_long_as_stage_1_has_half_of_a_plain_axis_and_its_jump_is_explained():
    figure = draw_loss_curves([make_curve(0, 3), make_curve(3, 6)], Shown().loss, ["test"])
    assert locate_epoch(figure.axes[0], 3) == pytest.approx(0.5) and figure.axes[0].get_xscale() == "linear"
    assert figure.legends[0].get_title().get_text().endswith("\nstage 2 starts from partly reset weights")


@pytest.mark.slow
def test_an_experiment_shows_both_losses_with_grey_controls(tmp_path):
    flags = "--pruning_algorithm if dice --train_ratio 0.7 --epochs 4 --stage2_from stage1 --stage2_epochs 1"
    figure = draw_experiment(prune(tmp_path, *flags.split()) / "experiment/experiment.json", width=6.8, has_both=True)
    assert figure.get_suptitle() == "mlp on digits"
    assert [axes.get_ylabel().split()[0] for axes in figure.axes] == ["test", "training"]
    for axes in figure.axes:
        coloured = [line.get_label() for line in axes.lines if len(set(to_rgb(line.get_color()))) > 1]
        assert coloured == ["IF", "published DICE"] and len(axes.lines) == 6
        assert locate_epoch(axes, 4) == pytest.approx(0.5)


@pytest.mark.slow
def test_the_title_has_no_digests_of_a_programs_objects(tmp_path):
    flags = {"methods": ["if"], "keep": [0.7], "workers": 2, "epochs": 1, "max_train": 200, "results_dir": tmp_path}
    experiment = dl.experiment(load_digits(return_X_y=True), model=nn.Sequential(nn.Linear(64, 10)), **flags)
    assert experiment.plot("loss").get_suptitle() == "Sequential"


@pytest.mark.slow
def test_a_correction_is_not_called_a_pruning(tmp_path):
    for flags, change in ("--wrong_labels relabel", "correcting"), ("--pruning_algorithm if", "pruning"):
        run = prune(tmp_path, *f"{flags} --flip_labels 0.2 --epochs 8 --stage2_from stage1".split())
        figure = draw_stage_losses(run, has_both=True)
        assert figure.get_suptitle() == f"Loss before and after {change}: mlp on digits"
        assert [text.get_text().strip() for text in figure.axes[0].texts] == [change]
        assert not any("100 %" in text.get_text() for text in figure.legends[0].texts)
        [path] = run.glob("comparison_relabel*.json" if change == "correcting" else "comparison_if_0.95*.json")
        assert draw_run_comparison(Records(run), path).axes[2].texts[0].get_text().strip() == change
        page = write_report(run).read_text()
        assert f"Models after {change}" in page and ("against random" in page) == (change == "pruning")
        assert f">{change.capitalize()} and retraining</h2>" in page


@pytest.mark.slow
def test_a_retraining_on_all_samples_names_no_share(tmp_path):
    run = prune(tmp_path, "--pruning_algorithm", "noprune")
    assert draw_stage_losses(run).legends[0].texts[-1].get_text() == "stage 2: unchanged data"
    assert name_runs([run / "stage1", run / "stage2_noprune"]) == ["all samples", "unchanged data"]


@pytest.mark.slow
def test_the_control_on_all_samples_has_one_name(tmp_path):
    prune(tmp_path, *"--pruning_algorithm if --train_ratio 0.5 --stage2_epochs 1".split())
    run = prune(tmp_path, *"--pruning_algorithm if --train_ratio 0.7 --stage2_from stage1".split())
    controls = sorted(run.glob("stage2_noprune_*"))
    rows = prunings([RunFolder.read_comparison(path) for path in RunFolder(run).list_comparisons()])
    legend = [text.get_text() for text in draw_stage_losses(run).legends[0].texts]
    assert len(controls) == len({row.name for row in rows if row.name.startswith(f"{EQUAL_STEPS}, ")}) == 2
    assert any(name.startswith(f"stage 2: {EQUAL_STEPS}, ") for name in legend)
    assert EQUAL_STEPS in name_runs([run / "stage1", controls[0]])[1]
