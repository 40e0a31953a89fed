"""The team that tests/released/judged_team.py has stored opens in every later version."""

import shutil

import pytest

import decentralized as dl
from decentralized.peers.exchange.post import TURN
from decentralized.peers.pruning import team_judge
from decentralized.visualization.report import write_report
from tests import ROOT
from tests.command import load
from tests.extras.judge.made_up_judge import count_wrong_labels
from tests.peers.pruning.test_team_judge import ask
from tests.peers.teams import SmallTeam
from tests.released.interrupted_team import OWNERS

STORED = sorted(ROOT.glob("tests/released/*/judged_team"))
CORRECTED = "pruning_relabel_by_judge_continued"


@pytest.fixture(params=STORED, ids=lambda path: path.parent.name)
def team(request, tmp_path):
    folder = shutil.copytree(request.param, tmp_path / "team")
    team = SmallTeam.open_stored(folder, "team.json", OWNERS)
    team.paths = [folder / "images" / name for name in OWNERS]
    team.judge = f"hf:{folder / 'judge'}"
    return team


def test_a_judged_team_is_stored():
    assert STORED


@pytest.mark.slow
def test_an_owner_gets_its_correction_again_without_the_others(team):
    lines, folder = {}, team.runs[0].path / CORRECTED
    team.finish(ask(lines, wrong_labels="relabel", check_with=team.judge, is_continued=True), owners=[0])
    assert "of which 12 are yours" in lines[0] and f"model: {folder / 'model.safetensors'}" in lines[0]
    images = sorted(team.paths[0].glob("test/*/*"))
    assert dl.open(folder).predict(images).tolist() == [image.parent.name for image in images]
    assert "accuracy after correcting" in write_report(folder.parent).read_text()


@pytest.mark.slow
def test_the_stored_sums_give_the_stored_corrections_and_do_not_leave_again(team):
    sent_steps = set()

    def keep_step(k, moment, place, messages, senders):
        if moment == "before" and messages and place.phase % TURN == 0:
            sent_steps.add(place.step)

    team.finish(ask(wrong_labels="relabel", check_with=team.judge, epochs=1.0), watch=keep_step)
    assert team_judge.READY in sent_steps and team_judge.SUMS not in sent_steps
    for run in team.runs:
        now = run.path / "pruning_relabel_by_judge_epochs1"
        assert load(now / "selection.json")["corrected"] == load(run.path / CORRECTED / "selection.json")["corrected"]
        assert count_wrong_labels(now) == 0
