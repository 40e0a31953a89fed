"""Which samples a worker adds, on points whose right choice is known."""

from __future__ import annotations

import numpy as np
import pytest

from decentralized.pruning.rules import additions
from decentralized.pruning.rules.additions import choose_additions, measure_gains
from decentralized.pruning.rules.growth import Pool, choose_start, list_candidates

# The first three lie in one direction from the centre, and the last two in others.
FEATURES = np.array([[1.0, 0.0], [1.0, 0.0], [1.0, 0.0], [-1.5, 2.0], [-1.5, -2.0]])
GAINS = np.array([0.8, 0.9, 0.7, 0.3, 0.2])


def make_pool(n, classes=None, rare=(), doubted=(), rejected=()):
    classes = np.zeros(n, int) if classes is None else np.array(classes)
    ids = np.arange(n)
    return Pool(classes, np.isin(classes, rare), np.zeros(n), np.isin(ids, doubted), np.isin(ids, rejected))


def test_a_sample_that_stage_1_missed_too_gains_next_to_nothing():
    gains = measure_gains(np.array([0.5, 1.0, 0.1]), stage1_errors_k=np.array([0.1, 1.0, 0.3]))
    assert gains == pytest.approx([0.4005, 0.001, 0.0001])


def test_one_of_similar_samples_will_do_unless_their_classes_differ():
    assert choose_additions(FEATURES, np.zeros(5, int), GAINS, 3).tolist() == [1, 3, 4]
    assert choose_additions(FEATURES, np.array([1, 0, 0, 0, 0]), GAINS, 3).tolist() == [1, 0, 3]


def test_samples_without_gain_come_last_in_their_order():
    gains = np.array([0.0, 0.9, 0.7, 0.0, 0.0])
    assert choose_additions(FEATURES, np.zeros(5, int), gains, 4).tolist() == [1, 2, 0, 3]


def test_many_copies_still_fill_the_count():
    features = np.repeat([[1.0], [-1.0]], 200, axis=0)
    chosen = choose_additions(features, np.zeros(400, int), np.ones(400), 390)
    assert len(set(chosen)) == 390 and chosen[:2].tolist() == [0, 200]


def test_a_large_class_is_compared_in_blocks(monkeypatch):
    monkeypatch.setattr(additions, "BLOCK", 3)  # samples 0, 2 and 4, and samples 1 and 3
    assert choose_additions(FEATURES, np.zeros(5, int), GAINS, 3).tolist() == [1, 0, 3]


def test_the_start_is_half_of_the_cover_and_the_whole_share_of_a_rare_class():
    classes = [0] * 6 + [1] * 6 + [0] * 8
    order = np.arange(20)
    assert set(choose_start(order, make_pool(20, classes), 0.5)) == {0, 1, 2, 3, 4}
    assert set(choose_start(order, make_pool(20, classes, rare=[1]), 0.5)) == {0, 1, 2, 3, 4, 6, 7, 8}


@pytest.mark.parametrize(("ratio", "expected"), [(0.05, [0]), (0.1, [0, 1])])
def test_a_worker_starts_with_two_samples_if_it_may_keep_two(ratio, expected):
    assert choose_start(np.arange(20), make_pool(20), ratio).tolist() == expected


def test_a_sample_in_doubt_is_a_candidate_only_where_the_cover_keeps_it():
    pool = make_pool(10, doubted=[2, 6], rejected=[9])
    is_kept = np.arange(10) < 2
    assert list_candidates(np.arange(10), pool, is_kept, 0.4).tolist() == [2, 3, 4, 5, 7, 8]
