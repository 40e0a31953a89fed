"""The team that tests/released/corrected_team.py has stored opens in every later version."""

import shutil

import pytest

import decentralized as dl
from decentralized.peers.__main__ import main
from decentralized.visualization.report import write_report
from tests import ROOT
from tests.extras.checked.cheap_tables import make_animals
from tests.peers.teams import SmallTeam
from tests.released.corrected_team import NAMES

STORED = sorted(ROOT.glob("tests/released/*/corrected"))


def test_a_corrected_team_is_stored():
    assert STORED


@pytest.mark.slow
@pytest.mark.parametrize("stored", STORED, ids=lambda path: path.parent.name)
def test_the_corrected_model_predicts(stored):
    _, true = make_animals(240, seed=0)
    assert (dl.open(stored / "second_bonn").predict(stored / "bonn.csv") == true).mean() > 0.95


@pytest.mark.slow
@pytest.mark.parametrize("stored", STORED, ids=lambda path: path.parent.name)
def test_a_new_team_applies_the_stored_suggestions_and_scores_without_naming_them_again(stored, tmp_path):
    folder = shutil.copytree(stored, tmp_path / "corrected")
    assert main(["next", folder / "first.json", "--out", folder / "third.json"]) == 0
    team = SmallTeam.open_stored(folder, "third.json", NAMES, run_prefix="third_")
    team.own_flags = {0: {"checked_labels": "expert", "corrections": str(folder / "first_bonn/label_check.csv")}}
    team.finish("train")
    team.own_flags = {}
    team.finish("score")
    assert len(team.read_scores([0])) == 120
    assert "The samples that helped most" in write_report(team.runs[0].path).read_text()
    _, true = make_animals(240, seed=0)
    assert (dl.open(team.runs[0].path).predict(team.paths[0]) == true).mean() > 0.95
