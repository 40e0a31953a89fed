"""The table and the figures of an experiment, as a paper gets them."""

import itertools
import shutil
import subprocess

import pytest

import decentralized as dl
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import read_json, write_json
from decentralized.storage.run_result import Metric
from decentralized.visualization import plot_command
from decentralized.visualization.drawing.picture import Picture
from decentralized.visualization.experiment_figures import describe_verdicts, draw_experiment, list_notes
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
    assert "\nall-to-all & 0.1 & 30\\% & $90.5 \\pm 0.7$ & " in text and text.count(r"\mathbf") == 8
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


@pytest.mark.parametrize("plot", ["accuracy", "loss"])
def test_a_figure_has_its_caption_outside_and_bands_for_the_methods(tmp_path, draw, plot):  # noqa: F811
    make_record(tmp_path, "experiment.json", {}, has_curves=True)
    figure = draw(tmp_path, "--plot", plot, "--out", tmp_path / "figure.pdf")
    assert not figure.get_suptitle() and not figure.legends[0].get_title().get_text()
    assert "2 seeds" in figure.get_label() and "triage" in figure.get_label()
    axes = figure.axes[0]
    assert len(axes.collections) == 3 and not axes.patches and not axes.child_axes
    looks = [(line.get_color(), line.get_marker()) for line in axes.lines]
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
    assert [len(line.get_xdata()) for line in figure.axes[0].lines[1:]] == [3, 3, 2, 2]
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
