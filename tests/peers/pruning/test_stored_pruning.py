"""The pruned team that tests/released/pruned_team.py has stored opens in every later version."""

import shutil

import pandas as pd
import pytest

import decentralized as dl
from decentralized.peers.owner_pruning import prune_together, publish_pruning
from decentralized.peers.pruning.pruning_request import Pruning
from decentralized.storage.later_model import list_later_models
from decentralized.training.prediction.trained_model import open_model
from decentralized.visualization.report import write_report
from tests import ROOT
from tests.command import load
from tests.peers.stored_teams import copy_team
from tests.peers.teams import SmallTeam
from tests.released.interrupted_team import OWNERS

STORED = sorted(ROOT.glob("tests/released/*/pruned"))


def test_a_pruned_team_is_stored():
    assert STORED


@pytest.mark.slow
@pytest.mark.parametrize("stored", STORED, ids=lambda path: path.parent.name)
def test_the_pruned_model_and_its_verdict_open(stored, tmp_path):
    folder = shutil.copytree(stored, tmp_path / "pruned")
    team = SmallTeam.open_stored(folder, "team.json", OWNERS)
    model = open_model(folder / "bonn/pruning_if_auto/model.safetensors")
    predicted = [model.task.names[c] for c in model.predicted(model.decode([str(team.paths[2])]))]
    tests = pd.read_csv(team.paths[2]).assign(predicted=predicted).query("split == 'test'")
    accuracies = load(stored / "lyon/pruning_if_auto/verdict.json")["own"]["accuracies"]
    assert (tests["label"] == tests["predicted"]).mean() == pytest.approx(accuracies[1])

    for path in "lyon/pruning_if_auto", "lyon/pruning_if_auto/model.safetensors":
        run = dl.open(folder / path)
        assert run.predict(team.paths[2]).tolist() == predicted and "better than" in repr(run)
        assert run.summary["test_accuracy"] == accuracies[1]
    assert list_later_models(team.runs[2]) == [folder / "lyon/pruning_if_auto"]
    page = write_report(folder / "lyon").read_text()
    assert "accuracy after pruning" in page and "better than training on all samples" in page


@pytest.mark.slow
@pytest.mark.parametrize("commit", ["9de65e4", "abdf58b", "94be99e"])
def test_the_owners_get_their_results_again_and_prune_further(commit, tmp_path):
    folder = copy_team(f"{commit}/pruned", tmp_path)
    team = SmallTeam.open_stored(folder, "team.json", OWNERS)
    removed = folder / "bonn/pruning_if_auto/removed.csv"
    stored_rows = removed.read_text()
    removed.unlink()

    lines = []
    team.finish(lambda owner: lines.extend(publish_pruning(owner, Pruning("if", "auto"))), owners=[0])
    assert any("better than training on all samples" in line for line in lines)
    assert removed.read_text() == stored_rows

    team.finish(lambda owner: prune_together(owner, Pruning("if", "0.6")))
    assert len({(run.path / "pruning_if_0.6/model.safetensors").read_bytes() for run in team.runs}) == 1
