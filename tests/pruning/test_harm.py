"""The test of which samples harm."""

import tracemalloc

import numpy as np
import pandas as pd
import pytest
import scipy.stats
import torch
from sklearn.datasets import load_digits
from sklearn.linear_model import LogisticRegression

from decentralized.attribution import harm
from decentralized.attribution.harm import Harm, compute_t, count_significant, find_harmful_samples, mark_by_scores
from decentralized.pruning.choosing.stored_harm import examine_run
from decentralized.scoring.stage1 import open_stage1
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.errors import UsageError
from tests.command import arguments


def draw_noise(seed, folds=100):
    """Draw influences of 300 samples that share three directions, as real ones do."""
    generator = np.random.default_rng(seed)
    return generator.normal(size=(300, 3)) @ generator.normal(size=(3, folds))


def find_harm(influences, validation_samples):
    """Return the marks that the test gives to samples with these influences."""
    m, G = influences.shape
    team = harm.Team()
    team.deal_folds = lambda v: harm.Folds(G, validation_samples, torch.zeros(v))
    team.fit_curvature = lambda *_: None
    samples = np.zeros((m, 1)), np.zeros(m, int)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(harm, "measure_fold_influences", lambda *_: influences.copy())
        result = find_harmful_samples(np.ones((2, 1)), *samples, *samples, team=team)
    return Harm(result.is_harmful_m, result.is_helpful_m)


@pytest.mark.parametrize("classes", [10, 2])
def test_the_arrays_of_scikit_learn_show_a_confusion_and_clean_labels_show_none(classes):
    X, digits = load_digits(return_X_y=True)
    order = np.random.default_rng(0).permutation(len(X))
    X, digits = X[order] / 16, digits[order]
    true = digits % classes
    cheap = np.where(np.isin(digits, [3, 5, 7]) & (order % 4 > 0), (true + 1) % classes, true)[:800]

    def examine(labels):
        model = LogisticRegression(C=0.1).fit(X[:800], labels)
        layer = np.column_stack([model.coef_, model.intercept_])
        held_out = pd.DataFrame(X)[800:1000], pd.Series(true)[800:1000]
        return find_harmful_samples(layer, X[:800], labels, *held_out, is_counted_m=np.ones(800, int))

    result, is_wrong = examine(cheap), cheap != true[:800]
    assert result.is_found and result.is_harmful_m[is_wrong].mean() > 0.6 > 0.1 > result.is_harmful_m[~is_wrong].mean()
    assert not examine(true[:800]).is_found


def test_the_overconfidence_of_a_model_that_has_memorized_is_no_harm(monkeypatch):
    generator = np.random.default_rng(0)
    labels = np.arange(600) % 4
    X = generator.normal(size=(600, 100)) + np.eye(100)[labels]
    model = LogisticRegression(C=10).fit(X[:200], labels[:200])
    arrays = np.column_stack([model.coef_, model.intercept_]), X[:200], labels[:200], X[200:], labels[200:]
    assert not find_harmful_samples(*arrays).is_found
    monkeypatch.setattr(harm, "TEMPERATURES_T", np.ones(1))
    assert find_harmful_samples(*arrays).is_found


@pytest.mark.parametrize("change, reason", [
    ({"layer_CA": np.ones(3)}, "shape"), ({"layer_CA": np.ones((3, 5))}, "do not fit"),
    ({"labels_m": np.zeros(8, int)}, "shape"), ({"val_labels_v": np.full(9, 3)}, "from 0 to 2"),
    ({"val_features_vF": np.full((9, 2), np.nan)}, "finite"),
    ({"val_features_vF": np.ones((9, 3))}, "shape"), ({"labels_m": ["a"] * 9}, "numbers"),
    ({"residuals_mC": np.ones((9, 1))}, "shape"), ({"class_weights_C": [1, 2]}, "shape"),
    ({"val_features_vF": np.ones((0, 2)), "val_labels_v": np.zeros(0, int)}, "needs validation samples"),
])  # fmt: skip
def test_arrays_that_do_not_fit_are_refused(change, reason):
    features, labels = np.ones((9, 2)), np.zeros(9, int)
    arrays = {"layer_CA": np.eye(3), "features_mF": features, "labels_m": labels}
    with pytest.raises(UsageError, match=reason):
        find_harmful_samples(**arrays | {"val_features_vF": features, "val_labels_v": labels} | change)


