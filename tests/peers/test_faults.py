"""Faults lose nothing: owners that are killed, that are left out of rounds, and that never return."""

import errno

import numpy as np
import pytest
import torch
from scipy import sparse

from decentralized.attribution.cascade import differentiate_run
from decentralized.attribution.method import score_samples
from decentralized.peers.exchange.journal import Journal
from decentralized.peers.exchange.post import AGREE, FINISH, SCORE, TRAIN
from decentralized.peers.learning.team_result import find_stretches
from decentralized.peers.page import describe_result, describe_scores
from decentralized.scoring.recorded_run import RecordedRun
from decentralized.storage.folder_reader import RunFolder
from decentralized.training.protocols.gossip import Gossip
from decentralized.utils.registry import PROTOCOLS
from decentralized.visualization.report import write_report
from tests.peers.teams import Killed, SmallTeam, make_patients

pytestmark = [
    pytest.mark.usefixtures("bare_results"),
    pytest.mark.filterwarnings("ignore:the model always gives the same prediction"),  # after so few rounds
]
FLAGS = "--model mlp_smooth --epochs 3 --batch_size 16 --ignore_columns pulse"  # 9 rounds of three owners
EVERY_OTHER = {"checkpoint_every": 2}


def make_team(folder, flags=FLAGS, count=3, **terms):
    return SmallTeam(folder, [make_patients(k) for k in range(count)], flags, **terms)


@pytest.mark.ci_every(3)
@pytest.mark.slow
@pytest.mark.parametrize("flags", [FLAGS, f"{FLAGS} --protocol scaffold", "--model linear --protocol ridge"])
def test_owners_that_are_killed_at_every_point_of_every_state_end_with_the_same_bits(tmp_path, flags):
    team, seen = make_team(tmp_path, flags), set()

    def kill(k, moment, place, messages, senders):
        is_due = (place.phase, k, moment) not in seen and k == (place.step + place.index) % 3
        if is_due and (place.phase != TRAIN or place.step > 4 or "ridge" in flags) and (k != 2 or place.phase):
            seen.add((place.phase, k, moment))
            raise Killed

    team.finish("train", "score", watch=kill, flags=EVERY_OTHER)
    points = {(phase, moment) for phase, _, moment in seen}
    assert len(points) == 4 * 3, points
    simulated = team.simulate()
    assert np.array_equal(team.read_scores(), simulated.scores_n[simulated.job.train_ids].numpy())
    assert len(team.read_models()) == 1


@pytest.mark.slow
def test_a_finished_owner_needs_nobody_and_changes_nothing(tmp_path):
    team = make_team(tmp_path, count=2)
    team.finish("train", "score")

    def read_results():
        return {
            path: path.read_bytes()
            for path in team.runs[0].path.rglob("*")
            if path.is_file() and path.name != "owner.json"
        }

    before, exchanges = read_results(), []
    team.finish("train", "score", owners=[0], watch=lambda *seen: exchanges.append(seen))
    assert read_results() == before and not exchanges

    team.write(0, make_patients(0).assign(age=lambda table: table.age + 1))
    assert "have changed since the owners agreed: restore" in str(team.run("train", owners=[0])[0])


@pytest.mark.slow
def test_a_full_disk_and_a_damaged_journal_are_lines(tmp_path, monkeypatch):
    team = make_team(tmp_path, count=2)

    def fill_disk(k, moment, place, messages, senders):
        if (k, moment, place.phase, place.step) == (0, "received", TRAIN, 7):
            monkeypatch.setattr("os.replace", lambda *_: (_ for _ in ()).throw(OSError(errno.ENOSPC, "No space")))

    links = team.links
    assert "Free some disk space, and repeat the same command" in str(team.run("train", watch=fill_disk)[0])
    monkeypatch.undo()
    team.links, links[0]._board.is_aborted = links, False  # mailboxes outlast their owners
    owners = team.finish("train")
    assert torch.equal(torch.cat([owner.fleet.rows_RD for owner in owners]), team.simulate().fleet.rows_RD)
    entry = team.runs[0].path / "journal" / str(AGREE) / "00000000-1"
    entry.write_bytes(entry.read_bytes()[:-1])
    assert "is missing or damaged" in str(team.run("score", owners=[0])[0])


