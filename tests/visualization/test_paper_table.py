"""Tables for papers: right numbers, the best in bold, users' text without markup, and LaTeX that compiles."""

from __future__ import annotations

import re
import shutil
import subprocess
from pathlib import Path

import pytest

from decentralized.utils.errors import UsageError
from decentralized.visualization.reading.run_rows import Row, find_best
from decentralized.visualization.run_table import list_notes, write_paper_table
from decentralized.visualization.runs import sorted_by
from decentralized.visualization.table_formats import LATEX, escape_latex, escape_markdown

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
    assert escape_latex("all-to-all --lr") == "all-to-all -{}-lr"
    undone = escape_latex(NASTY).replace("-{}", "-")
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


def make_unnamed(value: float, digests: tuple[str, str] | None = None, **config: object) -> Row:
    """Return a run with a default name, on digits unless the settings say otherwise."""
    usual = {"dataset_name": "digits", "dataset_path": None, "mode": "ring", "lr": 0.05, "seed": 0}
    row = make_row(f"digits_mlp_ring8_{value}_seed0", [value], ACCURACY, **usual | config)
    row.test_digests = digests
    return row


def test_mixed_runs_are_compact_and_compete_on_their_data(tmp_path):
    own = {"dataset_name": "table", "label_column": "y", "threads": 2}
    rows = [
        make_unnamed(0.9, label_column=None, threads=1), make_unnamed(0.8, lr=0.1, threads=2),
        make_unnamed(0.7, dataset_path="/home/me/a/data.csv", lr=0.02, **own),
        make_unnamed(0.6, dataset_path="/home/me/a/data.csv", lr=0.1, **own),
        make_unnamed(0.99, dataset_path="/home/me/b/data.csv", lr=0.02, **own),
    ]  # fmt: skip
    head, _, *cells = read_markdown(write_paper_table(tmp_path / "t.md", rows))
    assert head == ["Data", "Learning rate", "Test accuracy (%)"]
    assert [line[0] for line in cells] == ["**digits**", "digits", "**data.csv (1)**", "data.csv (1)", "data.csv (2)"]
    first, second, left_out, advice = list_notes(rows[::-1])
    assert "(1) is /home/me/a/data.csv" in first and "(2) is /home/me/b/data.csv" in second
    assert left_out.endswith(": threads.") and advice.endswith("--columns data lr result")


@pytest.mark.parametrize(
    ("one", "other", "head"),
    [({}, {"model": "resnet9_pooled", "lr": 0.1}, ["Network", "Learning rate"]),
     ({"protocol": "gossip"}, {"protocol": "fedavg", "mode": "all"}, ["Algorithm"]),
     ({}, {"seed": 1}, ["Seed"]), ({"threads": 1}, {"threads": 2}, ["Threads"]), ({}, {}, ["Run"])],
)  # fmt: skip
def test_what_tells_two_runs_apart(tmp_path, one, other, head):
    rows = [make_unnamed(0.5, **one), make_unnamed(0.6, **other)]
    assert read_markdown(write_paper_table(tmp_path / "t.md", rows))[0][:-1] == head


def test_many_settings_all_get_a_column(tmp_path):
    names = ("epochs", "batch_size", "wd", "momentum", "max_train", "patience")
    rows = [make_unnamed(k / 10, **dict.fromkeys(names, 1 + k // 2), warmup_step=k % 2) for k in range(4)]
    head = read_markdown(write_paper_table(tmp_path / "t.md", rows))[0]
    assert len(head) == 8 and "Warmup step" in head and "Run" not in head


def test_chosen_columns_have_no_paths(tmp_path):
    rows = [
        make_unnamed(0.5, dataset_name="imagefolder", dataset_path="/home/me/%NAME%/", model="/home/me/a/net.py:build"),
        make_unnamed(0.6, dataset_name="/home/me/own.py:load", model="/home/me/b/net.py:build"),
        make_unnamed(0.7, model="hf:/home/me/bert"), make_unnamed(0.8, model="hf:owner/bert"),
    ]  # fmt: skip
    columns = ["data", "model", "dataset_name", "dataset_path"]
    _, _, *cells = read_markdown(write_paper_table(tmp_path / "t.md", rows, columns))
    assert [line[:2] for line in cells] == [
        ["%NAME%", "net.py:build (1)"], ["own.py:load", "net.py:build (2)"], ["digits", "hf:bert"],
        ["digits", "hf:owner/bert"],
    ]  # fmt: skip
    assert "home" not in write_paper_table(tmp_path / "t.tex", rows, columns).read_text()


def test_moved_and_resized_data_are_the_same_and_changed_ones_are_not():
    first = make_unnamed(0.5, ("x", "y"), dataset_path="here")
    for digests, config, is_same in [
        (("x", "y"), {"dataset_path": "moved"}, True), (("z", "y"), {"dataset_path": "here", "image_size": 8}, True),
        (("z", "y"), {"dataset_path": "here"}, False), (None, {"dataset_path": "here"}, True),
    ]:  # fmt: skip
        other = make_unnamed(0.6, digests, **config)
        assert find_best([first, other]) == [other] * is_same


@pytest.mark.parametrize("name, latex, is_foreign", [
    ("α ≤ 5 μg", r"$\alpha$ $\leq$ 5 $\mu$g", False), ("Zu\u0308rich", "Zürich", False), ("价格", "价格", True),
    ("Gdańsk, Częstochowa", "Gdańsk, Częstochowa", True),
])  # fmt: skip
def test_greek_is_translated_and_other_scripts_ask_for_xelatex(tmp_path, capsys, name, latex, is_foreign):
    path = write_paper_table(tmp_path / "t.tex", [make_row(name, [0.5])])
    assert read_latex(path)[1][0] == latex
    assert ("XeLaTeX" in capsys.readouterr().err) == ("fontspec" in path.read_text(encoding="utf-8")) == is_foreign


def test_other_formats_are_refused(tmp_path):
    with pytest.raises(UsageError, match="give the name of a .tex"):
        write_paper_table(tmp_path / "t.xlsx", ROWS)


@pytest.mark.skipif(not shutil.which("pdflatex"), reason="needs pdflatex with booktabs")
@pytest.mark.parametrize("is_alone", [True, False])
def test_latex_compiles_alone_and_in_a_paper(tmp_path, is_alone):
    write_paper_table(tmp_path / "t.tex", [*ROWS, make_row("".join(LATEX), [0.1])])
    paper = r"\documentclass{article}\usepackage{booktabs}\begin{document}\input{t}after\end{document}"
    (tmp_path / "paper.tex").write_text(paper)
    words = ["pdflatex", "-halt-on-error", "-interaction=batchmode", "t.tex" if is_alone else "paper.tex"]
    assert subprocess.run(words, cwd=tmp_path, capture_output=True).returncode == 0
