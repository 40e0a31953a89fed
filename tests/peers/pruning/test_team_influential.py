"""A team keeps the influential samples by the simulation's rule."""

import numpy as np
import pandas as pd
import pytest

from decentralized.peers.owner_pruning import publish_pruning
from decentralized.pruning.rules import influential, triage
from tests.command import load
from tests.peers.pruning.test_team_pruning import HALF, ask, make_animals, train_team

pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("ignore:the model always gives the same")]


def prune_half(folder, monkeypatch, checked):
    """Return the team, what its first owner prints, and the arguments of each call of the rule."""
    calls = []
    place_influential = triage.place_influential
    monkeypatch.setattr(triage, "place_influential", lambda *given: calls.append(given) or place_influential(*given))
    monkeypatch.setattr(influential, "FEWEST_SAMPLES", 100)
    team = train_team(folder, [make_animals(k, checked, is_confused=False) for k in range(3)])
    owners = team.finish(ask(HALF))
    return team, publish_pruning(owners[0], HALF), sorted(calls, key=lambda call: call[0].worker.iloc[0])


def test_the_owners_choose_as_one_call_on_all_their_arrays_would(tmp_path, monkeypatch):
    team, lines, calls = prune_half(tmp_path, monkeypatch, checked=31)
    assert any(line.startswith("triage kept the most influential samples") for line in lines)
    assert {share for _, share, _ in calls} == {0.5}
    evidence = pd.concat([call[0] for call in calls], ignore_index=True)
    places_m = triage.place_influential(evidence, 0.5)
    for k, run in enumerate(team.runs):
        own_places = places_m[evidence.worker == k]
        scores = evidence.score[evidence.worker == k][own_places > np.median(own_places)]
        removed = load(run.path / HALF.name / "selection.json")["removed"]
        assert sorted(removal["score"] for removal in removed) == sorted(scores)


def test_a_team_without_folds_keeps_the_cover(tmp_path, monkeypatch):
    _, lines, calls = prune_half(tmp_path, monkeypatch, checked=5)
    assert not calls and any(line.startswith("triage kept a representative subset") for line in lines)
