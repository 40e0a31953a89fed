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
from tests.peers.teams import NAMES, make_patients
from tests.released.interrupted_team import PATIENCE, find_free_address

OWNERS = NAMES[:3]
COMMAND = re.compile(r"^python -m peers (.*?)(?: +#.*)?$", re.MULTILINE)


def read_commands(page, first_heading, next_heading):
    text = (ROOT / page).read_text(encoding="utf-8")
    return COMMAND.findall(text[text.index(first_heading) : text.index(next_heading)])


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


def test_readme_and_the_manual_have_the_same_commands():
    in_readme = read_commands("README.md", "## Real owners", "## Find wrong labels")
    in_manual = read_commands("docs/manual/peers.md", "## Three hospitals", "## Check before you train")
    assert [line.split()[0] for line in in_manual] == ["key", "key", "key", "team", "train", "score", "clean"]
    assert in_readme[: len(in_manual)] == in_manual


@pytest.mark.slow
@pytest.mark.skipif("forkserver" not in multiprocessing.get_all_start_methods(), reason="processes are forked")
def test_the_commands_work_as_typed(tmp_path):
    """Only Bonn's address is replaced. Cards and the team file are sent as the text says."""
    folders = {name: tmp_path / name for name in OWNERS}
    for k, folder in enumerate(folders.values()):
        folder.mkdir()
        make_patients(k).rename(columns={"label": "disease"}).to_csv(folder / "patients.csv", index=False)
    bonn, address = folders["bonn"], find_free_address()
    for line in read_commands("docs/manual/peers.md", "## Three hospitals", "## Check before you train"):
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
    for line in read_commands("docs/manual/peers.md", "## Check before you train", "## Connections"):
        if line.startswith("team ") or line.endswith("--offline"):
            run_side_by_side([bonn], shlex.split(line))

    runs = list(tmp_path.glob("*/results/team-*"))
    assert len(runs) == 3
    assert len({(run / "stage1" / "model.safetensors").read_bytes() for run in runs}) == 1
    for run in runs:
        assert (run / "report.html").is_file() and not (run / "journal").exists()
        assert {stat.S_IMODE(path.stat().st_mode) & 0o077 for path in (run, run / "report.html")} == {0}
