"""The loss of both stages over seeds, sheets of the stages of seeds, and what is said of unfinished stages."""

from __future__ import annotations

import csv
import os
import shutil
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from matplotlib.backends.backend_agg import FigureCanvasAgg
from matplotlib.figure import Figure
from matplotlib.image import imread

from decentralized.storage.run_files import MetricsLog, write_json
from decentralized.visualization import plot_command, runs
from decentralized.visualization.drawing.style import style
from decentralized.visualization.plots.figures import draw_figures
from decentralized.visualization.report import write_report
from tests.visualization.test_plots_command import refused

IF = "stage2_if_0.85"
PRUNED = "IF (top), 85 % kept"  # its name in a figure


def make_stage(
    run: Path, name: str, start: float, epochs: int = 4, is_finished: bool = True, has_test: bool = True, **config: Any
) -> Path:
    """Write a stage whose loss falls from ``start`` by 0.25 an epoch."""
    stage = run / name
    for epoch in range(epochs + 1):
        loss = start - 0.25 * epoch
        line = {"round": 6 * epoch, "epoch": epoch, "val_loss": loss + 1, "consensus_val_loss": loss}
        if has_test:
            line["consensus_test_loss"] = loss
        MetricsLog(stage / "metrics.jsonl").append(line | {"val_accuracy": 0.5, "bytes": epoch, "virtual_seconds": 1})
    pruning = None if name == "stage1" else {"algorithm": name.split("_")[1], "ratio": 0.85}
    write_json(stage / "config.json", {"config": {"pruning_algorithm": "if", **config}, "pruning": pruning})
    if is_finished:
        costs = {"epochs": epochs, "rounds": 6 * epochs, "seconds": 1.0}
        write_json(stage / "summary.json", {"test_accuracy": start / 10, "test_loss": start} | costs)
    return stage


def interrupt(run: Path, name: str = IF, epochs: int = 1) -> Path:
    """Replace a stage by one that was stopped early, at a loss that would bend every mean."""
    shutil.rmtree(run / name)
    return make_stage(run, name, 9.0, epochs, is_finished=False, seed=int(run.name.removeprefix("seed-")))


@pytest.fixture
def run(tmp_path) -> Path:
    """Return three seeds. Stage 1 begins at 3 ± 0.5, the pruning at 2 ± 0.25; there are two controls."""
    for seed in range(3):
        starts = {"stage1": 2.5 + seed / 2, IF: 1.75 + seed / 4, "stage2_random_0.85": 5, "stage2_noprune_epochs2": 6}
        for name, start in starts.items():
            make_stage(tmp_path / "run" / f"seed-{seed}", name, start, seed=seed)
    return tmp_path / "run"


@pytest.fixture
def draw(monkeypatch):
    """Return a function that runs the command and returns the figure that it would write."""

    def run_command(*words: object) -> Figure:
        figures = []
        monkeypatch.setattr(plot_command, "save", lambda figure, path: figures.append(figure) or path)
        assert plot_command.main(list(map(str, words))) == 0
        return figures[-1]

    return run_command


def read_legend(figure: Figure) -> list[str]:
    return [" ".join(text.get_text().split()) for text in figure.legends[0].get_texts()]


def read_bands(figure: Figure) -> list[tuple[float, float]]:
    """Return the ends of each band at epoch 0."""
    corners = [band.get_paths()[0].vertices for band in figure.axes[0].collections]
    return [(xy[xy[:, 0] == 0, 1].min(), xy[xy[:, 0] == 0, 1].max()) for xy in corners]


def assert_two_means(figure: Figure) -> None:
    axes = figure.axes[0]
    assert axes.get_xlabel() == "epoch"
    np.testing.assert_allclose([line.get_ydata() for line in axes.lines], [[3], [2]] - 0.25 * np.arange(5))
    np.testing.assert_allclose(read_bands(figure), [(2.5, 3.5), (1.75, 2.25)])


