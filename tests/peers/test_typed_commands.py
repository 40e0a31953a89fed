"""The commands for real owners in README and the manual, as typed: each owner in a folder and a process of its own."""

import contextlib
import multiprocessing
import os
import re
import shlex
import shutil
import stat

import pytest

from tests import ROOT
from tests.peers.teams import NAMES
from tests.released.interrupted_team import PATIENCE, find_free_address

OWNERS = NAMES[:3]
COMMAND = re.compile(r"^python -m peers (.*?)(?: +#.*)?$", re.MULTILINE)
MANUAL = "docs/manual/peers.md"


def read_section(page, heading):
    text = (ROOT / page).read_text(encoding="utf-8")
    return text.split(f"\n## {heading}\n")[1].partition("\n## ")[0]


def read_commands(page, heading):
    return COMMAND.findall(read_section(page, heading))


def write_example_tables(folder):
    """Run the program of the manual that writes a table for each owner."""
    [program] = re.findall(r"```python\n(.*?)```", read_section(MANUAL, "Try it on one machine"), re.DOTALL)
    with contextlib.chdir(folder):
        exec(program, {})


def type_command(folder, words):
    from decentralized.peers.__main__ import main

    os.chdir(folder)
    raise SystemExit(main(words))


def run_side_by_side(folders, words):
    """Run a command in each folder. The processes are forked from one that has loaded PyTorch."""
    context = multiprocessing.get_context("forkserver")
    context.set_forkserver_preload([__name__, "decentralized.peers.page"])
    with contextlib.ExitStack() as running:
        processes = [context.Process(target=type_command, args=(folder, words)) for folder in folders]
        for process in processes:
            process.start()
            running.callback(process.kill)
        for process in processes:
            process.join(PATIENCE)
        assert [process.exitcode for process in processes] == [0] * len(folders), words


def test_the_commands_of_readme_are_steps_of_the_manual():
    in_readme = COMMAND.findall((ROOT / "README.md").read_text(encoding="utf-8"))
    in_manual = read_commands(MANUAL, "Train on separate machines")
    assert [line.split()[0] for line in in_manual] == ["key", "key", "key", "team", "train", "score", "clean"]
    assert set(in_readme) <= {*in_manual, "demo"}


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
    settings = COMMAND.findall((ROOT / "docs/manual/peers-team.md").read_text(encoding="utf-8"))
    for line in read_commands(MANUAL, "Check before you train") + settings:
        if line.startswith("team ") or line.endswith("--offline"):
            run_side_by_side([bonn], shlex.split(line))

    runs = list(tmp_path.glob("*/results/team-*"))
    assert len(runs) == 3
    assert len({(run / "stage1" / "model.safetensors").read_bytes() for run in runs}) == 1
    for run in runs:
        assert (run / "report.html").is_file() and not (run / "journal").exists()
        assert {stat.S_IMODE(path.stat().st_mode) & 0o077 for path in (run, run / "report.html")} == {0}
