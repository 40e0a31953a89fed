"""The commands for real owners in the manual, as typed: each owner in a folder and a process of its own."""

import contextlib
import itertools
import multiprocessing
import re
import shlex
import shutil
import stat

import pandas as pd
import pytest

from decentralized.training import predict
from tests import ROOT
from tests.forked_python import ForkedPython
from tests.peers.teams import NAMES
from tests.peers.test_peer_commands import wait_for
from tests.released.interrupted_team import find_free_address

OWNERS = NAMES[:3]
COMMAND = re.compile(r"^python -m peers (.*?)(?: +#.*)?$", re.MULTILINE)
MANUAL = "docs/manual/peers.md"
PRIVATE_MANUAL = "docs/manual/peers-private.md"
WITHOUT_BASELINES = """
import runpy
from decentralized.training.measuring import final_result
final_result.compare_with_simple_models = lambda *_: {}
runpy.run_module("decentralized.peers", run_name="__main__", alter_sys=True)
"""


def read_section(page, heading):
    text = (ROOT / page).read_text(encoding="utf-8")
    return text.split(f"\n## {heading}\n")[1].partition("\n## ")[0]


def read_commands(page, heading):
    return COMMAND.findall(read_section(page, heading))


def write_example_tables(folder, page=MANUAL, heading="Try it on one machine"):
    """Run the program of the manual that writes a table for each owner."""
    [program] = re.findall(r"```python\n(.*?)```", read_section(page, heading), re.DOTALL)
    with contextlib.chdir(folder):
        exec(program, {})


def run_side_by_side(folders, words):
    """Run a command in each folder."""
    run_processes([(folder, words) for folder in folders])


def run_processes(commands):
    """Run commands at once, each in its folder."""
    with contextlib.ExitStack() as running:
        processes = [
            running.enter_context(ForkedPython(["-m", "decentralized.peers", *words], cwd=folder))
            for folder, words in commands
        ]
        assert [process.wait() for process in processes] == [0] * len(commands), commands


@pytest.mark.slow
@pytest.mark.skipif("forkserver" not in multiprocessing.get_all_start_methods(), reason="processes are forked")
def test_the_commands_of_a_private_team_work_as_typed(tmp_path):
    """Only Bonn's address is replaced. The three commands that train run side by side."""
    address = find_free_address()
    write_example_tables(tmp_path, PRIVATE_MANUAL)
    headings = "Try it on one machine", "The budget", "When a private team pays"
    lines = [line for heading in headings for line in read_commands(PRIVATE_MANUAL, heading)]
    commands = [shlex.split(line.replace("127.0.0.1:7400", address)) for line in lines if "old-keys" not in line]
    for is_training, group in itertools.groupby(commands, key=lambda words: words[0] == "train"):
        for together in [list(group)] if is_training else [[words] for words in group]:
            run_processes([(tmp_path, words) for words in together])

    models = list(tmp_path.glob("results/team-*/stage1/model.safetensors"))
    assert len(models) == 3 and len({path.read_bytes() for path in models}) == 1
    assert len(list(tmp_path.glob("results/*/report.html"))) == len(list(tmp_path.glob("keys/*.budget"))) == 3


@pytest.mark.slow
@pytest.mark.skipif("forkserver" not in multiprocessing.get_all_start_methods(), reason="processes are forked")
def test_the_commands_work_as_typed(tmp_path):
    """Only Bonn's address is replaced. Cards and the team file are sent as the text says."""
    folders = {name: tmp_path / name for name in OWNERS}
    for folder in folders.values():
        folder.mkdir()
    bonn, address = folders["bonn"], find_free_address()
    write_example_tables(bonn)
    for name, folder in folders.items():
        shutil.copy(bonn / f"{name}.csv", folder / "patients.csv")
    for line in read_commands(MANUAL, "Train on separate machines"):
        words = shlex.split(line.replace("bonn.example.org:7400", address))
        if words[0] == "key":
            run_side_by_side([folders[words[1]]], words)
            if words[1] != "bonn":
                shutil.copy(folders[words[1]] / "keys" / f"{words[1]}.card", bonn / "keys")
        elif words[0] == "team":
            run_side_by_side([bonn], words)
            for name in OWNERS[1:]:
                shutil.copy(bonn / "team.json", folders[name])
        else:
            run_side_by_side(list(folders.values()), words)
    settings = read_commands(MANUAL, "Choose the training") + read_commands(MANUAL, "What messages reveal")
    for line in read_commands(MANUAL, "Check before you train") + settings:
        if line.startswith("team ") or line.endswith("--offline"):
            run_side_by_side([bonn], shlex.split(line))

    runs = list(tmp_path.glob("*/results/team-*"))
    assert len(runs) == 3
    assert len({(run / "stage1" / "model.safetensors").read_bytes() for run in runs}) == 1
    for run in runs:
        assert (run / "report.html").is_file() and not (run / "journal").exists()
        assert {stat.S_IMODE(path.stat().st_mode) & 0o077 for path in (run, run / "report.html")} == {0}


@pytest.mark.release
@pytest.mark.skipif("forkserver" not in multiprocessing.get_all_start_methods(), reason="processes are forked")
def test_the_example_of_a_pruning_ends_in_a_verdict(tmp_path):
    """To save time, stage 1 omits its baselines, and only Bonn draws. Bonn, which relays, is killed on the way."""
    write_example_tables(tmp_path, heading="Prune together")
    keys = [line for line in read_commands(MANUAL, "Try it on one machine") if line.startswith("key ")]
    team, *lines = read_commands(MANUAL, "Prune together")
    for line in (*keys, team):
        run_side_by_side([tmp_path], shlex.split(line.replace("127.0.0.1:7400", find_free_address())))
    bonn, graz, lyon = lines[3:]
    with contextlib.ExitStack() as running:

        def start(line):
            return running.enter_context(ForkedPython(["-c", WITHOUT_BASELINES, *line.split()], cwd=tmp_path))

        for process in [start(f"{line} --no-compare_alone --no-personal --no-plots") for line in lines[:3]]:
            assert process.wait() == 0
        processes = [start(bonn), start(f"{graz} --no-plots"), start(f"{lyon} --no-plots")]
        wait_for(lambda: any(tmp_path.glob("results/*-bonn/pruning_if_auto/selection.json")), processes)
        processes[0].kill()
        processes[0].wait()
        processes[0] = start(bonn)
        assert [process.wait() for process in processes] == [0, 0, 0]
        for output in (process.read_output() for process in processes):
            assert "scored only against the 180 validation samples that owners gave" in output
            assert len(re.findall(r"^  better than ", output, re.MULTILINE)) == 2

    folders = sorted(tmp_path.glob("results/*/pruning_if_auto"))
    assert len({(folder / "model.safetensors").read_bytes() for folder in folders}) == 1
    assert (folders[0] / "loss.png").is_file()
    assert pd.read_csv(folders[0] / "removed.csv").label.isin([8, 9, 1]).mean() > 0.9
    assert predict.main([folders[0] / "model.safetensors", tmp_path / "lyon-digits.csv"]) == 0
