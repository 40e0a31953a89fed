"""``--protocol ridge`` on data with copies: its penalty, its accuracy and its loss."""

from functools import cache

import numpy as np
import pandas as pd
import pytest
import torch
from sklearn.datasets import load_digits

import decentralized as dl
from decentralized.peers.learning.team_ridge import sum_shard
from decentralized.training.protocols.ridge import Ridge, Sums, solve_ridge
from decentralized.training.protocols.ridge_penalty import choose_penalty
from tests.peers.teams import SmallTeam

F = 100


@cache
def draw_classes(n, seed=0):
    """Return features [n, F] of four classes that overlap, and their labels."""
    generator = np.random.default_rng(seed)
    labels_n = np.arange(n) % 4
    centres = 0.25 * np.random.default_rng(99).normal(size=(4, F))
    return centres[labels_n] + generator.normal(size=(n, F)), labels_n


def add_copies(features_nF, labels_n, count, noise=0.0, shift=0):
    """Append copies of the first samples, with noise on their features and their classes shifted."""
    places = np.arange(count) % len(labels_n)
    copies = features_nF[places] + noise * np.random.default_rng(1).normal(size=(count, F))
    return np.concatenate([features_nF, copies]), np.concatenate([labels_n, (labels_n[places] + shift) % 4])


def sum_samples(features_nF, targets_nC):
    return Sums.of_samples(torch.from_numpy(features_nF), torch.from_numpy(targets_nC), torch.ones(len(targets_nC)))


def choose_for_classes(of_features, of_targets):
    return choose_penalty(of_features, of_targets, has_classes=True)


def measure_accuracy(features_nF, labels_n):
    solution = solve_ridge(sum_samples(features_nF, np.eye(4)[labels_n]), 1, penalty_rule=choose_for_classes)
    test_features, test_labels = draw_classes(2000, seed=7)
    outputs = test_features @ solution.weight_CF.numpy().T + solution.bias_C.numpy()
    return (outputs.argmax(1) == test_labels).mean()


@pytest.mark.fast_cases(5)
@pytest.mark.parametrize("n", [80, 100, 400])
@pytest.mark.parametrize(("noise", "shift"), [(0.0, 0), (0.02, 0), (0.0, 1), (0.02, 1)])
def test_a_few_copies_cost_no_accuracy(n, noise, shift):
    """Among so few samples, wrong labels on the copies do some harm by themselves."""
    losses = []
    for seed in range(5):
        clean = draw_classes(n, seed)
        copied = add_copies(*clean, round(0.02 * n), noise, shift)
        losses.append(measure_accuracy(*clean) - measure_accuracy(*copied))
    assert np.mean(losses) < (0.02 if shift else 0.01)


@pytest.mark.parametrize(("n", "repeats", "noise"), [(80, 1, 0.0), (80, 1, 0.02), (104, 1, 0.0), (80, 3, 0.0)])
def test_all_samples_may_have_copies(n, repeats, noise):
    clean = draw_classes(n)
    copied = add_copies(*clean, repeats * n, noise)
    assert measure_accuracy(*copied) > measure_accuracy(*clean) - 0.02


@pytest.mark.parametrize(("count", "noise"), [(2, 0.0), (2, 0.02), (90, 0.0)])
def test_a_regression_keeps_its_penalty(count, noise):
    features_nF, labels_n = draw_classes(90)
    values_n1 = features_nF.sum(1, keepdims=True) / 10 + np.random.default_rng(2).normal(size=(90, 1))
    clean = solve_ridge(sum_samples(features_nF, values_n1), 1).penalty
    copied_nF, _ = add_copies(features_nF, labels_n, count, noise)
    copied = sum_samples(copied_nF, np.concatenate([values_n1, values_n1[:count]]))
    assert clean / 2 < solve_ridge(copied, 1).penalty < 2 * clean


def test_values_without_noise_are_fitted_although_features_depend_on_each_other():
    categories_n5 = np.eye(5)[np.arange(200) % 5]
    solution = solve_ridge(sum_samples(categories_n5, categories_n5 @ np.arange(5.0)[:, None]), 1)
    assert (solution.weight_CF[0] + solution.bias_C).numpy() == pytest.approx(np.arange(5), abs=1e-4)


@pytest.mark.parametrize("n", [1, 2, 3])
def test_very_few_samples_get_a_solution(n):
    features_nF, labels_n = draw_classes(n)
    solution = solve_ridge(sum_samples(features_nF, np.eye(4)[labels_n]), 1, penalty_rule=choose_for_classes)
    assert solution.weight_CF.isfinite().all() and solution.penalty > 1e-3


@pytest.mark.slow
def test_a_run_survives_copies(tmp_path):
    pixels, labels = load_digits(return_X_y=True)
    features = np.tanh((pixels / 8 - 1) @ np.random.default_rng(0).normal(size=(64, 256)) / 4).astype("float32")

    def train(places):
        data = features[places], labels[places], features[800:], labels[800:]
        flags = dict(protocol="ridge", workers=4, val_fraction=0.02, results_dir=tmp_path, quiet=True)
        return dl.train(data, torch.nn.Linear(256, 10), **flags).summary

    with_copies = np.concatenate([np.arange(250), np.arange(5)])
    clean = train(np.arange(250))
    copied = train(with_copies)
    assert copied["test_accuracy"] > clean["test_accuracy"] - 0.01 and copied["test_loss"] < 1.2 * clean["test_loss"]


@pytest.mark.slow
def test_real_owners_may_hold_the_same_samples(tmp_path):
    """No owner can see these copies: each has only its own rows and the sums of all."""
    features_nF, labels_n = draw_classes(56)
    table = pd.DataFrame(features_nF[:, :20].round(3)).add_prefix("x").assign(label=[f"kind{c}" for c in labels_n])
    shares = [table[:40], table[8:48], table[16:]]
    team = SmallTeam(tmp_path, shares, "--model linear --protocol ridge")
    owners, simulated = team.finish("train", "score"), team.simulate()
    assert all(torch.equal(owner.fleet.rows_RD[0], simulated.fleet.rows_RD[0]) for owner in owners)
    assert np.array_equal(team.read_scores(), simulated.scores_n[simulated.job.train_ids].numpy())

    job = simulated.job
    sums_S = sum_shard(job, job.train_ids)
    _, penalty = Ridge().solve_layer(job, sums_S / 3, None)
    assert penalty > 0.01
    expected_D = Ridge().solve_together(job, job.shards)
    assert torch.allclose(owners[0].fleet.rows_RD[0], expected_D, atol=1e-4)
