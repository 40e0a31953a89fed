"""The table and the figures of an experiment, as a paper gets them."""

import itertools
import shutil
import subprocess

import numpy as np
import pytest

import decentralized as dl
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import read_json, write_json
from decentralized.storage.run_result import Metric
from decentralized.visualization import plot_command
from decentralized.visualization.drawing.picture import Picture
from decentralized.visualization.experiment_figures import describe_verdicts, draw_accuracy, draw_experiment, list_notes
from decentralized.visualization.experiment_page import make_report
from decentralized.visualization.experiment_results import ALL, read_settings
from decentralized.visualization.experiment_table import format_table, write_csv, write_latex
from decentralized.visualization.report import write_report
from tests.visualization.test_stage_losses import draw, make_stage, read_legend  # noqa: F401

METHODS = ("random", "random_scores", "if", "dice", "delete")
ODD_NAME = 'a_b&c%#$"{x}~^\\--<y>'


def make_record(folder, name, axes, methods=METHODS, shares=(0.3, 0.6), ending="", has_curves=False):
    """Write the record of an experiment with two seeds. ``ending``: of the folders of its prunings."""
    runs = []
    for number, (*values, seed) in enumerate(itertools.product(*axes.values(), range(2))):
        stages = [{"name": ALL, "method": ALL, "selection": None, "folder": "stage1", "share": None}]
        for method, share in itertools.product(methods, shares):
            selection = None if method == "random" else "triage"
            place = f"stage2_{method}_{share}{ending if selection else ''}"
            stages.append({"name": method, "method": method, "selection": selection, "folder": place, "share": share})
        for k, stage in enumerate(stages):
            stage |= {"value": 0.9 + k / 1000 + seed / 100, "over_random": None}
            if has_curves and not (folder / f"run{number}" / stage["folder"]).exists():
                make_stage(folder / f"run{number}", stage["folder"], 3 + seed + k / 10)
        run = {"folder": f"run{number}", "settings": dict(zip(axes, values, strict=True)), "seed": seed}
        runs.append(run | {"stages": stages, "metric": vars(Metric()), "is_guessing": False, "training": ""})
    turn = len(RunFolder(folder).list_experiments()) + 1
    write_json(folder / name, {"name": name, "turn": turn, "command": "", "runs": runs, "failed": []})
    return folder / name


def write_table(record_path):
    table = record_path.with_name("table.tex")
    write_latex(table, read_settings(record_path.parent, RunFolder.read_experiment(record_path)), [])
    return table.read_text(encoding="utf-8")


def test_a_varied_factor_has_a_column_and_a_constant_is_stated_once(tmp_path):
    text = write_table(make_record(tmp_path, "experiment.json", {"mode": ["ring", "all"], "alpha": ["0.1", "1"]}))
    assert text.count("triage") == text.count(r"\begin{tabular}") == 1 and "\ngraph & alpha & kept & " in text
    assert "\nall-to-all & 0.1 & 30\\% & $90.5 \\pm 0.7$ & " in text
    text = write_table(make_record(tmp_path, "experiment.json", {"mode": ["ring", "all"]}, shares=[0.3]))
    assert "\nall-to-all & $" in text and r"30\% kept" in text


def test_a_wide_table_goes_on_below_and_fits_the_page(tmp_path):
    axes = {"mode": ["ring", "exponential_one_peer"], "flip_labels": ["0", "0.2"], "protocol": ["gossip", "tracking"]}
    text = write_table(make_record(tmp_path, "experiment.json", axes, (*METHODS, "kfac", ODD_NAME)))
    assert text.count(r"\begin{tabular}") > 1 and text.count(r" \pm ") == 16 * 8 and r"b\&c\%" in text
    if shutil.which("pdflatex"):
        command = ["pdflatex", "-interaction=nonstopmode", "table.tex"]
        log = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=True).stdout
        assert r"Overfull \hbox" not in log


