"""What rounds carry on from those before them, asked for in any order, is what a plain loop over all rounds gives."""

import heapq

import numpy as np
import pytest
import torch

from decentralized.communication.topology import build_topology
from decentralized.training.protocols import load_protocol
from decentralized.training.protocols.gossip import Relays
from decentralized.training.protocols.recurrence import BLOCK, Carried
from decentralized.training.setup.build import change_length
from decentralized.utils.random import permutations
from tests.runs import digits_job

ROUNDS = 2 * BLOCK + 40
ORDERS = {
    "forwards": range(ROUNDS),
    "backwards": range(ROUNDS - 1, -1, -1),
    "from the middle": [BLOCK + 7, BLOCK + 8, 2 * BLOCK, BLOCK, BLOCK - 1, ROUNDS - 1, 0, 2 * BLOCK + 1, 1],
}


def job_of(seed, **settings):
    """A job of at least so many rounds."""
    job = digits_job(engine="vmap", seed=seed, num_workers=7, epochs=10, **settings)
    return change_length(job, 12 * ROUNDS / load_protocol(job.config.protocol).rounds(job), ())


@pytest.mark.parametrize("order", ORDERS.values(), ids=ORDERS)
def test_values_in_any_order(order):
    made = []

    def following(r, value):
        made.append(r)
        return (3 * value + r) % 1009

    expected = [5]
    for r in range(ROUNDS):
        expected.append((3 * expected[-1] + r) % 1009)
    carried = Carried(5, following)
    assert [carried[r] for r in order] == [expected[r] for r in order]
    assert len(made) <= 2 * ROUNDS + BLOCK and len(carried._held) <= BLOCK + 1


@pytest.mark.fast_cases(1)
@pytest.mark.parametrize("seed", [0, 3])
@pytest.mark.parametrize("order", ORDERS.values(), ids=ORDERS)
def test_fedavg_counts_the_steps_of_all_rounds_before(seed, order):
    job, protocol = job_of(seed, protocol="fedavg", fraction_fit=0.4), load_protocol("fedavg")
    before_TN, steps_N = [], torch.zeros(7, dtype=torch.int64)
    for r in range(ROUNDS):
        before_TN.append(steps_N.clone())
        chosen = permutations(torch.tensor([7]), seed, "fedavg", r)[0, :3]
        steps_N[chosen] += -(-job.whole_N // job.whole_N.clamp(max=job.config.batch_size))[chosen]
    for r in order:
        plan = protocol.plan(job, r)
        after_N = before_TN[r + 1] if r + 1 < ROUNDS else steps_N
        assert torch.equal(plan.first_N, before_TN[r]) and torch.equal(plan.first_N + plan.steps_N, after_N)


@pytest.mark.parametrize("buffer", [1, 3])
@pytest.mark.parametrize("order", ORDERS.values(), ids=ORDERS)
def test_fedasync_is_one_simulation_of_all_arrivals(buffer, order):
    job = job_of(1, protocol="fedasync", speed_spread=0.8, latency_ms=5.0, buffer_size=buffer)
    protocol, clock = load_protocol("fedasync"), job.virtual_time
    steps_N = -(-job.whole_N // job.whole_N.clamp(max=job.config.batch_size))
    work = (clock.compute_N(steps_N.numpy()) + 2 * clock.transfer()).tolist()
    queue, visits, expected = [(seconds, k, 0) for k, seconds in enumerate(work)], [0] * 7, []
    for r in range(ROUNDS):
        arrived = heapq.nsmallest(buffer, queue)
        queue = [waiting for waiting in queue if waiting not in arrived]
        now = arrived[-1][0]
        expected.append((tuple((k, r - has, visits[k]) for _, k, has in arrived), now))
        for _, k, _ in arrived:
            visits[k] += 1
            queue.append((now + work[k], k, r + 1))
    for r in order:
        update = protocol.update(job, r)
        assert (tuple(zip(update.workers, update.staleness, update.visits, strict=True)), update.time) == expected[r]
        assert protocol.plan(job, r).seconds == update.time - (expected[r - 1][1] if r else 0.0)


@pytest.mark.parametrize("order", ORDERS.values(), ids=ORDERS)
def test_the_weights_of_push_sum_are_products_of_all_matrices_before(order):
    job, protocol = job_of(0, protocol="pushsum", mode="random"), load_protocol("pushsum")
    weights = [np.ones(7)]
    for r in range(ROUNDS):
        weights.append(protocol.push(job, r) @ weights[-1])
    assert all((protocol.weights(job, r) == weights[r]).all() for r in order)


def test_relays_count_models_hop_by_hop():
    relays = Relays.of(build_topology("line", 40).matrices[0])
    counts, count_E = [], np.zeros(len(relays.receiver_E))
    for _ in range(90):
        count_E = 1 + relays.relayed_EE @ count_E
        counts.append(relays.got_NE @ count_E)
    assert all((relays.counts(r) == counts[r]).all() for r in (89, 0, 38, 39, 5, 4))


@pytest.mark.parametrize("order", ORDERS.values(), ids=ORDERS)
def test_a_walk_counts_the_visits_of_each_worker(order):
    job, protocol = job_of(0, protocol="chained", chain_order="policy", policy="a schedule"), load_protocol("chained")
    visits = job.decisions["visits"] = [(r * r + r // 5) % 7 for r in range(ROUNDS)]
    for r in order:
        plan = protocol.plan(job, r)
        assert plan.first_N[visits[r]] == visits[:r].count(visits[r]) * plan.steps_N[visits[r]]


def test_the_random_order_of_a_chain_is_that_of_its_cycle():
    job, protocol = job_of(2, protocol="chained", chain_order="random"), load_protocol("chained")
    for r in (0, 1, 7, 8, 200, 6, 201):
        order = permutations(torch.tensor([7]), 2, "chain", r // 7)[0]
        assert protocol.plan(job, r).steps_N.nonzero().item() == order[r % 7]


def test_the_average_of_all_is_one_matrix_for_all_rounds():
    job, protocol = job_of(0, protocol="fedavg"), load_protocol("fedavg")
    assert protocol.plan(job, 0).mixing is protocol.plan(job, 9).mixing
