"""With --secure_aggregation no owner sends its row, and the results are those of the simulation."""

import numpy as np
import pytest
import torch

from decentralized.peers.exchange.masked_rounds import read_mean_weights
from decentralized.peers.exchange.masks import TENSORS
from decentralized.peers.exchange.peer_fleet import PeerFleet
from decentralized.peers.exchange.post import TRAIN
from decentralized.peers.team_file import make_next_team
from decentralized.utils.errors import UsageError
from tests.peers.teams import Killed, SmallTeam, make_patients, write_images
from tests.peers.test_same_bits import SGD, check_same_bits

pytestmark = [
    pytest.mark.usefixtures("bare_results"),
    pytest.mark.filterwarnings("ignore:the model always gives the same prediction"),
]


def make_masked_team(folder, flags=SGD, count=3, **terms):
    return SmallTeam(folder, [make_patients(k) for k in range(count)], flags, secure_aggregation=True, **terms)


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
@pytest.mark.parametrize("flags", ["--model cnn --epochs 1 --batch_size 8", "--model mlp --protocol ridge"])
def test_images(tmp_path, no_open_rows, flags):
    folders = [write_images(tmp_path / f"images-{k}", ["cat", "dog"], seed=k) for k in range(3)]
    team = SmallTeam(tmp_path, folders, flags, secure_aggregation=True)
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
    plain = SmallTeam(tmp_path / "plain", [make_patients(k) for k in range(3)], f"{SGD} --mode all").simulate()
    assert torch.allclose(owners[0].fleet.rows_RD, plain.ending.model_1D, atol=1e-6)


@pytest.mark.parametrize(
    "flags, count, terms, cause",
    [
        ("", 2, {}, "three owners or more"),
        ("--mode ring", 3, {}, "use --mode all"),
        ("--protocol d2", 3, {}, "choose --protocol from"),
        ("--order cta", 3, {}, "remove --order"),
        ("--lost_messages 0.1", 3, {}, "remove --lost_messages"),
        ("--protocol fedavg --fraction_fit 0.5", 3, {}, "remove --fraction_fit"),
        ("", 3, {"skip_after": 5}, "does not allow --skip_after"),
    ],
)
def test_teams_that_do_not_average_all_are_refused(tmp_path, flags, count, terms, cause):
    with pytest.raises(UsageError, match=cause):
        make_masked_team(tmp_path, flags, count, **terms)


def test_no_owner_can_be_left_out_and_the_next_run_stays_masked(tmp_path):
    team = make_masked_team(tmp_path)
    [error] = team.run("train", owners=[0], without=["lyon"])
    assert "does not allow --without" in str(error)
    assert make_next_team(tmp_path / "next.json", team.team, [], [], {}).terms.secure_aggregation
    with pytest.raises(UsageError, match="three owners or more"):
        make_next_team(tmp_path / "two.json", team.team, [], ["lyon"], {})


def test_an_owner_that_dominates_the_sum_is_told(tmp_path, capsys):
    tables = [make_patients(0, 300), make_patients(1, 300), make_patients(2, 20)]
    SmallTeam(tmp_path, tables, f"{SGD} --protocol fedavg", secure_aggregation=True).finish()
    assert capsys.readouterr().err.count("masks hide little of your update") == 2


def test_any_other_matrix_is_refused_before_it_is_used():
    from scipy import sparse

    with pytest.raises(UsageError, match="averages all owners"):
        read_mean_weights(sparse.csr_array(np.eye(3) / 2 + 1 / 6))
