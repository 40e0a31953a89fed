"""The formula for epsilon, against Google's dp-accounting, which computes it numerically."""

import math

import pytest

from decentralized.peers.exchange.pools import LocalPool
from decentralized.peers.private.accounting import (
    DELTA,
    add_epsilons,
    find_epsilon,
    find_epsilons,
    find_hit_rate,
    find_mu,
    format_epsilon,
)
from decentralized.peers.private.private_pool import SimulatedPool


def account_for(deviations):
    """Return the epsilon that dp-accounting gives to sums with these deviations and counts."""
    from dp_accounting.privacy_loss_distribution import PrivacyLossDistribution

    total = None
    for deviation, count in deviations:
        loss = PrivacyLossDistribution.from_gaussian_mechanism(deviation, value_discretization_interval=1e-4)
        loss = loss.self_compose(count) if count > 1 else loss
        total = loss if total is None else total.compose(loss)
    return total.get_epsilon_for_delta(DELTA)


@pytest.mark.parametrize("epsilon", [0.1, 1, 3, 8, 100])
def test_one_sum_has_the_delta_of_dp_accounting(epsilon):
    from dp_accounting.privacy_loss_mechanism import GaussianPrivacyLoss

    assert GaussianPrivacyLoss(1 / find_mu(epsilon)).get_delta_for_epsilon(epsilon) == pytest.approx(DELTA, rel=1e-6)
    assert find_epsilon(find_mu(epsilon)) == pytest.approx(epsilon, rel=1e-9)


@pytest.mark.slow
def test_the_sums_of_a_run_compose_to_its_epsilon():
    """Two sums for the scaling and 30 rounds, with the noise of the three owners that a fourth cannot subtract."""
    pool = SimulatedPool(LocalPool("abcd"), epsilon=3, seed=0)
    sums = [(math.sqrt(3) * pool.find_own_deviation(share), count) for share, count in ((0.05, 2), (0.9 / 30, 30))]
    assert 2.99 < account_for(sums) <= 3.0


def test_runs_add_up_by_the_squares_of_mu():
    assert add_epsilons([]) == 0
    assert add_epsilons([3, 3]) == pytest.approx(4.46, abs=0.005)
    assert add_epsilons([3] * 5) == pytest.approx(7.67, abs=0.005)
    assert 100 < add_epsilons([100] * 200) < math.inf


@pytest.mark.parametrize("owners, outsider, all_others", [(2, 2.03, 3), (4, 2.55, 5.66), (8, 2.78, 9.40)])
def test_observers_who_know_more_noise_have_a_larger_epsilon(owners, outsider, all_others):
    epsilons = find_epsilons(3, owners)
    assert (epsilons.outsider, epsilons.all_other_owners) == pytest.approx((outsider, all_others), abs=0.005)


def test_the_meaning_in_plain_words():
    assert [round(100 * find_hit_rate(epsilon, 0.01), 1) for epsilon in (1, 3, 8)] == [2.0, 5.4, 25.5]


def test_a_printed_epsilon_is_never_too_small():
    assert [format_epsilon(value) for value in (4.461, 3.0, find_epsilon(find_mu(3)))] == ["4.47", "3", "3"]
