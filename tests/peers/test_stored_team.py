"""The team that a released version has stored (tests/released/store.py) opens, and its owners can still be scored."""

import shutil
from types import SimpleNamespace

import numpy as np
import pandas as pd
import pytest
import safetensors.torch
import torch

import decentralized as dl
from decentralized.peers.__main__ import main
from decentralized.peers.owner_pruning import prune_together
from decentralized.peers.pruning.pruning_request import Pruning
from decentralized.peers.team_file import read_team
from decentralized.utils.stored.folder_reader import RunFolder
from decentralized.visualization.report import write_report
from tests import ROOT
from tests.peers.memory_links import make_memory_links
from tests.peers.teams import SmallTeam

STORED = sorted(ROOT.glob("tests/released/*/team"))


@pytest.fixture(params=STORED, ids=lambda path: path.parent.name)
def folder(request, tmp_path):
    return shutil.copytree(request.param, tmp_path / "team")


def test_a_team_is_stored():
    assert STORED


@pytest.mark.fast_cases(1)
def test_the_team_file_gives_the_stored_model(folder):
    data = [f"{name}={folder / name}.csv" for name in ("north", "south")]
    assert main(["simulate", folder / "team.json", *data, "--results_dir", folder, "--run_name", "again"]) == 0
    now, then = (safetensors.torch.load_file(folder / name / "model.safetensors") for name in ("again", "north/stage1"))
    torch.testing.assert_close(now, then, rtol=0, atol=1e-5)


@pytest.mark.slow
def test_owners_score_and_prune_from_their_stored_journals(folder):
    """Private keys are not stored, so the owners get a secret for their masks."""
    team = SmallTeam.__new__(SmallTeam)
    team.team, team.links = read_team(folder / "team.json"), make_memory_links(2)
    team.names = team.team.names
    team.keys = [SimpleNamespace(name=name, derive_secret=lambda *_: b"secret") for name in team.names]
    team.paths, team.runs = [folder / f"{name}.csv" for name in team.names], [RunFolder(folder / n) for n in team.names]
    team.finish("train", "score")
    then = pd.read_csv(folder / "simulated" / "scores.csv").score
    np.testing.assert_allclose(team.read_scores(), then, rtol=0, atol=1e-3 * then.abs().max())
    assert "The samples that harmed most" in write_report(folder / "south").read_text()
    assert set(dl.open(folder / "south").predict(folder / "north.csv")) <= {"ill", "well"}
    team.finish(lambda owner: prune_together(owner, Pruning("if", "0.6")))
    assert len({(run.path / "pruning_if_0.6" / "model.safetensors").read_bytes() for run in team.runs}) == 1
