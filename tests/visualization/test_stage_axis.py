"""The loss figure of a continued stage 2."""

import numpy as np
import pytest
from matplotlib.colors import to_rgb
from matplotlib.figure import Figure
from sklearn.datasets import load_digits
from torch import nn

import decentralized as dl
from decentralized import main_pruned
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.pruning_sentences import EQUAL_STEPS
from decentralized.visualization.drawing.measures import Shown
from decentralized.visualization.drawing.style import draw_mean_curve
from decentralized.visualization.experiment_figures import draw_experiment
from decentralized.visualization.plot_utils import TEST_LOSS, Curve, Row, draw_loss_curves, draw_stage_losses
from decentralized.visualization.plots.pruning_plots import draw_run_comparison, prunings
from decentralized.visualization.reading.run_names import name_rows, read_seeds_row
from decentralized.visualization.reading.run_records import Records
from decentralized.visualization.report import write_report
from tests.command import prune, train


def name_runs(stages):
    return name_rows([read_seeds_row([stage]) for stage in stages])


def locate_epoch(axes, epoch):
    return (axes.transData - axes.transAxes).transform((epoch, 1))[0]


def make_curve(first, last):
    lines = [{"round": k, "epoch": epoch, TEST_LOSS: 1.0} for k, epoch in enumerate(np.linspace(first, last, 4))]
    return Curve("a stage", [lines], {"color": "black"})


@pytest.mark.parametrize("first, last, side", [(8, 8.25, "right"), (0, 2, None), (8, 24, "left")])
def test_the_epochs_are_whole_and_the_word_pruning_stands_where_it_has_room(first, last, side):
    figure = draw_loss_curves([Row("", [make_curve(0, 8), make_curve(first, last)], Shown())], ["test"])
    [axes] = figure.axes
    assert axes.get_xscale() == "linear" and axes.get_xlim()[0] <= 0 and axes.get_xlim()[1] >= max(8, last)
    assert [text.get_horizontalalignment() for text in axes.texts] == ([side] if side else [])
    assert ("partly reset weights" in figure.get_label()) == (first > 0)


def test_seeds_with_other_evaluations_have_a_mean_curve_as_far_as_all_have_come():
    def log(epochs, offset):
        return [{"round": 10 * epoch, "epoch": epoch, TEST_LOSS: 10 - epoch + offset} for epoch in epochs]

    seeds = [log([0, 2, 4, 6], 0), log([0, 3, 5], 2)]
    [line] = draw_loss_curves([Row("", [Curve("both", seeds, {"color": "black"})], Shown())], ["test"]).axes[0].lines
    assert line.get_xydata().tolist() == [[epoch, 11 - epoch] for epoch in (0, 2, 3, 4, 5)]
    axes = Figure().subplots()
    assert draw_mean_curve(axes, seeds, "epoch", TEST_LOSS, alpha=0.1, color="black") == 5
    assert axes.lines[0].get_xydata().tolist() == line.get_xydata().tolist()


@pytest.mark.slow
def test_each_share_has_a_row_and_the_report_leads_with_the_result(tmp_path):
    run = train(tmp_path, "--plots").parent
    flags = ["--stage1_dir", run, *"--pruning_algorithm if dice --train_ratio 0.9 0.5 --quiet".split()]
    assert main_pruned.main(flags) == 0
    figure = draw_stage_losses(run, has_both=True)
    assert [axes.get_title("left").partition(":")[0] for axes in figure.axes] == 3 * ["50 % kept"] + 3 * ["90 % kept"]
    assert len(figure.legends[0].texts) == 5 and all(len(axes.lines) == 5 for axes in figure.axes)
    colours = [[line.get_color() for line in axes.lines] for axes in figure.axes]
    assert colours == 6 * colours[:1]
    widths = {line.get_label(): line.get_linewidth() for line in figure.axes[0].lines}
    assert widths["stage 2: IF (triage)"] > 1.5 * widths["stage 2: random"]

    page = (run / "report.html").read_text().partition('id="data"')[0]
    places = [page.index(text) for text in ("Models after pruning", "Loss over epochs of stage 1", 'id="summary"')]
    assert places == sorted(places) and page.index("<img") < places[1] < page.index("<img", page.index("<img") + 1)
    assert page.count('id="summary"') == page.count("no sample was found to raise") == 1


@pytest.mark.slow
def test_an_experiment_shows_both_losses_with_grey_controls(tmp_path):
    flags = "--pruning_algorithm if dice --train_ratio 0.7 --epochs 4 --stage2_from stage1 --stage2_epochs 1"
    figure = draw_experiment([prune(tmp_path, *flags.split()) / "experiment/experiment.json"], width=6.8, has_both=True)
    assert "mlp on digits" in figure.get_label()
    assert [axes.get_ylabel().split()[0] for axes in figure.axes[:2]] == ["test", "training"]
    for axes in figure.axes[:2]:
        coloured = [line.get_label() for line in axes.lines if len(set(to_rgb(line.get_color()))) > 1]
        assert coloured == ["IF", "published DICE"] and len(axes.lines) == 6
    assert 0.7 < locate_epoch(figure.axes[1], 4) < 0.8  # four of five epochs, and the margins


@pytest.mark.slow
def test_the_caption_has_no_digests_of_a_programs_objects(tmp_path):
    flags = {"methods": ["if"], "keep": [0.7], "workers": 2, "epochs": 1, "max_train": 200, "results_dir": tmp_path}
    experiment = dl.experiment(load_digits(return_X_y=True), model=nn.Sequential(nn.Linear(64, 10)), **flags)
    assert "Trained: Sequential. " in experiment.plot("loss").get_label()


@pytest.mark.slow
def test_a_correction_is_not_called_a_pruning(tmp_path):
    for flags, change in ("--wrong_labels relabel", "correcting"), ("--pruning_algorithm if", "pruning"):
        run = prune(tmp_path, *f"{flags} --flip_labels 0.2 --epochs 8 --stage2_from stage1".split())
        figure = draw_stage_losses(run, has_both=True)
        assert figure.get_label().startswith(f"Loss before and after {change}: mlp on digits. ")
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
