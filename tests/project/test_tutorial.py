"""The tutorial's commands, as they stand: from a messy folder to a corrected, retrained and exported model."""

import importlib
import re
import runpy
import shlex
import sys

import pandas as pd
import pytest

from decentralized.commands import COMMANDS
from tests import ROOT
from tests.command import load

NAMES = "zero one two three four five six seven eight nine".split()


def read_commands():
    """Return the words after 'python' of each command before the step on scores."""
    page = (ROOT / "docs/manual/tutorial.md").read_text().partition("## 6.")[0].replace("\\\n", "")
    return [shlex.split(line) for line in re.findall(r"^python (.*)$", page, re.MULTILINE)]


def run_command(words, monkeypatch):
    """Run a command in this process."""
    if command := {"main.py": "train", "main_pruned.py": "prune"}.get(words[0]):
        words = ["-m", "decentralized", command, *words[1:]]
    if words[0] == "-m":
        name, *flags = (COMMANDS[words[2]][0], *words[3:]) if words[1] == "decentralized" else words[1:]
        assert importlib.import_module(f"decentralized.{name}").main(flags) == 0
        return
    monkeypatch.setattr(sys, "argv", words)
    script = ROOT / words[0] if words[0].startswith("examples/") else words[0]
    try:
        runpy.run_path(str(script), run_name="__main__")
    except SystemExit as end:
        assert not end.code


@pytest.mark.slow
def test_a_messy_folder_becomes_a_corrected_and_exported_model(tmp_path, monkeypatch, capsys):
    pytest.importorskip("onnxruntime")
    monkeypatch.chdir(tmp_path)
    for words in read_commands():
        run_command(words, monkeypatch)
    assert capsys.readouterr().out.splitlines()[-1].split()[:2] == ["IMAGES/7/seven_0007.png", "7"]

    first, corrected = tmp_path / "results" / "first", tmp_path / "results" / "corrected"
    assert load(first / "comparison.json")["over_stage1"][0] > 0
    assert "fallbacks" not in load(first / "comparison.json")
    copies = pd.read_csv(first / "copies.csv").groupby("group")
    assert len(copies) == 24
    assert (copies.part.nunique() == 1).all()

    assert (first / "report.html").read_text().count("An equal sample has the label") == 8

    check = pd.read_csv(first / "label_check.csv")
    changed = check[check.suggested != check.label]
    is_right = [NAMES[row.suggested] in row.source for row in changed.itertuples()]
    assert sum(is_right) >= 65
    assert sum(is_right) > 0.9 * len(changed)

    before, after = (load(run / "stage1" / "summary.json") for run in (first, corrected))
    assert after["test_accuracy"] > before["test_accuracy"] + 0.005
