"""The teams that tests/released/masked_teams.py has stored go on, and spend no budget again."""

import json
import shutil
from collections import defaultdict

import pandas as pd
import pytest
import safetensors.torch
import torch

import decentralized as dl
from decentralized.peers.__main__ import main
from decentralized.peers.exchange.post import TRAIN
from decentralized.peers.private.budget import BudgetFile
from decentralized.visualization.report import write_report
from tests.command import load, read_files
from tests.peers.private.private_teams import PrivateTeam
from tests.peers.stored_teams import copy_team
from tests.released.interrupted_team import OWNERS

COMMITS = "88569aa", "b07667e", "aee58c9", "9291de0", "abdf58b", "94be99e"


@pytest.fixture(params=COMMITS)
def team(request, tmp_path):
    folder = copy_team(f"{request.param}/masked", tmp_path)
    stored = PrivateTeam.open_stored(folder, "private.json", OWNERS)
    stored.budgets = [BudgetFile(folder / "keys" / f"{name}.key") for name in OWNERS]
    stored.sent = defaultdict(set)
    return stored


@pytest.mark.slow
def test_a_finished_run_keeps_its_budget_and_its_model_file(team):
    paths = team.budgets[0].path, team.runs[0].stage1.model_path, team.team.path
    before = [path.read_bytes() for path in paths]
    team.finish(owners=[0])
    assert not team.sent and [path.read_bytes() for path in paths] == before
    assert "epsilon 3" in write_report(team.runs[1].path).read_text()
    assert set(dl.open(team.runs[1].path).predict(team.paths[0])) <= {"sick", "well"}
    assert not list(team.runs[0].path.rglob("workers.csv"))  # a verdict on owners would spend budget


@pytest.mark.slow
@pytest.mark.parametrize("lost", ["*", "summary.json"])
def test_the_journal_of_a_private_owner_gives_its_model_again_and_costs_nothing(team, lost):
    stage, budget = team.runs[0].stage1, team.budgets[0].path.read_bytes()
    stored_model = safetensors.torch.load_file(stage.model_path)
    for path in stage.path.glob(lost):
        shutil.rmtree(path) if path.is_dir() else path.unlink()

    team.finish(owners=[0])
    torch.testing.assert_close(safetensors.torch.load_file(stage.model_path), stored_model)
    assert stage.is_finished and not team.sent and team.budgets[0].path.read_bytes() == budget


@pytest.mark.slow
def test_an_interrupted_run_sends_only_its_remaining_sums_and_is_charged_once(team, monkeypatch):
    monkeypatch.setattr("decentralized.peers.private_run.write_local_results", lambda *_, **__: None)
    budgets = [budget.read() for budget in team.budgets]
    sums = budgets[0].runs[0].sums
    for run, budget in zip(team.runs, team.budgets, strict=True):  # as three sums before the end
        shutil.rmtree(run.stage1.path)
        run.agreed_path.unlink()
        for path in sorted(run.path.glob(f"journal/{TRAIN}/*"))[-3:]:
            path.unlink()
        record = load(budget.path)
        record["runs"][0]["sums"] = sums - 3
        budget.path.write_text(json.dumps(record))
    journal = read_files(team.runs[0].path / "journal")

    team.finish()
    assert {place[:2] for _, place, _ in team.sent} == {(TRAIN, step) for step in range(sums - 3, sums)}
    assert all(len(messages) == 1 for messages in team.sent.values())
    assert journal.items() <= read_files(team.runs[0].path / "journal").items() and len(team.read_models()) == 1
    for then, budget in zip(budgets, team.budgets, strict=True):
        now = budget.read()
        then.runs[0].last_sum = now.runs[0].last_sum  # its noise is secret
        assert now == then


@pytest.mark.slow
@pytest.mark.parametrize("commit", ["9291de0", "abdf58b", "94be99e"])
def test_a_team_with_secure_aggregation_gives_its_model_and_its_scores(commit, tmp_path):
    folder = copy_team(f"{commit}/masked", tmp_path)
    data = [f"{name}={folder / name}.csv" for name in OWNERS]
    assert main(["simulate", folder / "masked.json", *data, "--results_dir", folder, "--run_name", "again"]) == 0
    runs = folder / "again", folder / "simulated"
    now, then = (safetensors.torch.load_file(run / "model.safetensors") for run in runs)
    torch.testing.assert_close(now, then, rtol=0, atol=1e-5)
    now, then = (pd.read_csv(run / "scores.csv")["score"] for run in runs)
    assert (now - then).abs().max() < 1e-3 * then.abs().max()