def assert_fits(figure: Figure) -> None:
    """Check that nothing is cut off or hidden by the legend, and that the curves have room."""
    with style():
        FigureCanvasAgg(figure).draw()
        panel, legend = figure.axes[0].get_tightbbox(), figure.legends[0].get_window_extent()
    sheet = figure.bbox.padded(1)
    assert all(sheet.contains(*box.p0) and sheet.contains(*box.p1) for box in (panel, legend))
    assert not panel.overlaps(legend) and figure.axes[0].bbox.height > 1.2 * figure.dpi
    assert min(text.get_fontsize() for text in figure.legends[0].get_texts()) >= 7


def list_stages(run: Path) -> list[Path]:
    return [*sorted(run.glob("seed-*/stage1")), *sorted(run.glob(f"seed-*/{IF}"))]


def test_both_stages_are_two_means_with_bands_in_a_column(run, draw):
    figure = draw(run, "--loss", "--width", 3.4, "--names", "before", "after")
    assert_two_means(figure)
    assert_fits(figure)
    assert figure.get_figwidth() == 3.4 and figure.axes[0].get_ylabel().startswith("test loss")
    figure = draw(run, "--curves", "validation")
    assert read_legend(figure) == ["stage 1: all samples", "stage 2: random, 85 % kept", f"stage 2: {PRUNED}"]
    said = figure.get_label()
    assert "Mean ± standard deviation of 3 seeds" in said and "Validation samples were used for pruning" in said


@pytest.mark.pixels
def test_the_picture_goes_into_the_folder_of_the_run(run, capsys):
    assert plot_command.main([str(run), "--loss", "--width", "3.4"]) == 0
    assert capsys.readouterr().out == f"{run / 'loss.png'}\n"
    assert imread(run / "loss.png").shape[:2] == (382, 510)


@pytest.mark.pixels
def test_size_title_and_names_can_be_chosen(run, draw, capsys):
    figure = draw(run, "--loss", "--width", 5, "--height", 3, "--title", "Digits", "--names", "before", "after")
    assert tuple(figure.get_size_inches()) == (5, 3) and figure.get_suptitle() == "Digits"
    assert read_legend(figure) == ["before", "after"]
    capsys.readouterr()
    assert "each of the 3 curves: stage 1: all samples; " in refused(capsys, run, "--loss", "--names", "one")


def test_one_seed_with_a_shorter_and_a_second_pruning(tmp_path, draw):
    for name, epochs in ("stage1", 4), (IF, 2), ("stage2_dice_0.85", 4):
        make_stage(tmp_path, name, 3, epochs)
    figure = draw(tmp_path, "--loss")
    assert read_legend(figure)[1:] == [
        "stage 2: DICE (top), 85 % kept", "stage 2: IF (top), 85 % kept, 2 epochs instead of 4",
    ]  # fmt: skip
    assert [line.get_xdata()[-1] for line in figure.axes[0].lines] == [4, 4, 2] and not read_bands(figure)


def test_a_control_is_drawn_where_it_is_alone_or_asked_for(tmp_path, draw):
    random = "stage 2: random, 85 % kept"
    make_stage(tmp_path, "stage1", 3)
    control = make_stage(tmp_path, "stage2_random_0.85", 3)
    alone = draw(tmp_path, "--loss")
    assert read_legend(alone)[1:] == [random] and "used for pruning" not in alone.get_label()
    make_stage(tmp_path, IF, 3)
    assert read_legend(draw(control, "--loss"))[1:] == [random]
    shutil.rmtree(control)
    make_stage(tmp_path, control.name, 3, pruning_algorithm="random")
    assert read_legend(draw(tmp_path, "--loss"))[1:] == ["stage 2: IF (top), 85 % kept", random]


def test_prunings_that_records_do_not_tell_apart_are_numbered(tmp_path, draw):
    for name in "stage1", IF, f"{IF}_other":
        make_stage(tmp_path, name, 3)
    assert read_legend(draw(tmp_path, "--loss"))[1:] == [f"stage 2: {PRUNED} ({k})" for k in (1, 2)]


