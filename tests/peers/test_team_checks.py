"""What owners claim is checked: their starting networks, their defaults, their masked sums and their model files."""

import threading

import numpy as np
import pytest
import torch

from decentralized.peers.exchange.journal import Journal
from decentralized.peers.exchange.masks import COUNTS, STATISTICS, TENSORS
from decentralized.peers.exchange.pools import Disagreement, LocalPool
from decentralized.peers.exchange.post import AGREE, TRAIN
from decentralized.peers.learning import team_checks
from decentralized.peers.page import describe_result
from decentralized.peers.team_file import read_team
from decentralized.training.protocols import ridge
from decentralized.utils.args import Config
from decentralized.utils.errors import UsageError
from tests.peers import teams
from tests.peers.teams import Killed, SmallTeam, make_patients, write_images

pytestmark = [
    pytest.mark.usefixtures("bare_results"),
    pytest.mark.filterwarnings("ignore:the model always gives the same prediction"),  # after so few rounds
]
SGD = "--model mlp --epochs 1 --batch_size 16"
NETWORK = """
from torch import nn

def build(outputs, shape):
    body = nn.Linear(shape[-1], 16)
    nn.init.trunc_normal_(body.weight, std=0.5)
    return nn.Sequential(nn.Flatten(), body, nn.Softsign(), nn.Linear(16, outputs))
"""


@pytest.fixture
def here(monkeypatch):
    """Return an object whose ``name`` is that of the owner in whose thread it is read."""
    owner = threading.local()
    join_team = teams.join_team

    def join_as(team, key, *others):
        owner.name = key.name
        return join_team(team, key, *others)

    monkeypatch.setattr(teams, "join_team", join_as)
    return owner


def make_team(folder, flags=SGD):
    return SmallTeam(folder, [make_patients(k) for k in range(2)], flags)


def make_team_with_code(folder, flags):
    (folder / "net.py").write_text(NETWORK)
    code = f"{folder}/net.py:build"
    return make_team(folder, f"--model {code} {flags}"), [code]


def change_first_weights(monkeypatch, is_changed):
    """Draw other first weights from the same seed, as another version of PyTorch may."""
    draw = torch.nn.init.trunc_normal_
    monkeypatch.setattr(
        torch.nn.init,
        "trunc_normal_",
        lambda tensor, std: torch.nn.init.normal_(draw(tensor), std=std) if is_changed() else draw(tensor, std=std),
    )


@pytest.mark.slow
@pytest.mark.parametrize("flags", ["--protocol ridge", "--epochs 1"])
def test_owners_that_draw_other_first_weights_are_stopped(tmp_path, monkeypatch, here, flags):
    team, code = make_team_with_code(tmp_path, flags)
    change_first_weights(monkeypatch, lambda: here.name == "graz")
    for error in team.run("train", code=code):
        assert isinstance(error, Disagreement)
        assert f"starting networks of bonn (PyTorch {torch.__version__}) and graz" in str(error)
    assert not team.read_models()


@pytest.mark.slow
def test_owners_whose_networks_compute_differently_are_stopped(tmp_path, monkeypatch, here):
    """The weights and the file of the network are equal, but something that it imports is not."""
    team, code = make_team_with_code(tmp_path, "--epochs 1")
    monkeypatch.setattr(torch.nn.Softsign, "forward", lambda _, x: x.relu() if here.name == "graz" else x.tanh())
    assert all("differ in their answers" in str(error) for error in team.run("train", code=code))


@pytest.mark.slow
def test_a_network_that_has_changed_during_the_run_is_refused_before_anything_is_sent(tmp_path, monkeypatch):
    team, code = make_team_with_code(tmp_path, "--epochs 1")
    team.finish("train", code=code)
    change_first_weights(monkeypatch, lambda: True)
    exchanges = []
    [error] = team.run("score", owners=[0], code=code, watch=lambda *seen: exchanges.append(seen))
    assert "your starting network has changed since the owners agreed" in str(error)
    assert not exchanges
    monkeypatch.undo()
    team.finish("score", code=code)
    assert team.read_scores().any()


def test_rounding_is_no_difference_between_networks():
    def describe(*sums):
        return team_checks.Network("", "", "", {"answers": list(sums)})

    assert team_checks.find_difference(describe(3.0, 0.0), describe(3.001, 0.002), team_checks.TOLERANCE) is None
    assert team_checks.find_difference(describe(3.0, 0.0), describe(3.0, 0.5), team_checks.TOLERANCE) == "answers"
    assert team_checks.find_difference(describe(3.0, 0.0), describe(3.0), team_checks.TOLERANCE) == "answers"


