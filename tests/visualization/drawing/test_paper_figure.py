"""Figures for papers: the size that was asked for, text that is text, and the panels and titles that were chosen."""

from __future__ import annotations

import re
import zlib
from pathlib import Path
from xml.etree import ElementTree

import pytest
from matplotlib.backends.backend_agg import FigureCanvasAgg
from matplotlib.figure import Figure
from matplotlib.image import imread

from decentralized.utils.errors import UsageError
from decentralized.visualization import plot_command
from decentralized.visualization.drawing.formula_text import fill_line
from decentralized.visualization.drawing.paper_figure import find_panels, fit_figure
from decentralized.visualization.drawing.style import save, style
from decentralized.visualization.plots.figures import list_figures


def read_pdf(path: Path) -> str:
    """Return the texts of a PDF file, a line each: matplotlib writes the codes of the letters."""
    texts = []
    for stream in re.findall(rb"stream\r?\n(.*?)\r?\nendstream", path.read_bytes(), re.DOTALL):
        try:
            page = zlib.decompress(stream)
        except zlib.error:
            continue
        for line in re.findall(rb"\[ (.*?) \]\s+TJ", page, re.DOTALL):
            letters = b"".join(re.findall(rb"\(((?:\\.|[^\\)])*)\)", line, re.DOTALL))
            texts.append(re.sub(rb"\\(.)", rb"\1", letters).decode("utf-16-be", errors="replace"))
    return "\n".join(texts)


def draw(run: Path, name: str) -> Figure:
    figure = list_figures(run)[name]()
    assert figure is not None
    return figure


def measure_overlaps(figure: Figure) -> list[tuple[str, str]]:
    """Return the titles and labels that touch one another."""
    with style():
        FigureCanvasAgg(figure).draw()
    texts = [text for axes in find_panels(figure) for text in (axes.title, axes.xaxis.label, axes.yaxis.label)]
    texts += [text for axes in find_panels(figure) for text in axes.get_children() if hasattr(text, "get_text")]
    boxes = {text.get_text(): text.get_window_extent().shrunk(0.9, 0.8) for text in texts if text.get_text().strip()}
    return [(a, b) for a in boxes for b in boxes if a < b and boxes[a].overlaps(boxes[b])]


@pytest.mark.slow
@pytest.mark.pixels
def test_a_pdf_holds_its_text_in_fonts_that_journals_take(finished_run, tmp_path):
    path = save(fit_figure(draw(finished_run, "training"), width=3.4), tmp_path / "a.pdf")
    content = path.read_bytes()
    assert "Loss over rounds" in read_pdf(path) and "validation accuracy" in read_pdf(path)
    assert b"/FontFile2" in content and b"/Type3" not in content
    box = re.search(rb"/MediaBox \[ 0 0 ([\d.]+) ([\d.]+) \]", content)
    assert box and float(box[1]) == pytest.approx(3.4 * 72)
    again = save(fit_figure(draw(finished_run, "training"), width=3.4), tmp_path / "b.pdf")
    assert again.read_bytes() == content, "the same figure is the same file"


@pytest.mark.pixels
def test_the_command_writes_the_chosen_panels_and_titles(finished_run, tmp_path, capsys):
    path = tmp_path / "a.svg"
    words = [str(finished_run), "--out", str(path), "--plot", "training", "--panels", "2", "--title", "My $run"]
    assert plot_command.main(words) == 0 and capsys.readouterr().out == f"{path}\n"
    texts = ["".join(text.itertext()) for text in ElementTree.parse(path).iter("{http://www.w3.org/2000/svg}text")]
    assert "My $run" in texts and "round" in texts
    assert not any("Loss" in text or "cross-entropy" in text or "training" in text for text in texts)


@pytest.mark.slow
@pytest.mark.pixels
def test_several_figures_get_files_of_their_own(finished_run, tmp_path, capsys):
    words = [str(finished_run), "--plot", "training", "class_mix", "--title", "", "--width", "3", "--height", "2"]
    assert plot_command.main([*words, "--out", str(tmp_path / "f.png")]) == 0
    assert [Path(line).name for line in capsys.readouterr().out.split()] == ["f_training.png", "f_class_mix.png"]
    assert imread(tmp_path / "f_class_mix.png").shape[:2] == (300, 450)


