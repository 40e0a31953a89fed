"""The owners of a table of default length end with the team's best round."""

import pytest
import torch

import decentralized as dl
from decentralized.extras.tables import table_defaults
from decentralized.peers.exchange.post import FINISH
from decentralized.peers.owner_pruning import prune_together
from decentralized.peers.pruning.pruning_request import Pruning
from decentralized.training.storage import checkpoint
from tests.command import load, metrics, summary
from tests.peers.teams import Killed, SmallTeam
from tests.peers.test_same_bits import check_same_bits
from tests.training.measuring.test_keep_best import make_table

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("bare_results")]
EPOCHS, ROUNDS = 12, 24
FLAGS = "--model mlp_table --lr 0.02"


@pytest.fixture(autouse=True)
def short_default(monkeypatch):
    monkeypatch.setattr(table_defaults, "choose_table_epochs", lambda *_: EPOCHS)


def make_team(folder, flags=FLAGS, **terms):
    table = make_table(0.25).sample(frac=1, random_state=0)
    return SmallTeam(folder, [table.iloc[k::3] for k in range(3)], flags, **terms)


def read_rounds(team):
    return {(summary(run.stage1.path)["rounds"], summary(run.stage1.path)["rounds_trained"]) for run in team.runs}


@pytest.mark.parametrize("terms", [{}, {"secure_aggregation": False}], ids=["masks", "open"])
def test_owners_and_their_simulation_agree_on_an_earlier_round(tmp_path, terms):
    team = make_team(tmp_path, **terms)
    check_same_bits(team)
    [(best, trained)] = read_rounds(team)
    assert best < trained == ROUNDS == metrics(team.runs[0].stage1.path)[-1]["round"]
    run = dl.open(team.runs[0].path)
    pairs = zip(run.workers[0].model.parameters(), run.model.parameters(), strict=True)
    assert all(torch.allclose(own, common, atol=1e-5) for own, common in pairs)  # three owners average all


def test_given_epochs_keep_the_last_round(tmp_path):
    team = make_team(tmp_path, f"{FLAGS} --epochs {EPOCHS}")
    team.finish("train")
    assert read_rounds(team) == {(ROUNDS, ROUNDS)}


def test_owners_without_scores_survive_kills_at_the_end(tmp_path):
    team = make_team(tmp_path, has_scores=False)
    kills = {(0, "received", 0), (1, "written", 0), (2, "before", 1)}

    def kill_once(k, moment, place, *_):
        if place.phase == FINISH and (k, moment, place.step) in kills:
            kills.remove((k, moment, place.step))
            raise Killed

    owners = team.finish("train", watch=kill_once, flags={"checkpoint_every": 1})
    assert not kills and len(team.read_models()) == 1
    assert torch.equal(torch.cat([owner.fleet.rows_RD for owner in owners]), team.simulate().fleet.rows_RD)


def test_a_finished_run_ends_anew_without_an_owner(tmp_path):
    team = make_team(tmp_path, secure_aggregation=False)
    team.finish("train")
    owners = team.finish("train", "score", owners=[0, 1], without=["lyon"])
    [best] = {summary(run.stage1.path)["rounds"] for run in team.runs[:2]}
    assert best == owners[0].job.best_round < ROUNDS and team.read_scores([0, 1]).any()
    assert summary(team.runs[0].stage1.path)["team"]["without"] == ["lyon"]


def test_a_round_whose_state_is_lost_is_not_chosen(tmp_path):
    team = make_team(tmp_path)
    folder = team.runs[0].stage1.trajectory_path

    def delete_states(k, moment, place, *_):
        if k == 0 and place.step == 2 * ROUNDS - 1:
            checkpoint.delete(checkpoint.stored(folder))

    team.finish("train", watch=delete_states)
    assert read_rounds(team) == {(ROUNDS, ROUNDS)}


@pytest.mark.filterwarnings("ignore:scores of 'if' may be")
def test_a_pruning_starts_from_the_best_round_and_trains_the_whole_length(tmp_path):
    team, pruning = make_team(tmp_path), Pruning("if", "0.5")
    team.finish("train")
    team.finish(lambda owner: prune_together(owner, pruning))
    folder = team.runs[0].path / pruning.name
    stage1_loss = load(folder / "verdict.json")["own"]["losses"][0]
    assert stage1_loss == pytest.approx(summary(team.runs[0].stage1.path)["test_loss"], rel=1e-4)
    for name in ("pruned", "random"):
        assert metrics(folder / name)[-1]["round"] == ROUNDS
        assert load(folder / name / "config.json")["config"]["keep_best"]
