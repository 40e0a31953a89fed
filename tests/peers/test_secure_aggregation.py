"""A team masks its rounds wherever it can. No owner then sends its row, and the results are those of the simulation."""

import json

import numpy as np
import pytest
import torch

from decentralized.peers.exchange.masked_rounds import read_mean_weights
from decentralized.peers.exchange.masks import TENSORS
from decentralized.peers.exchange.peer_fleet import PeerFleet
from decentralized.peers.exchange.post import TRAIN
from decentralized.peers.links.owner_keys import make_key
from decentralized.peers.team_file import configure_owner, describe_team, make_next_team, make_team, read_team
from decentralized.utils.errors import UsageError
from tests.peers.teams import Killed, SmallTeam, make_patients, write_images
from tests.peers.test_same_bits import SGD, check_same_bits

pytestmark = [
    pytest.mark.usefixtures("bare_results"),
    pytest.mark.filterwarnings("ignore:the model always gives the same prediction"),
]


def make_masked_team(folder, flags=SGD):
    return SmallTeam(folder, [make_patients(k) for k in range(3)], flags)


@pytest.fixture(scope="module")
def cards(tmp_path_factory):
    folder = tmp_path_factory.mktemp("keys")
    return [make_key(f"owner{k}", None if k else "127.0.0.1:7400", folder).card for k in range(17)]


def read_line(team):
    [line] = [line for line in describe_team(read_team(team.path)) if line.startswith("masks ")]
    return line


@pytest.fixture
def no_open_rows(monkeypatch):
    """Fail where an owner sends a row without a mask."""
    monkeypatch.setattr(PeerFleet, "_exchange_rows", lambda *_, **__: pytest.fail("a row was sent in the open"))


@pytest.mark.ci_every(2)
@pytest.mark.slow
@pytest.mark.parametrize(
    "flags",
    [
        "--epochs 2",
        f"{SGD} --local_steps 2 --final_average",
        f"{SGD} --protocol qg",
        f"{SGD} --protocol fedavg --server_momentum 0.5",
        f"{SGD} --protocol fedprox",
        f"{SGD} --protocol scaffold",
        f"{SGD} --protocol diloco --local_steps 2",
    ],
)
def test_models_and_scores_have_the_bits_of_the_simulation(tmp_path, no_open_rows, flags):
    owners = check_same_bits(make_masked_team(tmp_path, flags))
    assert all(torch.equal(owner.fleet.rows_RD, owners[0].fleet.rows_RD) for owner in owners)


@pytest.mark.slow
@pytest.mark.parametrize("flags", ["--model cnn --epochs 1 --batch_size 8", "--model linear --protocol ridge"])
def test_images(tmp_path, no_open_rows, flags):
    folders = [write_images(tmp_path / f"images-{k}", ["cat", "dog"], count=25, seed=k) for k in range(3)]
    team = SmallTeam(tmp_path, folders, flags)
    team.finish("train", "score")
    simulated = team.simulate()
    assert len(team.read_models()) == 1
    assert np.array_equal(team.read_scores(), simulated.scores_n[simulated.job.train_ids].numpy())


@pytest.mark.slow
def test_a_round_is_one_masked_sum_that_survives_a_kill_and_changes_next_to_nothing(tmp_path):
    sent = {}

    def watch(k, moment, place, messages, senders):
        if (k, moment, place.phase) == (1, "before", TRAIN):
            is_new = place not in sent
            assert sent.setdefault(place, messages[0]) == messages[0]
            if is_new and len(sent) == 2:
                raise Killed

    team = make_masked_team(tmp_path / "masked")
    owners = team.finish("train", watch=watch)
    assert len(sent) == team.runs[1].stage1.read_result().rounds
    assert all(np.median(np.abs(TENSORS.decode(TENSORS.unpack(message)))) > 1e6 for message in sent.values())
    plain = SmallTeam(tmp_path / "plain", team.paths, f"{SGD} --mode all", secure_aggregation=False).simulate()
    assert torch.allclose(owners[0].fleet.rows_RD, plain.ending.model_1D, atol=1e-6)