@pytest.mark.ci_every(3)
@pytest.mark.slow
@pytest.mark.parametrize("width", [3.4, 5, 7])
def test_no_texts_touch_in_a_column_or_on_a_page(finished_run, width):
    for name, draw_figure in list_figures(finished_run).items():
        if (figure := draw_figure()) is not None:
            fit_figure(figure, width)
            assert figure.get_figwidth() == width and not measure_overlaps(figure), name


@pytest.mark.slow
def test_a_panel_keeps_its_colours_rows_and_legend(finished_run):
    heat = fit_figure(draw(finished_run, "class_mix"), panels=[1])
    assert [axes.get_label() for axes in heat.axes] == ["", "<colorbar>"]
    bars = fit_figure(draw(finished_run, "class_mix"), panels=[2])
    assert len(bars.axes) == 1 and bars.axes[0].get_ylabel() == "worker"
    assert bars.axes[0].yaxis.get_tick_params()["labelleft"]
    for figure in heat, bars:
        FigureCanvasAgg(figure).draw()


@pytest.mark.slow
def test_titles(finished_run):
    titles = [[axes.get_title(loc="left") for axes in fit_figure(draw(finished_run, "training"), titles=given).axes]
              for given in ([""], ["a", "b"], ["whole"])]  # fmt: skip
    assert titles[:2] == [["", ""], ["a", "b"]] and titles[2][0] == "Loss over rounds"
    with pytest.raises(UsageError, match="2 panels, not 3"):
        fit_figure(draw(finished_run, "training"), titles=["a", "b", "c"])


@pytest.mark.slow
@pytest.mark.pixels
def test_a_sheet_has_the_names_that_were_given(finished_run, copy_run, tmp_path, capsys):
    words = [str(finished_run), str(copy_run(finished_run, "other")), "--out", str(tmp_path / "ab.pdf")]
    assert plot_command.main([*words, "--names", "my run", "baseline"]) == 0
    assert {"my run", "baseline"} <= set(read_pdf(tmp_path / "ab.pdf").splitlines())
    assert plot_command.main([*words, "--names", "one"]) == 2
    assert "a different name for each of the 2 runs" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("words", "said"),
    [(["--plot", "trainin", "--out", "a.pdf"], "Did you mean 'training'?"), (["--width", "3"], "--width needs --out"),
     (["--panels", "3", "--plot", "training", "--out", "a.pdf"], "there is no panel 3: the figure has 2"),
     (["--width", "0", "--out", "a.pdf"], "give inches from 1 to 50"), (["--out", "a.docx"], "a .pdf, .svg or .png"),
     (["--names", "a"], "--names is for a sheet"), (["--plot", "training", "--loss"], "figures of one run")],
)  # fmt: skip
@pytest.mark.pixels
def test_refusals_are_one_line(finished_run, words, said, capsys, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert plot_command.main([str(finished_run), *words]) == 2
    error = capsys.readouterr().err
    assert said in error and error.count("\n") == 1 and not list(tmp_path.iterdir())


@pytest.mark.parametrize(
    ("title", "shown"),
    [
        ("Loans of $500 (10%) to $900", r"Loans of \$500 (10%) to \$900"),
        ("$5-$9", r"\$5-\$9"),
        ("5$ or 9$", r"5\$ or 9\$"),
        (r"$\nu = 2$ for \$5\nor $9", "$\\nu = 2$ for \\$5\nor \\$9"),
    ],
)
def test_prices_in_a_title_are_text_and_formulas_stay(title, shown):
    figure = Figure()
    axes = figure.add_subplot()
    fit_figure(figure, titles=[title])
    assert axes.get_title("left") == shown


def test_a_formula_that_cannot_be_drawn_is_refused_and_none_is_broken():
    figure = Figure()
    figure.add_subplot()
    with pytest.raises(UsageError, match="cannot draw the formula"):
        fit_figure(figure, titles=[r"$\textsc{Dice}$ on a ring"])
    assert fill_line("one $a + b$ or $c + d$", 8, break_long_words=False) == "one\n$a + b$\nor\n$c + d$"