@pytest.mark.slow
def test_scores_are_exact_where_one_end_or_both_leave_out_an_exchange(tmp_path, monkeypatch):
    """The reference is the simulation with the matrices that were really applied."""
    team, rng = make_team(tmp_path, f"{FLAGS} --dtype float64", count=4, skip_after=5.0), np.random.default_rng(0)
    is_lost = rng.random((12, 4, 4)) < 0.3

    def lose(k, moment, place, messages, senders):
        if moment == "received" and place.phase == TRAIN:
            for j in np.flatnonzero(is_lost[place.step // 2, k]):
                messages.pop(j, None)

    owners, job = team.finish("train", "score", watch=lose), team.simulate().job

    class Lossy(Gossip):
        def mixing(self, job, r):
            W = job.topology.mixing(r).toarray() * ~is_lost[r]
            return sparse.csr_array(W + np.diag(1 - W.sum(1)))

    monkeypatch.setitem(PROTOCOLS, "gossip", Lossy)
    run = RecordedRun(job, Lossy().rounds(job))
    assert torch.allclose(run.final(), torch.cat([owner.fleet.rows_RD for owner in owners]), rtol=0, atol=1e-14)
    exact = score_samples("cascade", run)[job.train_ids].numpy()
    assert np.abs(team.read_scores() - exact).max() < 1e-8 * np.abs(exact).max()  # masked sums have 32 bits
    rounds = np.flatnonzero(is_lost[: run.rounds, 0, 1])
    for run in team.runs:
        assert f"bonn left out graz in {len(rounds)} rounds ({rounds[0] + 1}" in "\n".join(describe_result(run)[1])
    assert "bonn left out graz" in write_report(team.runs[3].path).read_text()


@pytest.mark.ci_every(3)
@pytest.mark.slow
@pytest.mark.parametrize("phase, step", [(TRAIN, 13), (FINISH, 0), (SCORE, 3)])
def test_the_others_finish_without_an_owner_that_never_returns(tmp_path, phase, step):
    team = make_team(tmp_path, secure_aggregation=False)

    def leave(k, moment, place, messages, senders):
        if k == 2 and place[:2] == (phase, step):
            raise ConnectionError

    links = team.links
    assert isinstance(team.run("train", "score", watch=leave)[2], ConnectionError)
    team.links, links[0]._board.is_aborted = links, False
    team.finish("train", "score", owners=[0, 1], without=["lyon"])
    team.finish("train", "score", owners=[0, 1])  # the choice is remembered
    assert len({run.stage1.model_path.read_bytes() for run in team.runs[:2]}) == 1
    assert "the run was finished without lyon" in describe_result(team.runs[0])[1]
    assert "approximate, without lyon" in describe_scores(team.runs[1])
    job = team.simulate().job  # with lyon's part of the recursion, for the models and validation samples of the others
    run = RecordedRun(job, 9)
    with run.judged_by(torch.cat([share.val_ids for share in job.shares[:2]])):
        gradient_ND = run.validation_gradient(run.final())[1] * torch.tensor([[0.5], [0.5], [0.0]])
    exact = -(differentiate_run(run, gradient_ND) * run.sample_weights_n)[torch.cat(job.shards[:2])]
    assert np.corrcoef(team.read_scores([0, 1]), exact)[0, 1] > 0.8


@pytest.mark.slow
def test_only_gossip_on_an_undirected_graph_goes_on_without_an_owner(tmp_path):
    team = make_team(tmp_path / "d2", f"{FLAGS} --protocol d2")
    assert "--without needs plain --protocol gossip" in str(team.run("train", owners=[0], without=["lyon"])[0])
    team = make_team(tmp_path / "directed", f"{FLAGS} --mode exponential", count=4, skip_after=5.0)
    assert any("--skip_after needs an undirected graph" in str(error) for error in team.run("train"))


def test_stretches_of_rounds_are_counted_from_one():
    assert find_stretches({0, 1, 2, 5, 7, 8}) == [1, 3, 6, 6, 8, 9] and find_stretches([]) == []


def test_an_owner_that_greets_from_a_new_folder_is_noticed(tmp_path):
    """Its first greeting is still in the mailboxes, so the owners would draw different masks."""
    team = make_team(tmp_path, count=2)

    def lose_folder(k, moment, place, messages, senders):
        if (k, moment, place) == (1, "received", (AGREE, 0, 0)) and not (tmp_path / "lost").exists():
            team.runs[1].path.rename(tmp_path / "lost")
            team.runs[1] = RunFolder(tmp_path / "new")
            raise Killed

    assert all("one has begun in a new folder" in str(error) for error in team.run(watch=lose_folder))
    assert 40 < team.finish()[0].job.dataset.reading["columns"][0]["scales"][0][0] < 60


@pytest.mark.slow
def test_scores_survive_a_kill_while_the_journal_is_cleared_and_a_later_loss_of_an_owner(tmp_path, monkeypatch):
    team, delete_before = make_team(tmp_path, secure_aggregation=False), Journal.delete_before

    def delete_one(journal, place):
        monkeypatch.setattr(Journal, "delete_before", delete_before)
        delete_before(journal, place._replace(step=1, index=0))
        raise Killed

    monkeypatch.setattr(Journal, "delete_before", delete_one)
    owners, exact = team.finish("train", "score"), team.read_scores()
    assert all(len(owner.post.journal.list_places(SCORE)) == 1 for owner in owners)
    team.finish("score", owners=[0, 1], without=["lyon"])
    assert np.array_equal(team.read_scores(), exact) and "approximate" not in describe_scores(team.runs[0])