@pytest.mark.parametrize("flags, count, growth", [
    ({}, 3, 2), ({}, 16, 15), ({"mode": "all"}, 17, 2), ({"protocol": "fedavg", "model": "resnet50"}, 8, 2),
    ({"model": "resnet18"}, 4, 3), ({"model": "resnet18", "trainable": "head"}, 8, 7),
])  # fmt: skip
def test_a_new_team_is_masked_and_says_what_that_costs(tmp_path, cards, flags, count, growth):
    team = make_team(tmp_path / "team.json", cards[:count], flags)
    assert team.terms.secure_aggregation
    assert f"sends {growth} times as many bytes, and if an owner stops, all wait" in read_line(team)


@pytest.mark.parametrize("flags, count, terms, cause", [
    ({}, 2, {}, "of two owners"),
    ({"mode": "ring"}, 4, {}, "--mode all"),
    ({"protocol": "d2"}, 3, {}, "a --protocol that averages all"),
    ({"order": "cta"}, 3, {}, "--order prevents"),
    ({"lost_messages": 0.1}, 3, {}, "--lost_messages prevents"),
    ({"recipe": "skewed"}, 3, {}, "--recipe prevents"),
    ({"protocol": "fedavg", "fraction_fit": 0.5}, 3, {}, "--fraction_fit prevents"),
    ({}, 3, {"skip_after": 5}, "--skip_after leaves owners out"),
])  # fmt: skip
def test_a_choice_that_excludes_masks_is_named_and_contradicts_the_flag(tmp_path, cards, flags, count, terms, cause):
    team = make_team(tmp_path / "team.json", cards[:count], flags, **terms)
    assert not team.terms.secure_aggregation
    assert cause in read_line(team) and "Your neighbours see your parameters" in read_line(team)
    with pytest.raises(UsageError, match=cause):
        make_team(tmp_path / "asked.json", cards[:count], flags, secure_aggregation=True, **terms)


@pytest.mark.parametrize("flags, count", [({}, 17), ({"model": "resnet18"}, 5)])
def test_costly_masks_need_the_flag_and_then_stay(tmp_path, cards, flags, count):
    team = make_team(tmp_path / "team.json", cards[:count], flags)
    assert f"off: they would send {count - 1} times" in read_line(team)
    asked = make_next_team(tmp_path / "asked.json", team, [], [], {}, secure_aggregation=True)
    assert make_next_team(tmp_path / "next.json", asked, [], [], {}).terms.secure_aggregation


def test_the_next_team_decides_anew_unless_masks_were_declined(tmp_path, cards):
    def follow(old, new_cards=(), without=(), **flags):
        return make_next_team(tmp_path / "next.json", old, new_cards, without, flags)

    masked = make_team(tmp_path / "team.json", cards[:3], {})
    assert follow(masked, protocol="fedavg").terms.secure_aggregation
    two = follow(masked, without=["owner2"])
    assert "off: of two owners" in read_line(two)
    assert follow(two, cards[2:4]).terms.secure_aggregation
    declined = read_team(make_team(tmp_path / "open.json", cards[:4], {}, secure_aggregation=False).path)
    assert "off: the team has chosen --no-secure_aggregation" in read_line(follow(declined))


def test_a_stored_team_file_without_masks_keeps_its_ring(tmp_path, cards):
    masked = make_team(tmp_path / "team.json", cards[:4], {})
    record = json.loads(masked.path.read_text())
    del record["secure_aggregation"]
    masked.path.write_text(json.dumps(record | {"format": 18}))
    stored = read_team(masked.path)
    assert [configure_owner(team, ()).mode for team in (masked, stored)] == ["all", "ring"]
    assert "off: this team file was made without them" in read_line(stored)
    assert make_next_team(tmp_path / "next.json", stored, [], [], {}).terms.secure_aggregation


def test_no_owner_can_be_left_out(tmp_path):
    [error] = make_masked_team(tmp_path).run("train", owners=[0], without=["lyon"])
    assert "does not allow --without" in str(error) and "'next --without lyon'" in str(error)


def test_an_owner_that_dominates_the_sum_is_told(tmp_path, capsys):
    tables = [make_patients(0, 300), make_patients(1, 300), make_patients(2, 20)]
    SmallTeam(tmp_path, tables, f"{SGD} --protocol fedavg").finish()
    assert capsys.readouterr().err.count("masks hide little of your update") == 2


def test_any_other_matrix_is_refused_before_it_is_used():
    from scipy import sparse

    with pytest.raises(UsageError, match="averages all owners"):
        read_mean_weights(sparse.csr_array(np.eye(3) / 2 + 1 / 6))
