"""Correcting cheap labels with a few checked ones, on arrays."""

import numpy as np
import pytest
import torch
from sklearn.linear_model import LogisticRegression

from decentralized.extras.checked.refit import checked_correction
from decentralized.extras.checked.refit.checked_correction import apply_layer, correct_labels, refit_last_layer

N, V = 900, 150


def draw_samples(mistakes, classes=4, seed=0):
    """Return features, true and cheap labels, and a layer that has learned the first N cheap ones."""
    rng = np.random.default_rng(seed)
    true = rng.integers(classes, size=N + V)
    features = rng.normal(size=(N + V, 12)) + 3.5 * np.eye(12)[true]
    is_wrong = rng.random(N + V) < {"confused": 0.7 * (true == 0), "random": 0.3, "none": 0}[mistakes]
    others = 1 if mistakes == "confused" else (true + rng.integers(1, classes, N + V)) % classes
    cheap = np.where(is_wrong, others, true)
    model = LogisticRegression().fit(features[:N], cheap[:N])
    return [torch.from_numpy(part) for part in (features, true, cheap, np.c_[model.coef_, model.intercept_])]


@pytest.mark.parametrize("has_pairs", [True, False])
@pytest.mark.parametrize("mistakes, least", [("confused", 0.98), ("random", 0.96), ("none", 0.998)])
def test_mistakes_are_corrected_and_right_labels_stay(mistakes, least, has_pairs):
    features, true, cheap, layer = draw_samples(mistakes)
    result = correct_labels(layer, features[:N], cheap[:N], features[N:], true[N:], cheap[N:] if has_pairs else None)
    right = (result.probabilities_nC.argmax(1) == true[:N]).float().mean().item()
    assert right >= least
    assert result.probabilities_nC.max(1).values.mean().item() == pytest.approx(right, abs=0.02)
    if has_pairs:
        assert (result.corrected_p == true[N:]).float().mean().item() == pytest.approx(right, abs=0.05)
    else:
        assert result.corrected_p is None


def test_a_cheap_label_beats_a_weak_model():
    features, true, cheap, layer = draw_samples("none")
    blurred = features + 3 * torch.randn(features.shape, generator=torch.Generator().manual_seed(0))
    result = correct_labels(layer, blurred[:N], cheap[:N], blurred[N:], true[N:], cheap[N:])
    assert (result.logits_nC.argmax(1) == true[:N]).float().mean() < 0.7
    assert (result.probabilities_nC.argmax(1) == cheap[:N]).all()


def test_what_a_model_has_memorized_does_not_vouch_for_a_label():
    features, true, cheap, layer = draw_samples("random")
    own = torch.nn.functional.one_hot(cheap, 4) * 6.0
    own[N:] = 0
    logits = apply_layer(layer, features) + own
    arrays = torch.eye(4, 5), logits[:N], cheap[:N], logits[N:], true[N:], cheap[N:]
    with_it, without = (correct_labels(*arrays, memorized).probabilities_nC.argmax(1) for memorized in (None, own[:N]))
    assert (with_it == true[:N]).float().mean() < 0.8 and (without == true[:N]).float().mean() > 0.96


def test_held_out_logits_have_not_seen_their_labels():
    generator = torch.Generator().manual_seed(0)
    features, labels = torch.randn(100, 200, generator=generator), torch.randint(2, (100,), generator=generator)
    refit = refit_last_layer(torch.zeros(2, 200), features, labels)
    assert (apply_layer(refit.layer_CA, features).argmax(1) == labels).float().mean() > 0.9
    assert (refit.held_out_vC.argmax(1) == labels).float().mean() < 0.65


def test_class_weights_move_the_refit():
    features, true, _, layer = draw_samples("none")
    blurred = features + 2 * torch.randn(features.shape, generator=torch.Generator().manual_seed(0))
    plain, weighted = (refit_last_layer(layer, blurred[N:], true[N:], 1 + more * (true[N:] == 0)) for more in (0, 9))
    shares = [(apply_layer(refit.layer_CA, blurred).argmax(1) == 0).float().mean() for refit in (plain, weighted)]
    assert shares[1] > shares[0] + 0.1


