"""Real owners, each with only its own data, end with the bits of the simulation: parameters, model file and scores."""

import numpy as np
import pytest
import torch

from decentralized.attribution.method import score_samples
from decentralized.peers.learning.own_rounds import count_rounds
from decentralized.peers.simulation import write_simulation
from decentralized.scoring.recorded_run import RecordedRun
from decentralized.training.protocols.ridge import Ridge
from tests.peers.teams import SmallTeam, make_patients, write_images

pytestmark = [
    pytest.mark.usefixtures("bare_results"),
    pytest.mark.filterwarnings("ignore:the model always gives the same prediction"),  # after so few rounds
]
SGD = "--model mlp --epochs 2 --batch_size 16"


def check_same_bits(team, is_scored=True):
    """Compare owners with the simulation, and its scores with those that main_pruned.py computes of a pooled run."""
    owners, simulated = team.finish("train", *["score"] * is_scored), team.simulate()
    assert torch.equal(torch.cat([owner.fleet.rows_RD for owner in owners]), simulated.fleet.rows_RD)
    assert not torch.equal(simulated.fleet.rows_RD[0], simulated.job.initial_ND[0])
    write_simulation(team.team, simulated, team.folder / "simulated")
    if simulated.job.config.protocol != "local":
        assert team.read_models() == {(team.folder / "simulated" / "model.safetensors").read_bytes()}
    assert is_scored == (simulated.scores_n is not None)
    if is_scored:
        job, scores = simulated.job, team.read_scores()
        assert np.array_equal(scores, simulated.scores_n[job.train_ids].numpy()) and scores.any()
        pooled = score_samples("cascade", RecordedRun(job, count_rounds(job)))[job.train_ids].numpy()
        assert np.abs(scores - pooled).max() < 1e-3 * np.abs(pooled).max()
    return owners


def test_gossip_on_a_table_with_its_defaults(tmp_path):
    owners = check_same_bits(SmallTeam(tmp_path, [make_patients(k) for k in range(3)], "--epochs 2"))
    assert owners[0].job.config.model == "mlp_table" and len(set(owners[0].job.step_weights_N)) == 3


@pytest.mark.filterwarnings("ignore:--protocol d2 adjusts the weights")
@pytest.mark.slow
@pytest.mark.ci_every(3)
@pytest.mark.parametrize("count, flags", [
    (4, "--final_average --local_steps 2"), (3, "--order cta"), (4, "--mode exponential --class_weights balanced"),
    (5, "--mode all"), (4, "--lost_messages 0.3 --absent_workers 0.3 --optimizer adamw --lr 0.01"),
    (3, "--protocol qg --local_steps 5"), (4, "--protocol d2"), (3, "--protocol tracking"),
    (3, "--protocol choco --compression none"),
    (4, "--protocol relay --mode tree"), (4, "--protocol pushsum --mode exponential"), (2, "--protocol local"),
    (3, "--protocol diloco --local_steps 2"), (5, "--protocol fedavg --fraction_fit 0.6"), (2, "--protocol fedprox"),
    (3, "--protocol scaffold"), (3, "--protocol chained"),
])  # fmt: skip
def test_every_algorithm(tmp_path, count, flags):
    tables = [make_patients(k) for k in range(count)]
    check_same_bits(SmallTeam(tmp_path, tables, f"{SGD} --batch_size 32 {flags}", secure_aggregation=False))


@pytest.mark.slow
def test_a_run_without_a_derivative_keeps_a_short_journal(tmp_path):
    team = SmallTeam(tmp_path, [make_patients(k) for k in range(2)], f"{SGD} --protocol choco")
    owners = team.finish("train", flags={"checkpoint_every": 1})
    assert torch.equal(torch.cat([owner.fleet.rows_RD for owner in owners]), team.simulate().fleet.rows_RD)
    assert {place.step // 2 for place in owners[0].post.journal.list_places(1)} == {count_rounds(owners[0].job) - 1}
    assert "need rounds that mix linearly" in str(team.run("score", owners=[0])[0])


NETWORK = """
from torch import nn
def build(outputs, shape):
    return nn.Sequential(nn.Conv2d(shape[0], 3, 3), nn.BatchNorm2d(3), nn.Tanh(), nn.Dropout(0.2), nn.Flatten(),
                         nn.Linear(108, outputs))
"""


@pytest.mark.slow
def test_images_with_batch_norm_dropout_and_augmentation(tmp_path):
    (tmp_path / "net.py").write_text(NETWORK)
    folders = [
        write_images(tmp_path / name, name, seed=k, is_coloured=k == 0) for k, name in enumerate(("ab", "bc", "d"))
    ]
    code = [f"{tmp_path}/net.py:build"]
    team = SmallTeam(tmp_path, folders, f"--model {code[0]} --epochs 3 --batch_size 8 --protocol tracking")
    owners, simulated = team.finish("train", "score", code=code), team.simulate(code)
    assert owners[2].job.dataset.task.names == tuple("abcd") and owners[2].job.samples.augmentation == "crop_flip"
    assert torch.equal(torch.cat([owner.fleet.rows_RD for owner in owners]), simulated.fleet.rows_RD)
    assert np.array_equal(team.read_scores(), simulated.scores_n[simulated.job.train_ids].numpy())
    assert len(team.read_models()) == 1


@pytest.mark.slow
@pytest.mark.parametrize("flags", ["", pytest.param("--class_weights balanced", marks=pytest.mark.slow)])
def test_ridge_is_one_masked_sum(tmp_path, flags):
    team = SmallTeam(tmp_path, [make_patients(k) for k in range(3)], f"--model linear --protocol ridge {flags}")
    owners, simulated = team.finish("train", "score"), team.simulate()
    assert len(owners[0].post.journal.list_places(1)) == 1 and len(team.read_models()) == 1
    assert all(torch.equal(owner.fleet.rows_RD[0], simulated.fleet.rows_RD[0]) for owner in owners)
    job, scores = simulated.job, team.read_scores()
    assert np.array_equal(scores, simulated.scores_n[job.train_ids].numpy())
    fleet, protocol = job.make_fleet(), Ridge()  # the simulation's own, which averages sums over a graph
    list(protocol.run(fleet, job))
    assert torch.allclose(fleet.rows_RD, simulated.fleet.rows_RD, atol=1e-5)
    run = RecordedRun(job, protocol.rounds(job))
    run.set_final({"rows": fleet.rows_RD})
    pooled = score_samples("cascade", run)[job.train_ids].numpy()
    assert np.abs(scores - pooled).max() < 1e-4 * np.abs(pooled).max()


@pytest.mark.slow
@pytest.mark.parametrize("graph", ["", "--mode line"])
def test_the_remedies_for_skew(tmp_path, graph):
    owners = [("ab", 12), ("bc", 20), ("ac", 9)]
    folders = [write_images(tmp_path / name, name, count=count, seed=count) for name, count in owners]
    flags = f"--model cnn_quick --batch_size 6 --epochs 5 --lr 0.05 {graph}"
    job = check_same_bits(SmallTeam(tmp_path, folders, flags))[0].job
    assert job.engine.sharing and job.batches.ragged
    assert job.class_counts_C.sum() == job.whole_N.sum()
