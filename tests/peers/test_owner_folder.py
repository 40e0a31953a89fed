"""An owner's folder: who can read it, what a full disk says, how large it gets, and how it is cleaned."""

import errno
import os
import stat

import pytest

from decentralized.peers import disclosure
from decentralized.peers.__main__ import main
from decentralized.peers.exchange.journal import Entry, Journal
from decentralized.peers.links.mailboxes import Mailboxes
from decentralized.peers.links.messages import Place
from decentralized.peers.links.routes import Routes
from decentralized.peers.links.seals import Label
from decentralized.peers.owner_folder import open_owner_folder
from decentralized.storage.run_files import write_json
from decentralized.utils.errors import UsageError
from tests.command import refused
from tests.peers.teams import SmallTeam, make_patients

WIDE = """
import torch
def build(outputs, shape):
    layers = [torch.nn.Linear(shape[1], 2000), torch.nn.Tanh(), torch.nn.Linear(2000, 1000), torch.nn.Linear(1000, 100)]
    return torch.nn.Sequential(torch.nn.Flatten(), *layers, torch.nn.Linear(100, outputs))
build.takes = "sequences"
"""


def test_a_folder_that_others_could_read_becomes_private(tmp_path):
    folder = tmp_path / "run"
    folder.mkdir(0o755)
    with open_owner_folder(folder, "team", "bonn") as state:
        state.save(folder)
    assert stat.S_IMODE(folder.stat().st_mode) == 0o700


def test_new_folders_are_flushed_in_their_parents(tmp_path, monkeypatch):
    flushed = set()
    monkeypatch.setattr(os, "fsync", lambda descriptor: flushed.add(os.fstat(descriptor).st_ino))
    folder = tmp_path / "results" / "run"
    with open_owner_folder(folder, "team", "bonn"):
        Journal(folder / "journal").write(Place(1, 0, 0), Entry(b"result"))
    parents = tmp_path, folder.parent, folder, folder / "journal", folder / "journal" / "1"
    assert {path.stat().st_ino for path in parents} <= flushed


@pytest.mark.parametrize("number", [errno.ENOSPC, errno.EDQUOT])
def test_the_advice_for_a_full_disk_fits_an_owner(number, tmp_path, monkeypatch):
    def refuse(*_):
        raise OSError(number, os.strerror(number))

    monkeypatch.setattr(os, "replace", refuse)
    with pytest.raises(UsageError, match="Free some disk space, and repeat the same command") as error:
        with open_owner_folder(tmp_path / "run", "team", "bonn"):
            write_json(tmp_path / "run" / "summary.json", {})
    assert "--" not in str(error.value).replace(str(tmp_path), "")


@pytest.mark.slow
def test_the_estimate_counts_a_frozen_network(tmp_path, bare_results):
    (tmp_path / "net.py").write_text(WIDE)
    code = [f"{tmp_path}/net.py:build"]
    team = SmallTeam(tmp_path, [make_patients(k, 80) for k in range(3)], f"--protocol ridge --model {code[0]}")
    owner = team.finish("train", code=code, flags={"compare_alone": None})[1]
    estimate = disclosure.estimate_traffic(owner.job, owner.fleet, team.team, is_scored=True).stored
    size = sum(path.stat().st_size for path in owner.run.path.rglob("*"))
    assert 8e6 < size < estimate < 1.3 * size
    assert [Routes(team.team.cards, k, frozenset()).count_kept_directions() for k in range(3)] == [6, 0, 0]


@pytest.mark.slow
def test_clean_waits_until_nobody_needs_the_journal_or_the_mailboxes(tmp_path, capsys, monkeypatch, bare_results):
    monkeypatch.chdir(tmp_path)
    team = SmallTeam(tmp_path, [make_patients(k) for k in range(2)], "--model mlp --epochs 1")
    folder = team.runs[0].path

    def refuse_cleaning():
        capsys.readouterr()
        return refused(capsys, main("clean team.json --run_name bonn"))

    assert "has no owner's run" in refuse_cleaning()
    team.finish()
    assert "has not ended" in refuse_cleaning()
    team.finish("train")
    assert "not scored yet" in refuse_cleaning()
    team.finish("score")
    mailboxes = Mailboxes(folder / "mailboxes", team.team.digest, 2, 0, 100)
    mailboxes.put(Label(Place(3, 9, 0), 0, 1), 4, [b"last"])
    assert "graz may still need" in refuse_cleaning()
    mailboxes.note_position(1, Place(3, 9, 1))
    mailboxes.close()

    names = {path.name for path in folder.iterdir()}
    assert main("clean team.json --run_name bonn") == 0
    assert "no longer possible: 'train', 'score' and 'prune'" in capsys.readouterr().out
    assert {path.name for path in folder.iterdir()} == names - {"journal", "mailboxes"}
    assert "deleted by 'clean'" in str(team.run("train", owners=[0])[0])