def test_a_checked_sample_is_corrected_without_its_own_pair(monkeypatch):
    monkeypatch.setattr(checked_correction, "MODEL_WEIGHTS", (1.0,))
    monkeypatch.setattr(checked_correction, "LABEL_WEIGHTS", (1.0,))
    monkeypatch.setattr(checked_correction, "add_prior", lambda counts, _: counts + 0.5)
    generator = torch.Generator().manual_seed(0)
    checked, cheap = torch.randint(8, (2, 60), generator=generator)
    logits = 0.1 * torch.randn(60, 8, generator=generator)
    _, corrected = checked_correction.weigh_by_pairs(logits, cheap, logits, checked, cheap)
    for i in range(60):
        counts = torch.full((8, 8), 0.5)
        for other in set(range(60)) - {i}:
            counts[checked[other], cheap[other]] += 1
        assert corrected[i] == (logits[i].exp() * counts[:, cheap[i]] / counts.sum(1)).argmax()


def test_classes_that_take_turns_do_not_fill_the_folds():
    labels = torch.arange(100) % 5
    features = torch.randn(100, 5, generator=torch.Generator().manual_seed(0)) + 4 * torch.eye(5)[labels]
    refit = refit_last_layer(torch.zeros(5, 6), features, labels)
    assert (refit.held_out_vC.argmax(1) == labels).float().mean() > 0.95


@pytest.mark.parametrize("has_pairs", [True, False])
@pytest.mark.parametrize("missing", [[3], [2, 3]])
def test_a_class_without_checked_samples_keeps_its_labels_and_is_still_predicted(missing, has_pairs):
    features, true, cheap, layer = draw_samples("confused")
    is_missing = torch.isin(true, torch.tensor(missing))
    checked = torch.arange(N, N + V)[~is_missing[N:]]
    pairs = cheap[checked] if has_pairs else None
    result = correct_labels(layer, features[:N], cheap[:N], features[checked], true[checked], pairs)
    is_right = result.probabilities_nC.argmax(1) == true[:N]
    assert is_right[is_missing[:N]].all() and is_right.float().mean() > 0.98
    is_predicted = apply_layer(result.refit.layer_CA, features).argmax(1) == true
    assert is_predicted[is_missing].float().mean() > 0.95


@pytest.mark.parametrize("refuting, is_spared", [(0, True), (4, True), (5, False)])
def test_a_class_is_spared_until_five_checked_samples_refute_it(refuting, is_spared):
    cheap_v = torch.tensor([1] * refuting + [0] * 5 + [-1] * 5)
    is_spared_n = checked_correction.find_unjudged(torch.arange(3), torch.zeros_like(cheap_v), cheap_v)
    assert is_spared_n.tolist() == [False, is_spared, True]


def test_held_out_logits_have_not_seen_their_groups():
    generator = torch.Generator().manual_seed(0)
    groups = torch.arange(200) // 4
    features = torch.randn(50, 100, generator=generator)[groups]
    labels = torch.randint(2, (50,), generator=generator)[groups]

    def measure_accuracy(group_v):
        result = correct_labels(torch.zeros(2, 100), features, labels, features, labels, groups=(group_v, group_v))
        return (result.refit.held_out_vC.argmax(1) == labels).float().mean()

    assert measure_accuracy(groups) < 0.7 and measure_accuracy(torch.arange(200)) > 0.95
    assert measure_accuracy(0 * groups) > 0.95  # a single group has to be divided


def test_several_draws_of_the_folds_steady_the_refit():
    features, true, _, layer = draw_samples("confused")
    blurred = features[:40] + 2 * torch.randn(40, 12, generator=torch.Generator().manual_seed(0))

    def measure_variance(draws):
        refits = [refit_last_layer(layer, blurred, true[:40], seed=seed, draws=draws) for seed in range(3)]
        return torch.stack([refit.held_out_vC for refit in refits]).var(0).mean()

    assert measure_variance(5) < measure_variance(1) / 2