def test_t_is_students():
    influences = draw_noise(0)
    expected = scipy.stats.ttest_1samp(influences, 0, axis=1).statistic
    assert compute_t(influences) == pytest.approx(expected)
    assert count_significant(influences - 0.1, 100)[0] == (compute_t(influences - 0.1) < -1.9842).sum() > 0


def test_a_share_that_chance_explains_counts_as_none():
    noises = [draw_noise(seed) for seed in range(60)]
    assert sum((compute_t(noise) < -2).mean() > 0.05 for noise in noises) > 5
    assert sum(np.any(find_harm(noise, 100)) for noise in noises) <= 2


@pytest.mark.parametrize("folds", [10, 200])
def test_harm_and_help_are_found_unless_they_are_negligible(folds):
    influences = np.random.default_rng(0).normal(size=(300, folds))
    influences[:100] -= 5
    influences[80:100] *= 1e-3
    influences[100:150] += 5
    influences[-1] = 0
    harmful, helpful = find_harm(influences, 200)
    assert harmful[:80].all() and not harmful[80:].any()
    assert helpful[100:150].all() and helpful.sum() < 60 and not helpful[-1]


def test_a_huge_validation_set_does_not_make_a_slight_effect_count():
    influences = np.random.default_rng(0).normal(-0.1, size=(300, 200))
    assert find_harm(influences, 200).is_harmful_m.any() and not find_harm(influences, 5000).is_harmful_m.any()


def test_other_scores_take_only_the_counts():
    marks = Harm(np.array([1, 1, 0, 0, 0], bool), np.array([0, 0, 1, 0, 0], bool))
    harmful, helpful = mark_by_scores(marks, np.array([5, 4, 3, 2, 1]), is_tested_m=np.arange(5) < 4)
    assert np.flatnonzero(harmful).tolist() == [2, 3] and np.flatnonzero(helpful).tolist() == [0]


def test_the_draws_of_signs_are_not_all_held():
    influences = np.random.default_rng(0).normal(size=(20_000, 10))
    tracemalloc.start()
    find_harm(influences, 100)
    peak = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    assert peak < 20_000 * 1000 * 8


@pytest.mark.filterwarnings("ignore:scores of 'if'")
@pytest.mark.parametrize("flags, folds", [("", 143), ("--val_fraction 0.5 --class_weights balanced", 200)])
def test_the_folds_add_up_to_if_on_the_loss_whatever_the_objective(tmp_path, flags, folds):
    flags += " --worker_weights samples"
    by_error, by_loss = (
        open_stage1(parse(PruningConfig, arguments(tmp_path, *flags.split(), "--objective", name), ""))
        for name in ("error", "loss")
    )
    influences = torch.from_numpy(examine_run(by_error).influences_mG)
    assert influences.shape == (300, folds)
    expected = by_loss.scores("if")[0][by_loss.job.train_ids]
    torch.testing.assert_close(influences.sum(1) / 300 / len(by_loss.job.val_ids), expected, rtol=1e-3, atol=1e-5)


def test_the_seed_draws_the_folds_of_many_validation_samples():
    first, again, second = (harm.Team(seed).deal_folds(1000).own_v for seed in (0, 0, 1))
    assert torch.equal(first, again) and not torch.equal(first, second)
    assert (first.bincount() == 5).all()
    assert len(first[::10].unique()) > 70  # of ten classes in turn, each would fill 20 folds