def test_each_part_of_a_table_has_the_controls_and_whole_names(tmp_path):
    text = write_table(make_record(tmp_path, "experiment.json", {}, (*METHODS, "kfac", "el2n", "ideas.disagree")))
    assert text.count(r"\begin{tabular}") == text.count("& all samples & random & scores &") == 2
    assert "& ideas.disagree " in text


def test_every_curve_of_the_accuracy_has_its_bars(tmp_path):
    [axes] = draw_accuracy([make_record(tmp_path, "experiment.json", {})]).axes
    lengths = [np.ptp(bar[:, 1]) for bars in axes.collections for bar in bars.get_segments()]
    of_all_samples = np.ptp(axes.lines[1].get_ydata())
    assert [*lengths, of_all_samples] == pytest.approx([2 * np.std([0, 0.01], ddof=1)] * 11)


@pytest.mark.slow
@pytest.mark.ci_every(2)
@pytest.mark.parametrize("alphas", [12, 25, 8, 4])
def test_the_losses_of_a_large_sweep_fit_a_page(tmp_path, alphas):
    axes = {"alpha": list(map(str, range(alphas)))}
    path = make_record(tmp_path, "experiment.json", axes, ["if"], [0.3], has_curves=True)
    assert draw_experiment([path], width=6.8, has_both=True).get_figheight() < 8.5


def test_chosen_methods_of_several_experiments_share_a_panel_and_a_table(tmp_path, draw, capsys):  # noqa: F811
    ours, base = tmp_path / "ours", tmp_path / "base"
    make_record(ours, "experiment.json", {"alpha": ["0.10", "1"]})
    record = read_json(make_record(base, "experiment.json", {}, ["random", "if", "dice_published"]))
    for run in record["runs"]:
        make_stage(base / run["folder"], "stage1", 3, alpha=0.1)
        for stage in run["stages"]:
            stage["selection"] = stage["selection"] and "top"
    write_json(base / "experiment.json", record)
    chosen = ours, base, "--methods", "if/triage", "dice/base", "--out"
    both, _ = draw(*chosen, tmp_path / "both.pdf", "--plot", "accuracy").axes
    labels = [f"{ALL} (ours)", f"{ALL} (base)", "IF, triage (ours)", "published DICE, top (base)"]
    assert both.get_legend_handles_labels()[1] == labels and both.get_title("left") == "alpha 0.1"
    assert plot_command.main(list(map(str, [*chosen, tmp_path / "both.tex"]))) == 0
    text = (tmp_path / "both.tex").read_text()
    assert "\n0.1 & ours & 30\\% & triage & $" in text and "\n0.1 & base & 30\\% & top & $" in text
    assert "Delete" not in text
    for words, cause in ([*chosen[:3], "if/ccs", "--out", "x.tex"], "if/top/base"), ([ours, tmp_path], "no experiment"):
        assert plot_command.main(list(map(str, words))) == 2 and cause in capsys.readouterr().err


@pytest.mark.parametrize("plot", ["accuracy", "loss"])
def test_a_figure_has_its_caption_outside_and_a_look_for_each_curve(tmp_path, draw, plot):  # noqa: F811
    make_record(tmp_path, "experiment.json", {}, has_curves=True)
    figure = draw(tmp_path, "--plot", plot, "--out", tmp_path / "figure.pdf")
    assert not figure.get_suptitle() and not figure.legends[0].get_title().get_text()
    assert "2 seeds" in figure.get_label() and "triage" in figure.get_label()
    axes = figure.axes[0]
    assert len(axes.collections) == {"accuracy": 5, "loss": 3}[plot] and not axes.patches and not axes.child_axes
    looks = [(line.get_color(), line.get_marker()) for line in axes.get_legend_handles_labels()[0]]
    assert [len(set(values)) for values in zip(*looks, strict=True)] == [6, 6]