@pytest.mark.slow
def test_another_default_is_noticed_when_owners_agree_and_when_one_resumes(tmp_path, monkeypatch, here):
    upgraded = {"graz"}
    list_values = Config.changing_results

    def list_upgraded_values(config):
        return list_values(config) | ({"momentum": 0.123} if getattr(here, "name", "") in upgraded else {})

    team = make_team(tmp_path)
    monkeypatch.setattr(Config, "changing_results", list_upgraded_values)
    assert all("disagree on --momentum" in str(error) for error in team.run("train"))
    upgraded.clear()
    team.finish("train")
    upgraded.add("graz")
    assert "--momentum is 0.123 now" in str(team.run("score", owners=[1])[0])


@pytest.mark.slow
def test_owners_claim_one_file_only_after_comparing_it(tmp_path, monkeypatch, here):
    team = make_team(tmp_path)
    team.finish("train")
    assert "(all owners have this file)" in "\n".join(describe_result(team.runs[0])[0])

    team.begin_anew()
    mean = "decentralized.peers.exchange.peer_fleet.PeerFleet.consensus"
    monkeypatch.setattr(mean, lambda fleet: fleet.all_rows().mean(0, keepdim=True) * (1 + 1e-6 * fleet.post.me))
    team.finish("train")
    assert len(team.read_models()) == 2
    assert "(not the same file at graz: " in "\n".join(describe_result(team.runs[0])[0])
    assert "(not the same file at bonn: " in "\n".join(describe_result(team.runs[1])[0])


@pytest.mark.parametrize("form", [COUNTS, TENSORS, STATISTICS])
def test_the_check_word_fits_a_sum_and_no_damaged_one(form):
    vectors = [form.append_check_word(form.encode(np.array([k, -7.0 * k, 1e8]), 3)) for k in range(3)]
    mask = form.draw_mask(b"secret", "place", 4)
    assert form.is_intact((vectors[0] + mask) + (vectors[1] - mask) + vectors[2], 3)
    assert not form.is_intact(vectors[0] + mask + vectors[1] + vectors[2], 3)
    assert not form.is_intact(vectors[0] + vectors[1], 3)
    vectors[1][0] += 1
    assert not form.is_intact(sum(vectors), 3)


def test_masks_that_do_not_cancel_are_noticed(tmp_path, monkeypatch):
    team = make_team(tmp_path)
    monkeypatch.setattr(type(team.keys[0]), "derive_secret", lambda key, *_: key.name.encode())
    errors = [error for error in team.run("train") if isinstance(error, UsageError)]
    assert errors
    assert all("the masks of a sum do not cancel" in str(error) for error in errors)


@pytest.mark.slow
def test_a_damaged_stored_contribution_is_not_sent(tmp_path):
    team = make_team(tmp_path, "--model linear --protocol ridge")
    sent_places = []

    def damage(k, moment, place, messages, senders):
        if (k, moment, place.phase) != (0, "before", TRAIN):
            return
        sent_places.append(place)
        [path] = Journal(team.runs[0].path / "journal").folder.glob(f"{TRAIN}/*.own")
        data = bytearray(path.read_bytes())
        data[3] ^= 1
        path.write_bytes(data)
        raise Killed

    assert "your stored part of a masked sum" in str(team.run("train", watch=damage)[0])
    assert len(sent_places) == 1
    assert Journal(team.runs[0].path / "journal").position.phase == AGREE


def test_statistics_hold_the_square_of_every_float32():
    limits = np.finfo(np.float32)
    squares = np.square(np.array([limits.smallest_subnormal, 1e-16, 1.0, limits.max], np.float32), dtype=np.float64)
    assert LocalPool(["bonn", "graz"]).add([squares, squares]).tolist() == (2 * squares).tolist()


@pytest.mark.slow
def test_scores_survive_where_the_model_is_sure(tmp_path, monkeypatch):
    choose_scale = ridge.choose_scale
    monkeypatch.setattr(ridge, "choose_scale", lambda solution: 4 * choose_scale(solution))  # a surer model
    folders = [write_images(tmp_path / f"images{k}", ["a", "b"], count=60, seed=k) for k in range(3)]
    team = SmallTeam(tmp_path, folders, "--protocol ridge --model cnn")
    scores_n = team.simulate().scores_n
    monkeypatch.setattr(LocalPool, "add_for_each", lambda self, parts, form: np.sum(parts, axis=0))  # in float64
    exact_n = team.simulate().scores_n
    assert 0 < exact_n.abs().max() < 2**-32
    assert (scores_n - exact_n).norm() < 1e-6 * exact_n.norm()


def test_a_value_of_the_wrong_type_in_a_team_file_names_its_line(tmp_path):
    path = make_team(tmp_path).team.path
    lines = path.read_text().replace('"batch_size": 16', '"batch_size": "l6"').splitlines()
    path.write_text("\n".join(lines))
    [number] = [number for number, line in enumerate(lines, start=1) if '"l6"' in line]
    with pytest.raises(UsageError, match=f"line {number}: batch_size is 'l6'"):
        read_team(path)
