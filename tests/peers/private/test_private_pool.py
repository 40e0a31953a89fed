"""The pool of a private run bounds each person, keeps to its budget, and refuses everything else."""

import numpy as np
import pytest
from hypothesis import given, settings, strategies as st
from hypothesis.extra.numpy import arrays

from decentralized.peers.agreement.common_columns import Categories
from decentralized.peers.exchange.greeting import Greeting
from decentralized.peers.exchange.masks import TENSORS
from decentralized.peers.exchange.pools import LocalPool
from decentralized.peers.private.private_pool import (
    Contributions,
    Persons,
    PrivacyError,
    SimulatedPool,
    sum_bounded,
    weigh_samples,
)

ROWS = [Contributions.from_rows(np.ones((2, 3)))] * 2
TEST_ROWS = [Contributions.from_rows(np.ones((1, 3)))] * 2


def make_pool():
    pool = SimulatedPool(LocalPool("ab"), epsilon=3, seed=0)
    pool.admit_persons([Persons(np.array([0, 1]), np.array([2]))] * 2)
    return pool


@settings(max_examples=40, derandomize=True, deadline=None)
@given(arrays(float, (6, 3)), arrays(float, (6, 2)), arrays(int, 6, elements=st.integers(0, 2)))
def test_no_person_moves_a_sum_by_more_than_one(left, right, person_n):
    """The numbers include NaN, infinity, and the largest and the smallest floats."""

    def add_up(is_kept_n):
        return sum_bounded(Contributions(left[is_kept_n], right[is_kept_n]), weigh_samples(person_n[is_kept_n]))

    assert np.linalg.norm(add_up(person_n >= 0) - add_up(person_n != person_n[0])) <= 1 + 1e-9


def test_small_contributions_stay_and_those_not_finite_count_as_zero():
    rows = np.array([[0.3, 0.4], [30, 40], [np.nan, 1], [0.1, 0]])
    total = sum_bounded(Contributions.from_rows(rows), weigh_samples(np.array([0, 1, 2, 2])))
    assert total[:, 0] == pytest.approx([0.3 + 0.6 + 0.05, 0.4 + 0.8])


@pytest.mark.parametrize(
    "send",
    [
        lambda pool: pool.add([np.ones(1)] * 2),
        lambda pool: pool.count([[1], [1]]),
        lambda pool: pool.add_for_each([np.ones((2, 1))] * 2, TENSORS),
        lambda pool: pool.share([Greeting("after the data")] * 2),
        lambda pool: pool.add_training(TEST_ROWS, 0.1),
        lambda pool: [pool.add_training(ROWS, 0.6) for _ in range(2)],
        lambda pool: [pool.add_test(TEST_ROWS) for _ in range(2)],
        lambda pool: pool.admit_persons([Persons(np.array([2]), np.array([0, 1]))] * 2),
    ],
)
def test_all_else_is_refused(send):
    with pytest.raises(PrivacyError):
        send(make_pool())


def test_before_the_data_only_the_greeting_is_shared():
    pool = SimulatedPool(LocalPool("ab"), epsilon=3, seed=0)
    assert pool.share([Greeting("x")] * 2)[1] == Greeting("x")
    with pytest.raises(PrivacyError):
        pool.share([Categories({})] * 2)
    with pytest.raises(PrivacyError):
        pool.add_training(ROWS, 0.1)
    with pytest.raises(PrivacyError, match="both training and test"):
        pool.admit_persons([Persons(np.array([0, 1]), np.array([1]))] * 2)