def test_older_runs_show_validation_curves_with_the_final_test_results(tmp_path, draw, capsys):
    make_stage(tmp_path, "stage1", 3, has_test=False)
    make_stage(tmp_path, IF, 2, has_test=False)
    assert "use --curves validation" in refused(capsys, tmp_path, "--curves", "test")
    figure = draw(tmp_path, "--loss")
    assert figure.axes[0].get_ylabel().startswith("validation loss")
    assert [line.get_xdata()[0] for line in figure.axes[-1].lines] == [0.3, 0.2]


def test_runs_that_differ_in_more_than_the_seed_get_their_own_curves(tmp_path, draw, capsys):
    stages = [make_stage(tmp_path / str(k), "stage1", 3, seed=k, num_workers=n) for k, n in enumerate((4, 4, 8))]
    draw("--seeds", *stages[:2])
    assert not capsys.readouterr().err
    figure = draw("--seeds", *stages)
    assert [label.get_text() for label in figure.axes[0].get_yticklabels()] == ["4 workers", "8 workers"]
    assert "2 curves are drawn" in capsys.readouterr().err


def test_a_run_needs_a_stage_1_but_no_stage_2(tmp_path, draw, capsys):
    stage = make_stage(tmp_path / "first", "stage1", 3)
    for folder in stage, stage.parent:
        assert read_legend(draw(folder, "--loss")) == ["stage 1: all samples"]
    capsys.readouterr()
    assert "has no stage 1" in refused(capsys, make_stage(tmp_path / "second", IF, 3).parent, "--loss")
    assert "there is no" in refused(capsys, tmp_path / "third", "--loss")


def test_unfinished_and_missing_seeds_neither_cut_nor_bend_a_mean(run, draw):
    interrupt(run / "seed-2")
    figure = draw(run, "--loss")
    assert read_legend(figure)[2] == "stage 2: IF (top), 85 % kept (1 of 3 seeds unfinished and left out)"
    np.testing.assert_allclose(figure.axes[0].lines[2].get_ydata(), 1.875 - 0.25 * np.arange(5))
    assert_fits(figure)
    shutil.rmtree(run / "seed-2" / IF)
    assert read_legend(draw(run, "--loss"))[2].endswith("(1 of 3 seeds missing)")


def test_a_stage_that_no_seed_has_finished_is_drawn_as_far_as_it_came(run, draw):
    for seed in range(3):
        interrupt(run / f"seed-{seed}", epochs=1 + seed)
    figure = draw(run, "--loss")
    assert read_legend(figure)[2].endswith("(3 of 3 seeds unfinished; until the first seed ends)")
    np.testing.assert_allclose(figure.axes[0].lines[2].get_ydata(), [9, 8.75])
    assert read_legend(draw(run / "seed-0", "--loss", "--names", "a", "b")) == ["a", "b (unfinished)"]


@pytest.mark.slow
def test_the_stages_of_seeds_are_means_on_a_sheet(run, draw):
    figure = draw(*list_stages(run), "--loss", "--panels", 2)
    assert_two_means(figure)
    assert read_legend(figure) == ["all samples", PRUNED]
    assert read_legend(draw(*list_stages(run), "--panels", 2, "--names", "a", "b")) == ["a", "b"]


@pytest.mark.slow
def test_seeds_stay_separate_with_a_name_each_or_alone_on_a_sheet(run, draw):
    assert read_legend(draw(*list_stages(run), "--panels", 2, "--names", *"abcdef")) == list("abcdef")
    assert read_legend(draw(*list_stages(run)[:3], "--panels", 2)) == ["seed 0", "seed 1", "seed 2"]


def test_a_sheet_in_a_column_has_the_curves_over_epochs(run, draw):
    words = [run / "seed-0" / "stage1", run / "seed-0" / IF, "--loss", "--width", 3.4]
    figure = draw(*words)
    assert [axes.get_xlabel() for axes in figure.axes] == ["epoch"] and figure.get_figheight() < 4
    assert_fits(figure)


@pytest.mark.slow
def test_a_sheet_in_a_column_keeps_the_panels_that_are_named_or_have_titles(run, draw):
    words = [run / "seed-0" / "stage1", run / "seed-0" / IF, "--width", 3.4]
    assert len(draw(*words, "--panels", 1, 2).axes) == 2
    assert len(draw(*words, "--title", *"abcd").axes) == 4


