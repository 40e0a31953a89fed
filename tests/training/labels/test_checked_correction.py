"""Correcting cheap labels with a few checked ones, on arrays."""

import numpy as np
import pytest
import torch
from sklearn.linear_model import LogisticRegression

from decentralized.training.labels.checked_correction import apply_layer, correct_labels, refit_last_layer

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
