"""The benchmark of what pictures cost."""

from __future__ import annotations

import json

from decentralized.benchmarks.speed import drawing


def test_each_baseline_gets_the_ratio_of_the_medians(tmp_path, monkeypatch, capsys):
    seconds = iter([6, 3, 5, 60, 4, 5, 5, 3, 4])  # in each turn: with plots, without, and without but with the baseline
    monkeypatch.setattr(drawing, "time_command", lambda words, scratch: (next(seconds), 6))
    assert drawing.main(["--commands", "main", "--turns", "3", "--out", tmp_path / "out.json"]) == 0
    rows = json.loads((tmp_path / "out.json").read_text())["rows"]
    assert {row["compared_with"]: row["ratio"] for row in rows} == {"--no-plots": 2, "--no-plots --compare_alone": 1.2}
    assert "| 2.00 | missed |" in capsys.readouterr().out


def test_the_pictures_of_a_command_are_counted(tmp_path):
    program = "import pathlib, sys; pathlib.Path(sys.argv[2], 'a.png').touch()"
    assert drawing.time_command(["-c", program], tmp_path)[1] == 1