def test_the_caption_stands_beside_the_picture_and_in_the_report(tmp_path):
    make_record(tmp_path, "experiment.json", {}, ["if"])
    assert plot_command.main([str(tmp_path), "--plot", "accuracy"]) == 0
    caption = (tmp_path / "accuracy.png.caption.txt").read_text(encoding="utf-8").strip()
    assert [part.caption for part in make_report(tmp_path).sections[0].parts if isinstance(part, Picture)] == [caption]
    assert f"<figcaption>{caption}</figcaption>" in write_report(tmp_path).read_text(encoding="utf-8")


def test_a_folder_draws_the_curves_of_all_its_experiments_and_a_record_its_own(tmp_path, draw):  # noqa: F811
    first = make_record(tmp_path, "experiment.json", {}, ["random", "if"], has_curves=True)
    make_record(tmp_path, "experiment-2.json", {}, ["random", "if", "dice"], [0.6, 0.9], has_curves=True)
    make_record(tmp_path, "experiment-3.json", {}, ["random", "if"], ending="_global", has_curves=True)
    figure = draw(tmp_path, "--plot", "accuracy", "--names", "DICE=Ours")
    assert read_legend(figure) == [ALL, "random", "IF", "IF (experiment-3)", "Ours"]
    assert [len(line.get_xdata()) for line in figure.axes[0].get_legend_handles_labels()[0][1:]] == [3, 3, 2, 2]
    assert read_legend(draw(first, "--plot", "accuracy")) == [ALL, "random", "IF"]
    shutil.rmtree(tmp_path / "run0/stage2_dice_0.9")
    assert [len(axes.lines) for axes in draw(tmp_path, "--width", 5).axes[::2]] == [4, 5]


def test_the_settings_share_their_scales_and_show_the_results_of_the_table(tmp_path):
    path = make_record(tmp_path, "experiment.json", {"mode": ["ring", "all"]}, ["random", "if"], [0.3], has_curves=True)
    figure = draw_experiment([path], names={"IF": "Ours"}, has_both=True)
    test, _, results, other_test, _, other_results = figure.axes
    assert test.get_ylim() == other_test.get_ylim() and results.get_xlim() == other_results.get_xlim()
    assert [label.get_text() for label in results.get_yticklabels()] == [ALL, "random", "Ours"]
    assert [text.get_text() for text in results.texts] == ["90.5 %", "90.6 %", "90.7 %"]
    assert "Two seeds are too few to tell" in figure.get_label()


def test_the_caption_names_the_methods_that_the_table_marks(tmp_path):
    path = make_record(tmp_path, "experiment.json", {"mode": ["ring", "all"]}, ["random", "if"], [0.3])
    record = read_json(path)
    record["runs"] = record["runs"][::2]  # one seed
    for run, low in zip(record["runs"], (0.0009, -0.1), strict=True):
        run["stages"][-1]["over_random"] = [0.001, low, 0.002 - low]
    write_json(path, record)
    meaning, marked, *_ = describe_verdicts([path], {"IF": "Ours"})
    assert "(+) measurably better than random" in meaning and marked == "ring: Ours (+)"


@pytest.mark.parametrize("other", [0, 1])
def test_a_setting_that_differs_without_being_varied_is_shown(tmp_path, other):
    path = make_record(tmp_path, "experiment.json", {"mode": ["ring", "all"]}, methods=[])
    for number, (mode, lr) in enumerate(2 * [("ring", 0.1)] + 2 * [("all", 0.1 + other)]):
        make_stage(tmp_path / f"run{number}", "stage1", 3, mode=mode, lr=lr, threads=number)
    experiment = RunFolder.read_experiment(path)
    settings = read_settings(tmp_path, experiment)
    write_csv(tmp_path / "table.csv", settings)
    texts = [format_table(settings, experiment), write_table(path), str(dl.open(tmp_path).table)]
    texts += [(tmp_path / "table.csv").read_text(), "".join(list_notes([path], settings, 2))]
    assert all(("1.1" in text) == other and "threads" not in text for text in texts)
