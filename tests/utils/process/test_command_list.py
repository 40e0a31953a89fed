"""The command ``decentralized``, which lists and runs all others."""

import subprocess
import sys
import tomllib

import pytest

from decentralized import commands
from tests import ROOT
from tests.command import SMALL


@pytest.fixture
def run(monkeypatch, capsys):
    """Return a function that runs ``decentralized`` in this process, and returns its exit code and its output."""
    monkeypatch.setattr(commands, "begin", lambda: None)  # which would take over the signals of the tests

    def run_words(*words):
        monkeypatch.setattr(sys, "argv", ["decentralized", *words])
        try:
            code = commands.main()
        except SystemExit as stop:
            code = stop.code
        return code, "".join(capsys.readouterr())

    return run_words


def test_it_lists_every_command_without_loading_pytorch():
    words = [sys.executable, "-X", "importtime", "-m", "decentralized"]
    done = subprocess.run(words, cwd=ROOT, check=True, capture_output=True, text=True)
    listed = [line.split()[0] for line in done.stdout.splitlines() if line.startswith("  ")]
    scripts = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["scripts"]
    assert scripts == {"decentralized": "decentralized.commands:main"}
    assert listed == list(commands.COMMANDS)
    assert "torch" not in done.stderr


@pytest.mark.parametrize("name", commands.COMMANDS)
def test_a_command_has_help_under_its_name(run, name):
    code, text = run(name, "--help")
    assert code == 0 and text.startswith(f"usage: decentralized {name} ")
    assert run("help", name) == (code, text)


def test_a_command_gets_its_flags_and_returns_its_exit_code(run, tmp_path):
    assert run("train", *SMALL, "--epochs", "1", "--results_dir", str(tmp_path), "--run_name", "first")[0] == 0
    code, text = run("runs", str(tmp_path))
    assert code == 0 and "first" in text
    assert run("train", "--lr", "0")[0] == 2


def test_a_command_gets_its_flags_in_a_notebook(run, monkeypatch):
    monkeypatch.setattr("decentralized.utils.process.command.in_notebook", lambda: True)
    code, text = run("runs", "--nope")
    assert code == 2 and "--nope" in text


@pytest.mark.parametrize(("word", "hint"), [("trian", "train"), ("--epochs", "decentralized train --epochs")])
def test_what_is_no_command_is_refused_in_a_line(run, word, hint):
    code, text = run(word)
    assert code == 2 and hint in text and text.count("\n") == 1
