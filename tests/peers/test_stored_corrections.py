"""The team that tests/released/corrected_team.py has stored opens in every later version."""

import shutil

import pytest
import safetensors.torch
import torch

import decentralized as dl
from decentralized.visualization.report import write_report
from tests import ROOT
from tests.data.checked.cheap_tables import make_animals
from tests.peers.teams import SmallTeam
from tests.released.corrected_team import NAMES

STORED = sorted(ROOT.glob("tests/released/*/corrected"))


def test_a_corrected_team_is_stored():
    assert STORED


def open_second_training(folder):
    return SmallTeam.open_stored(folder, "second.json", NAMES, run_prefix="second_")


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