def test_sheets_mark_unfinished_stages(run, draw):
    stage = interrupt(run / "seed-2")
    final, epochs, *_ = draw(stage.with_name("stage1"), stage).axes
    assert [text.get_text() for text in final.texts] == ["35.0 %", "unfinished"]
    assert epochs.lines[1].get_label() == f"{PRUNED} (unfinished)"
    final, epochs, *_ = draw(*list_stages(run), "--loss").axes
    assert final.get_yticklabels()[1].get_text() == f"{PRUNED}\n1 of 3 seeds unfinished and left out"
    assert float(final.texts[1].get_text()) == 1.875 and len(epochs.lines[1].get_xdata()) == 5


def test_the_figures_of_seeds_and_of_a_stage_mark_it(run, draw):
    stage = interrupt(run / "seed-2")
    figure = draw("--seeds", *list_stages(run)[3:])
    assert read_legend(figure)[1::2] == ["unfinished seed", "mean of the seeds (1 of 3 seeds unfinished and left out)"]
    np.testing.assert_allclose(figure.axes[0].lines[-1].get_ydata(), 1.875 - 0.25 * np.arange(5))
    assert draw_figures(stage)["training"].axes[0].get_xlabel() == "round (training unfinished)"
    assert draw_figures(stage.with_name("stage1"))["training"].axes[0].get_xlabel() == "round"


def test_tables_and_reports_mark_unfinished_stages(run, tmp_path, capsys):
    interrupt(run / "seed-2")
    said = "1 of 3 seeds unfinished and left out"
    assert runs.main([str(run)]) == 0
    assert f"({said})" in next(line for line in capsys.readouterr().out.splitlines() if "18.8" in line)
    assert runs.main([str(run), "--table", str(tmp_path / "t.md"), "--csv", str(tmp_path / "t.csv")]) == 0
    assert f"18.75 ± 1.77 ({said})" in (tmp_path / "t.md").read_text(encoding="utf-8")
    lines = csv.DictReader((tmp_path / "t.csv").read_text().splitlines())
    assert [line["unfinished"] for line in lines] == ["0", "1", "0", "0"]
    assert f"{IF}: {said}." in write_report(run).read_text(encoding="utf-8")
    assert f"{IF}: unfinished." in (run / "seed-2" / "report.html").read_text(encoding="utf-8")
    assert "unfinished" not in (run / "seed-0" / "report.html").read_text(encoding="utf-8")


def test_a_number_of_the_logs_is_drawn_by_its_name(tmp_path, draw, capsys):
    stage = make_stage(tmp_path, "stage1", 3, is_finished=False)
    MetricsLog(stage / "metrics.jsonl").append({"round": 30, "epoch": 5, "my/norm": 7, "remark": "text"})
    assert "my/norm" in refused(capsys, tmp_path, "--curves", "my/nrm")
    assert "unknown" in refused(capsys, tmp_path, "--curves", "remark")
    loss, norm = draw(tmp_path, "--curves", "test", "my/norm").axes
    assert norm.lines[0].get_xydata().tolist() == [[5, 7]] and norm.get_ylabel() == "my/norm"
    assert norm.get_ylim() != loss.get_ylim()


def test_without_a_folder_the_latest_run_is_drawn(tmp_path, monkeypatch, draw, capsys):
    monkeypatch.chdir(tmp_path)
    assert "there is no run in results" in refused(capsys)
    for name, time in ("a", 1), ("b/seed-0", 3), ("c", 2):
        os.utime(make_stage(tmp_path / "results" / name, "stage1", time) / "metrics.jsonl", (time, time))
    (tmp_path / "results" / "no run").mkdir()
    assert draw("--curves", "test").axes[0].lines[0].get_ydata()[0] == 3
    assert "the latest run, results/b" in capsys.readouterr().err


def test_a_real_run_is_drawn(pruned_run, draw):
    figure = draw(pruned_run, "--loss")
    assert read_legend(figure) == ["stage 1: all samples", "stage 2: random, 95 % kept"]
    assert all(len(line.get_xdata()) > 1 for line in figure.axes[0].lines)
