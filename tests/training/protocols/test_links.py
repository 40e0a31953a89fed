"""Absent workers, lost messages, and an average of all workers at the end."""

import numpy as np
import pytest
import torch

from decentralized import main
from decentralized.communication.linear_round import Line
from decentralized.training.protocols import load_protocol
from decentralized.training.protocols.gossip import Gossip
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import PROTOCOLS
from tests.command import LONGER, arguments, metrics, refused, train, train_until_killed
from tests.runs import digits_job

SMALL = dict(num_workers=8, max_train=160, batch_size=8, epochs=3, min_shard=5)


def make_plans(job):
    protocol = load_protocol(job.config.protocol)
    return [protocol.plan(job, r) for r in range(protocol.rounds(job))]


@pytest.mark.parametrize("mode", ["ring", "grid", "all"])
def test_failures_keep_the_mean_and_follow_the_seed(mode):
    job = digits_job(mode=mode, absent_workers=0.2, lost_messages=0.3, **SMALL, seed=3)
    plans, W = make_plans(job), job.topology.matrices[0].toarray()
    absent, lost = [], []
    for r, plan in enumerate(plans):
        matrix = plan.mixing.toarray()
        assert np.allclose(matrix, matrix.T) and np.allclose(matrix.sum(1), 1) and matrix.min() >= 0
        between = ~np.eye(8, dtype=bool)
        assert ((matrix == W) | (matrix == 0))[between].all()
        is_absent = plan.steps_N.numpy() == 0
        assert not matrix[is_absent][:, ~is_absent].any()
        absent.append(is_absent.mean())
        links = (W > 0) & between & ~is_absent & ~is_absent[:, None]
        lost += (matrix[links] == 0).tolist()
        assert plan.messages == links.sum() and (plan.first_N == r).all()
    assert 0.1 < np.mean(absent) < 0.3 and 0.15 < np.mean(lost) < 0.45
    again = make_plans(digits_job(mode=mode, absent_workers=0.2, lost_messages=0.3, **SMALL, seed=3))
    assert all(np.array_equal(a.mixing.toarray(), b.mixing.toarray()) for a, b in zip(plans, again, strict=True))


@pytest.mark.slow
@pytest.mark.parametrize("protocol", ["gossip", "qg", "d2", "tracking"])
def test_the_last_round_averages_all_workers(protocol):
    ends = {}
    for final in (False, True):
        job = digits_job(protocol=protocol, final_average=final, **SMALL)
        fleet = job.make_fleet()
        events = list(load_protocol(protocol).run(fleet, job))
        ends[final] = fleet.consensus_distance().item(), events[-1].messages, events[0].messages
    assert ends[False][0] > 1e-3 and ends[False][1] == ends[False][2]
    assert ends[True][0] < 1e-6 and ends[True][1] == 56 * ends[True][2] // 16


class Seldom(Gossip):
    """Gossip that averages in every second round."""

    def mixing(self, job, r):
        return super().mixing(job, r) if r % 2 else None


@pytest.fixture
def seldom(monkeypatch):
    monkeypatch.setitem(PROTOCOLS, "seldom", Seldom)


def test_the_last_round_averages_also_where_the_algorithm_does_not(seldom):
    job = digits_job(protocol="seldom", final_average=True, absent_workers=0.3, **SMALL)
    plans, fleet = make_plans(job), job.make_fleet()
    assert len(plans) % 2 and plans[0].mixing is None and plans[-1].mixing is not None
    assert any((plan.steps_N == 0).any() for plan in plans[::2]) and (plans[-1].steps_N > 0).all()
    assert list(load_protocol("seldom").run(fleet, job)) and fleet.consensus_distance().item() < 1e-6


@pytest.mark.slow
def test_a_derived_algorithm_averages_robustly_where_it_averages(seldom, monkeypatch, capsys, tmp_path):
    words = ["--max_train", "160", "--epochs", "2", "--aggregation", "median", "--quiet", "--no-plots"]
    folder = ["--results_dir", str(tmp_path), "--run_name"]
    assert main.main(["--protocol", "seldom", *words, *folder, "a"]) == 0
    assert "has no effect" not in capsys.readouterr().err
    monkeypatch.setattr(Seldom, "after", lambda self, job, r, W, lr: (Line("rows", rows=W),))
    assert "need plain averages" in refused(capsys, main.main(["--protocol", "seldom", *words, *folder, "b"]))


def test_a_directed_graph_would_lose_a_part_of_the_mean():
    with pytest.raises(UsageError, match="need an undirected graph"):
        make_plans(digits_job(mode="exponential", lost_messages=0.1, **SMALL))


@pytest.mark.slow
def test_runs_with_failures_are_resumed_and_made_longer(tmp_path, capsys):
    words = ["--mode", "ring", "--lost_messages", "0.2", "--absent_workers", "0.1", "--final_average"]
    whole = train(tmp_path / "a", *LONGER, *words)
    run = train_until_killed(tmp_path / "b", 5, *words)
    assert main.main(arguments(tmp_path / "b", *LONGER, *words, "--resume")) == 0
    assert metrics(whole) == metrics(run)
    assert metrics(whole)[-1]["consensus_distance"] < 1e-6
    code = main.main([*words, "--order", "cta", "--results_dir", str(tmp_path), "--run_name", "c", "--quiet"])
    assert "--final_average" in refused(capsys, code)



@pytest.mark.parametrize("protocol", ["fedavg", "fedasync", "chained"])
def test_a_part_of_an_epoch_is_a_part_of_its_steps(protocol):
    whole, half = (
        digits_job(protocol=protocol, local_epochs=epochs, num_workers=4, batch_size=8, max_train=200, epochs=4)
        for epochs in (1, 0.5)
    )
    algorithm = load_protocol(protocol)
    steps, fewer = algorithm.plan(whole, 0).steps_N, algorithm.plan(half, 0).steps_N
    assert torch.equal(fewer, (steps / 2).ceil().long()) and fewer.sum() > 0
    assert algorithm.rounds(half) == 2 * algorithm.rounds(whole)
    assert isinstance(whole.config.local_epochs, int)


def test_only_without_a_server_do_sizes_weigh_losses():
    for protocol, weighs in (("gossip", True), ("diloco", True), ("fedavg", False), ("scaffold", False)):
        job = digits_job(protocol=protocol, worker_weights="samples", num_workers=4, max_train=200)
        means = torch.stack([job.sample_weights_n[shard].mean() for shard in job.shards])
        sizes = torch.tensor([len(shard) for shard in job.shards])
        assert torch.allclose(means, 4 * sizes / sizes.sum() if weighs else torch.ones(4))
