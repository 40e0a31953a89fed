"""The teams that tests/released/masked_teams.py has stored give the same models in every later version."""

import shutil
from collections import defaultdict

import pandas as pd
import pytest
import safetensors.torch
import torch

import decentralized as dl
from decentralized.peers.__main__ import main
from decentralized.peers.links.owner_keys import read_key
from decentralized.peers.private.budget import BudgetFile
from decentralized.peers.team_file import read_team
from decentralized.utils.stored.folder_reader import RunFolder
from decentralized.visualization.report import write_report
from tests import ROOT
from tests.peers.memory_links import make_memory_links
from tests.peers.private.private_teams import PrivateTeam
from tests.released.interrupted_team import OWNERS

STORED = sorted(ROOT.glob("tests/released/*/masked"))


@pytest.fixture(params=STORED, ids=lambda path: path.parent.name)
def folder(request, tmp_path):
    copy = shutil.copytree(request.param, tmp_path / "masked")
    for key in copy.glob("keys/*.key"):
        key.chmod(0o600)
    return copy


def test_teams_are_stored():
    assert STORED


@pytest.mark.slow
def test_the_journal_of_a_private_owner_gives_its_model_again_and_costs_nothing(folder):
    team = PrivateTeam.__new__(PrivateTeam)
    team.team = read_team(folder / "private.json")
    team.names = OWNERS
    team.keys = [read_key(folder / "keys" / f"{name}.key") for name in OWNERS]
    team.budgets = [BudgetFile(folder / "keys" / f"{name}.key") for name in OWNERS]
    team.paths = [folder / f"{name}.csv" for name in OWNERS]
    team.runs = [RunFolder(folder / name) for name in OWNERS]
    team.links = make_memory_links(len(OWNERS))
    team.sent = defaultdict(set)
    stored_model = safetensors.torch.load_file(team.runs[0].stage1.model_path)
    shutil.rmtree(team.runs[0].stage1.path)

    team.finish(owners=[0])
    torch.testing.assert_close(safetensors.torch.load_file(team.runs[0].stage1.model_path), stored_model)
    assert not team.sent and team.budgets[0].read().spent == pytest.approx(3)
    assert "epsilon 3" in write_report(team.runs[1].path).read_text()
    assert set(dl.open(team.runs[1].path).predict(team.paths[0])) <= {"sick", "well"}


@pytest.mark.slow
def test_a_team_with_secure_aggregation_gives_its_model_and_its_scores(folder):
    data = [f"{name}={folder / name}.csv" for name in OWNERS]
    assert main(["simulate", folder / "masked.json", *data, "--results_dir", folder, "--run_name", "again"]) == 0
    runs = folder / "again", folder / "simulated"
    now, then = (safetensors.torch.load_file(run / "model.safetensors") for run in runs)
    torch.testing.assert_close(now, then, rtol=0, atol=1e-5)
    now, then = (pd.read_csv(run / "scores.csv")["score"] for run in runs)
    assert (now - then).abs().max() < 1e-3 * then.abs().max()
