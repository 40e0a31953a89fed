"""The team that tests/released/corrected_team.py has stored opens in every later version."""

import shutil

import pytest
import safetensors.torch
import torch

import decentralized as dl
from decentralized.peers.links.owner_keys import read_key
from decentralized.peers.team_file import read_team
from decentralized.utils.stored.folder_reader import RunFolder
from decentralized.visualization.report import write_report
from tests import ROOT
from tests.data.checked.cheap_tables import make_animals
from tests.peers.memory_links import make_memory_links
from tests.peers.teams import SmallTeam
from tests.released.corrected_team import NAMES

STORED = sorted(ROOT.glob("tests/released/*/corrected"))


def test_a_corrected_team_is_stored():
    assert STORED


def open_second_training(folder):
    for key in folder.glob("keys/*.key"):
        key.chmod(0o600)
    team = SmallTeam.__new__(SmallTeam)
    team.team = read_team(folder / "second.json")
    team.names = NAMES
    team.keys = [read_key(folder / "keys" / f"{name}.key") for name in NAMES]
    team.paths = [folder / f"{name}.csv" for name in NAMES]
    team.runs = [RunFolder(folder / f"second_{name}") for name in NAMES]
    team.links = make_memory_links(len(NAMES))
    return team


@pytest.mark.slow
@pytest.mark.parametrize("stored", STORED, ids=lambda path: path.parent.name)
def test_the_owners_score_and_predict_without_naming_the_corrections_again(stored, tmp_path):
    team = open_second_training(shutil.copytree(stored, tmp_path / "corrected"))
    team.finish("score")
    assert len(team.read_scores([0])) == 120
    assert "The samples that helped most" in write_report(team.runs[0].path).read_text()
    _, true = make_animals(240, seed=0)
    assert (dl.open(team.runs[0].path).predict(team.paths[0]) == true).mean() > 0.95


@pytest.mark.slow
@pytest.mark.parametrize("stored", STORED, ids=lambda path: path.parent.name)
def test_the_stored_suggestions_give_the_stored_model(stored, tmp_path):
    folder = shutil.copytree(stored, tmp_path / "corrected", ignore=shutil.ignore_patterns("second_*", "*.budget"))
    team = open_second_training(folder)
    team.own_flags = {0: {"checked_labels": "expert", "corrections": str(folder / "first_bonn/label_check.csv")}}
    team.finish("train")
    now, then = (safetensors.torch.load_file(one / "second_bonn/stage1/model.safetensors") for one in (folder, stored))
    torch.testing.assert_close(now, then, rtol=0, atol=1e-5)
