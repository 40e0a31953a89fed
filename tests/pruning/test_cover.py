"""The order in which a cover takes samples, against the plain greedy choice."""

from __future__ import annotations

import tracemalloc

import numpy as np
import pytest

from decentralized.pruning.rules import cover
from decentralized.pruning.rules.cover import Candidates, delay_contradicted, place_in_cover
from decentralized.pruning.rules.quotas import reserve_places


def place(points, classes=None, weights=None, delays=None):
    k = len(points)
    classes = np.zeros(k, int) if classes is None else classes
    weights, delays = np.ones(k) if weights is None else weights, np.zeros(k) if delays is None else delays
    quota, offsets = reserve_places(np.bincount(classes)[None])
    return place_in_cover(Candidates(np.asarray(points, np.float32), classes, weights, delays), quota, offsets[0])


@pytest.mark.parametrize("seed", range(5))
def test_each_choice_is_the_greedy_one_among_the_samples_that_have_joined(seed):
    rng = np.random.default_rng(seed)
    b = 60
    distances = cover.measure_distances(rng.normal(size=(b, 5)).round(seed % 2), reach=4.0)
    weights, delays = rng.integers(1, 9, b) / 4, np.where(rng.random(b) < 0.3, rng.random(b) / 2, 0)
    order, gains = cover.order_by_gain(distances, weights, delays)
    nearest = np.full(b, float(cover.LEVELS))
    for step, (chosen, gain) in enumerate(zip(order, gains, strict=True)):
        has_joined = delays * b <= step
        plain = (weights * has_joined) @ np.maximum(nearest[:, None] - distances, 0) * cover.WEIGHT_LEVELS
        plain[order[:step]], plain[~has_joined] = -1, -1
        assert (chosen, gain) == (plain.argmax(), plain.max())
        nearest = np.minimum(nearest, distances[chosen])


def test_every_cluster_is_covered_before_any_is_covered_twice():
    rng = np.random.default_rng(0)
    cluster = np.repeat(range(5), [200, 40, 20, 10, 10])
    shares = place(np.eye(5)[cluster] + 0.001 * rng.normal(size=(280, 5)))
    assert sorted(cluster[np.argsort(shares)[:5]]) == [0, 1, 2, 3, 4]


def test_heavy_samples_are_covered_more_closely():
    points = np.linspace(0, 1, 400)[:, None]
    is_kept = place(points, weights=np.where(points[:, 0] < 0.5, 9.0, 1.0)) < 0.1
    assert is_kept[:200].sum() > 2 * is_kept[200:].sum() > 0


def test_copies_go_first():
    points = np.random.default_rng(0).normal(size=(50, 3))
    is_kept = place(np.concatenate([points, points[:20]])) < 50 / 70 - 1e-9
    assert len(np.unique(np.concatenate([points, points[:20]])[is_kept], axis=0)) == 50


def test_the_more_a_sample_is_contradicted_the_later_it_is_kept():
    probabilities = np.array([[0.9, 0.1]] * 98 + [[0.45, 0.55], [0.05, 0.95]])
    delays = delay_contradicted(probabilities.max(1) - probabilities[:, 0])
    points = np.random.default_rng(0).normal(size=(100, 2))
    points[98:] = [[30, 0], [0, 30]]  # which a plain cover takes at once
    assert place(points)[98:].max() < 0.1
    slightly, much = place(points, delays=delays)[98:]
    assert 0.25 < slightly < 0.5 and much > 0.85


def test_values_that_the_model_misses_by_far_are_delayed():
    assert cover.delay_outliers(np.array([1, 1, 1, 1, 2, 6, 50])).tolist() == [0, 0, 0, 0, 0, 0.625, 1]
    assert not cover.delay_outliers(np.array([0, 0, 1.0])).any()


@pytest.mark.parametrize("share", [0.1, 0.2, 0.5, 0.85])
def test_a_rare_class_keeps_its_part_though_it_is_dull_light_and_contradicted(share):
    classes = np.repeat([0, 1], [950, 50])
    points = np.random.default_rng(0).normal(size=(1000, 4)) * (classes == 0)[:, None]
    shares = place(points, classes, np.where(classes, 0.1, 1.0), np.where(classes, 0.99, 0.0))
    assert (shares[classes == 1] < share).sum() >= round(50 * share) - 1


def test_under_an_unsure_model_all_classes_keep_their_parts():
    classes = np.repeat([0, 1], 100)
    sure, unsure = (cover.choose_evenness(p, classes=2) for p in (0.9, 0.45))
    samples = Candidates(np.random.default_rng(0).normal(size=(200, 3)), classes, 1.0 + 30 * classes, np.zeros(200))
    shares = [place_in_cover(samples._replace(evenness=one), np.full(2, 0.5), np.zeros(2)) for one in (sure, unsure)]
    by_gain, even = (classes[one < 0.3].mean() for one in shares)
    assert by_gain > 0.6 and even == 0.5


def test_a_class_of_which_each_worker_has_one_sample_is_not_rounded_away():
    quota, offsets = reserve_places(np.array([[99, 1]] * 8))
    classes, rng = np.repeat([0, 1], [99, 1]), np.random.default_rng(0)
    samples = Candidates(rng.normal(size=(100, 3)), classes, np.ones(100), classes * 0.99)
    kept = [place_in_cover(samples, quota, offset)[-1] < 0.2 for offset in offsets]
    assert sum(kept) == 2


@pytest.mark.parametrize("points", [np.zeros((1, 3)), np.ones((7, 2)), 1e30 * np.eye(4)])
def test_odd_shards_get_an_order(points):
    assert sorted(place(points)) == pytest.approx(np.arange(len(points)) / len(points))


@pytest.mark.slow
def test_a_large_class_is_covered_in_blocks_whose_memory_is_in_proportion(monkeypatch):
    monkeypatch.setattr(cover, "BLOCK", 100)
    sizes, measure = [], cover.measure_distances
    monkeypatch.setattr(cover, "measure_distances", lambda rows, reach: sizes.append(len(rows)) or measure(rows, reach))
    cluster = np.arange(2000) // 200
    tracemalloc.start()
    shares = place(np.eye(10)[cluster])
    peak = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    assert sizes == [100] * 20 and peak < 2000**2 / 4
    assert np.bincount(cluster[shares < 0.1]).tolist() == [20] * 10
