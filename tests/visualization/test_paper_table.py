"""Tables for papers: right numbers, the best in bold, users' text without markup, and LaTeX that compiles."""

from __future__ import annotations

import re
import shutil
import subprocess
from pathlib import Path

import pytest

from decentralized.utils.errors import UsageError
from decentralized.visualization.paper_table import LATEX, escape_latex, escape_markdown, write_paper_table
from decentralized.visualization.runs import Row, sorted_by

NASTY = "a_b & 50% $x$ #1 {y} \\z ~ ^ | <b> *c* `d` [e] --lr"
ACCURACY = {"name": "accuracy", "unit": "", "higher_is_better": True}
RMSE = {"name": "rmse", "unit": "µg/m³", "higher_is_better": False}


def make_row(name: str, values: list[float], metric: dict = ACCURACY, **config: object) -> Row:
    return Row(name, Path("results", name), {"model": "mlp", **config}, metric, values, 10, 1e6, 1)


ROWS = [make_row(NASTY, [0.9, 0.92], lr=0.1, epochs=10.0), make_row("b", [0.5], lr=0.02, epochs=10.0)]


def read_markdown(path: Path) -> list[list[str]]:
    """Return the cells of a table, without the backslashes of its markup."""
    lines = [re.split(r"(?<!\\)\|", line)[1:-1] for line in path.read_text().splitlines()]
    return [[re.sub(r"\\(.)", r"\1", cell.strip()) for cell in line] for line in lines]


def read_latex(path: Path) -> list[list[str]]:
    body = path.read_text().split(r"\toprule")[1].split(r"\bottomrule")[0]
    lines = [line.removesuffix(r" \\") for line in body.splitlines() if line.endswith(r" \\")]
    return [re.split(r"(?<!\\) & ", line) for line in lines]


def test_markdown_has_the_results_and_the_names_as_they_are(tmp_path):
    head, rule, best, other = read_markdown(write_paper_table(tmp_path / "t.md", ROWS))
    assert head == ["Run", "Learning rate", "Test accuracy (%)", "Seeds"], "what is the same has no column"
    assert rule == ["---", "---:", "---:", "---:"]
    assert best == [f"**{NASTY}**", "**0.1**", "**91.00 ± 1.41**", "**2**"] and other == ["b", "0.02", "50.00", "1"]


def test_latex_has_the_same_cells(tmp_path):
    head, best, other = read_latex(write_paper_table(tmp_path / "t.tex", ROWS))
    assert head == ["Run", "Learning rate", r"Test accuracy (\%)", "Seeds"]
    assert best[1:] == [r"\textbf{0.1}", r"\textbf{91.00 $\pm$ 1.41}", r"\textbf{2}"] and other[2] == "50.00"
    assert best[0] == rf"\textbf{{{escape_latex(NASTY)}}}"


def test_every_letter_of_latex_is_escaped():
    undone = escape_latex(NASTY)
    for letter, markup in sorted(LATEX.items(), key=lambda item: -len(item[1])):
        undone = undone.replace(markup, "" if letter in "\\{}" else "x")
    assert not set(undone) & set("\\{}$&#%_^~<>|\"`")
    assert escape_markdown("a|b\nc") == r"a\|b c"


def test_a_unit_decides_on_digits_and_direction(tmp_path):
    results = {"a": [12.345, 12.5], "b": [8.1234], "c": []}
    rows = [make_row(name, values, RMSE, lr=k) for k, (name, values) in enumerate(results.items())]
    head, _, *cells = read_markdown(write_paper_table(tmp_path / "t.md", rows))
    assert head[2] == "Test RMSE (µg/m³)" and [cell[2] for cell in cells] == ["12.42 ± 0.11", "**8.12**", "–"]
    assert [row.name for row in sorted_by(rows, "rmse", reverse=False)] == ["b", "a", "c"], "the best is first"


def test_a_grid_needs_no_names(tmp_path):
    (tmp_path / "grid.json").write_text("{}")
    rows = [Row(f"lr-{lr}", tmp_path / f"lr-{lr}", {"lr": lr}, ACCURACY, [lr], 1, 1, 1) for lr in (0.1, 0.2)]
    assert read_markdown(write_paper_table(tmp_path / "t.md", rows))[0] == ["Learning rate", "Test accuracy (%)"]


def test_other_formats_are_refused(tmp_path):
    with pytest.raises(UsageError, match="give the name of a .tex"):
        write_paper_table(tmp_path / "t.xlsx", ROWS)


@pytest.mark.skipif(not shutil.which("pdflatex"), reason="needs pdflatex with booktabs")
@pytest.mark.parametrize("is_alone", [True, False])
def test_latex_compiles_alone_and_in_a_paper(tmp_path, is_alone):
    write_paper_table(tmp_path / "t.tex", ROWS)
    paper = r"\documentclass{article}\usepackage{booktabs}\begin{document}\input{t}after\end{document}"
    (tmp_path / "paper.tex").write_text(paper)
    words = ["pdflatex", "-halt-on-error", "-interaction=batchmode", "t.tex" if is_alone else "paper.tex"]
    assert subprocess.run(words, cwd=tmp_path, capture_output=True).returncode == 0
