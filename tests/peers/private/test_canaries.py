"""Measure epsilon as a curious owner would, through the rounds of the product. Each fault must fail the audit.

A canary is a made-up person with a feature of its own, who takes part by a coin. The learning rate is 0, so that every
canary's gradient stays as large as it may be. The first of four owners sees each total less its own part.
"""

import math

import numpy as np
import pytest
from scipy import stats

from decentralized.peers.exchange.masks import TENSORS
from decentralized.peers.exchange.pools import LocalPool
from decentralized.peers.private import private_pool
from decentralized.peers.private.accounting import find_epsilon
from decentralized.peers.private.noisy_rounds import Schedule, Shard, train_layer
from decentralized.peers.private.private_pool import OwnerPool, Persons, SimulatedPool
from decentralized.storage.formats import FORMAT

PROMISED = 3
OWNERS = 4
CANARIES = 100  # of one run
RUNS = 200
ROUNDS = 10


class CuriousPool(LocalPool):
    """Add up what the first owner learns."""

    seen_X = 0

    def add(self, parts, form=None):
        total_X = super().add(parts, form)
        self.seen_X = self.seen_X + total_X - super().add(parts[:1], form)
        return total_X


def watch_run(seed, rows_per_person):
    """Return the trace that each canary leaves in the sums, and whether it took part."""
    is_in = np.random.default_rng([seed, 1]).random(CANARIES) < 0.5
    person_n = np.flatnonzero(is_in).repeat(rows_per_person)
    nobody = np.zeros(0, np.int64)
    owners = [nobody] * (OWNERS - 1) + [person_n]
    curious_pool = CuriousPool("abcd")
    pool = SimulatedPool(curious_pool, PROMISED, seed)
    pool.admit_persons([Persons(own_n, nobody) for own_n in owners])
    shards = [Shard(np.eye(CANARIES)[own_n], np.ones(len(own_n), np.int64)) for own_n in owners]
    train_layer(pool, shards, classes=2, schedule=Schedule(ROUNDS, learning_rate=0.0))
    return curious_pool.seen_X.reshape(CANARIES, 2) @ [1, -1], is_in


def fit_epsilon(rows_per_person=1):
    """Return the epsilon of Gaussian noise that fits the traces of 20,000 canaries. Its standard error is 0.07."""
    runs = [watch_run(seed, rows_per_person) for seed in range(RUNS)]
    trace, is_in = map(np.concatenate, zip(*runs, strict=True))
    shift = trace[is_in].mean() - trace[~is_in].mean()
    deviation = trace[~is_in].std()
    return find_epsilon(shift / deviation) if deviation > 1e-6 * shift else math.inf


def passes_audit(epsilon):
    return 2.7 <= epsilon <= 3.3


@pytest.mark.slow
@pytest.mark.parametrize("rows_per_person", [1, 4])
def test_canaries_fit_the_promised_epsilon(rows_per_person):
    assert passes_audit(fit_epsilon(rows_per_person))


@pytest.mark.slow
def test_the_audit_fails_without_noise(monkeypatch):
    monkeypatch.setattr(SimulatedPool, "find_own_deviation", lambda self, share: 0.0)
    assert fit_epsilon() == math.inf


@pytest.mark.slow
def test_the_audit_fails_with_shares_sized_for_all_owners(monkeypatch):
    right = SimulatedPool.find_own_deviation
    monkeypatch.setattr(SimulatedPool, "find_own_deviation", lambda self, share: right(self, share) * math.sqrt(3 / 4))
    assert 3.3 < fit_epsilon() < 3.8


@pytest.mark.slow
def test_the_audit_fails_with_unweighted_rows_of_one_person(monkeypatch):
    monkeypatch.setattr(private_pool, "weigh_samples", lambda person_n: np.ones(len(person_n)))
    assert fit_epsilon(rows_per_person=4) > 12


class OwnWords:
    """Stand for the links of a real owner, and return what it would mask and send."""

    names = tuple("abcd")
    here = (0,)
    present = tuple(range(OWNERS))
    team_format = FORMAT

    def enter(self, phase, step=0):
        pass

    def add_drawn(self, draw, size, form, approve):
        return draw()


@pytest.mark.slow
def test_a_real_owner_adds_secret_noise_of_the_audited_size():
    """The canaries have seeded noise. OpenDP's cannot be seeded, so each bound here fails once in a billion runs."""
    count = 20_000
    audited = SimulatedPool(LocalPool("abcd"), PROMISED, seed=0).find_own_deviation(share=0.5)
    pool = OwnerPool(OwnWords(), PROMISED, record_sum=print)
    pool.admit_persons([Persons(np.arange(1), np.zeros(0, np.int64))])
    nothing = private_pool.Contributions.from_rows(np.zeros((1, count)))
    first, second = (pool.add_training([nothing], share=0.5)[:, 0] for _ in range(2))

    assert first.std() == pytest.approx(audited, rel=6.2 / math.sqrt(2 * count))
    assert stats.kstest(first / audited, "norm").pvalue > 1e-9
    assert abs(np.corrcoef(first, second)[0, 1]) < 6.2 / math.sqrt(count)
    assert np.array_equal(TENSORS.decode(TENSORS.encode(first, OWNERS)), first)  # whole words
