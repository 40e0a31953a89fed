"""What main_pruned.py prints while it explains predictions and draws them."""

import numpy as np
import pytest
from PIL import Image

from decentralized import main, main_pruned
from tests.command import arguments, load

pytestmark = pytest.mark.slow


def test_three_mistakes_are_printed_with_their_files_and_the_report_has_all(tmp_path, capsys):
    draw = np.random.default_rng(0)
    for k in range(120):
        path = tmp_path / "images" / f"kind{k % 4}" / f"noise{k}.png"
        path.parent.mkdir(parents=True, exist_ok=True)
        Image.fromarray(draw.integers(256, size=(8, 8), dtype=np.uint8)).save(path)
    command = arguments(tmp_path, "--dataset_path", tmp_path / "images", "--partition", "iid")

    assert main_pruned.main([*command, "--explain", "wrong", "--plots", "--no-quiet"]) == 0
    printed, queries = capsys.readouterr(), load(tmp_path / "run" / "explain.json")["queries"]
    cases = [line for line in printed.out.splitlines() if line.startswith("test sample")]
    assert len(queries) > 5 and len(cases) == 3 and f"3 of {len(queries)}" in printed.out
    assert all(query["source"] in line for query, line in zip(queries, cases, strict=False))
    assert max(map(len, printed.out.replace(str(tmp_path), "").splitlines())) < 100
    report = (tmp_path / "run" / "report.html").read_text()
    for query in queries:
        assert query["source"].startswith(f"{query['truth']}/noise") and query["source"] in report
        assert query["harmed"][0]["source"] in report
    assert printed.err.count("drawing the plots") == 1

    assert main_pruned.main([*command, "--explain", *"01234", "--no-quiet"]) == 0  # what is asked for is printed
    printed = capsys.readouterr()
    assert printed.out.count("test sample ") == 5 and "drawing" not in printed.err


@pytest.mark.parametrize(("flag", "lines"), [("--quiet", 0), ("--no-quiet", 1)])
def test_a_training_says_that_it_draws(tmp_path, capsys, monkeypatch, flag, lines):
    monkeypatch.setattr("decentralized.visualization.report.draw_run", lambda *_: None)  # takes seconds
    assert main.main(arguments(tmp_path, "--plots", "--no-compare_alone", flag)) == 0
    assert capsys.readouterr().err.count("drawing the plots") == lines
