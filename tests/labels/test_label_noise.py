"""The judgement of labels, on outputs whose truth is known."""

from __future__ import annotations

import numpy as np
import pytest
from scipy.optimize import approx_fprime
from scipy.special import softmax

from decentralized.labels import calibration, label_noise
from decentralized.labels.calibration import Calibration
from decentralized.labels.label_noise import Noise, judge_classes, judge_findings
from decentralized.labels.memorization import GAIN, has_memorized, remove_memorization, select_early_states
from decentralized.labels.value_outliers import judge_values
from decentralized.utils.statistics import auroc


def draw_outputs(seed, m=1500, C=6, lead=3.5):
    """Return a generator, the outputs [1, m, C] of a model that has seen none of the samples, and their classes."""
    generator = np.random.default_rng(seed)
    true_m = generator.integers(C, size=m)
    return generator, (generator.normal(size=(m, C)) + lead * np.eye(C)[true_m])[None].astype(np.float32), true_m


def judge(outputs_SmC, labels_m, group_m=None):
    zeros_m = np.zeros(len(labels_m), int)
    return judge_classes(outputs_SmC, labels_m, zeros_m > 0, zeros_m if group_m is None else group_m)


@pytest.mark.fast_cases(1)
@pytest.mark.parametrize("share", [0.03, 0.1, 0.3])
@pytest.mark.parametrize("is_similar", [False, True])
def test_wrong_labels_are_counted_and_corrected(share, is_similar):
    generator, outputs, true_m = draw_outputs(0)
    is_wrong_m = generator.random(len(true_m)) < share
    other_m = true_m ^ 1 if is_similar else (true_m + generator.integers(1, 6, len(true_m))) % 6
    found = judge(outputs, np.where(is_wrong_m, other_m, true_m))
    assert found.expected_m.sum() == pytest.approx(is_wrong_m.sum(), rel=0.2)
    assert auroc(-found.suspicion_m, is_wrong_m) > 0.99
    assert (found.suggested_m == true_m)[found.is_wrong_m].mean() > 0.85


@pytest.mark.slow
@pytest.mark.parametrize("lead", [2.0, 3.5])
def test_mistakes_of_the_model_are_no_wrong_labels(lead):
    _, outputs, true_m = draw_outputs(1, lead=lead)
    found = judge(outputs, true_m)
    assert found.is_wrong_m.sum() <= 2 and (outputs[0].argmax(1) != true_m).sum() > 30


@pytest.mark.slow
def test_a_careless_owner_gets_its_own_rate():
    generator, outputs, true_m = draw_outputs(2, lead=2.5)
    group_m = np.arange(len(true_m)) % 5
    labels_m = np.where((group_m == 3) & (generator.random(len(true_m)) < 0.4), (true_m + 1) % 6, true_m)
    shares = np.bincount(group_m, judge(outputs, labels_m, group_m).expected_m) / 300
    assert shares[3] == pytest.approx(0.4, abs=0.1) and np.delete(shares, 3).max() < 0.03


@pytest.mark.slow
def test_a_rare_class_that_the_model_takes_for_another_is_not_called_wrong():
    _, outputs, true_m = draw_outputs(3, C=7)
    outputs[..., 6], labels_m = -5.0, true_m.copy()
    outputs, labels_m = outputs[:, true_m < 6], labels_m[true_m < 6]
    labels_m[np.flatnonzero(labels_m == 0)[:15]] = 6
    found = judge(outputs, labels_m)
    assert found.unknown == (6,) and not found.is_wrong_m[labels_m == 6].any()


def test_large_data_are_judged_by_a_calibration_on_a_part(monkeypatch):
    monkeypatch.setattr(label_noise, "MOST_FITTED", 400)
    generator, outputs, true_m = draw_outputs(4)
    is_wrong_m = generator.random(len(true_m)) < 0.1
    found = judge(outputs, np.where(is_wrong_m, (true_m + 2) % 6, true_m))
    assert found.expected_m.sum() == pytest.approx(is_wrong_m.sum(), rel=0.2)


def test_float32_fits_the_probabilities_of_float64(monkeypatch):
    generator, outputs, true_m = draw_outputs(0, m=300, lead=2)
    outputs = np.concatenate([outputs, generator.normal(size=outputs.shape).astype(np.float32)])
    likelihood_mC = 0.02 + 0.88 * np.eye(6)[true_m]
    probabilities = []
    for most in calibration.MOST_IN_FLOAT64, 0:
        monkeypatch.setattr(calibration, "MOST_IN_FLOAT64", most)
        some = Calibration.of_outputs(outputs).select(np.arange(300))
        parameters_P = some.fit_parameters(some.guess_parameters(true_m), likelihood_mC, steps=40)
        probabilities.append(some.compute_probabilities(parameters_P))
    assert [one.dtype for one in probabilities] == [np.float64, np.float32]
    np.testing.assert_allclose(*probabilities, atol=0.005)


def test_constant_outputs_accuse_nobody():
    found = judge(np.zeros((3, 60, 3), np.float32), np.arange(60) % 3)
    assert np.isfinite(found.suspicion_m).all() and not found.is_wrong_m.any() and found.is_unsure


def test_the_labels_of_a_class_are_a_distribution():
    generator = np.random.default_rng(5)
    noise = Noise(np.array([0.01, 0.9]), generator.random((4, 4)) * (1 - np.eye(4)))
    for group in range(2):
        likelihood = noise.compute_likelihood(np.arange(4), np.full(4, group))
        assert likelihood.sum(0) == pytest.approx(1) and likelihood.diagonal().min() >= 0.5 - 1e-12


def test_the_gradient_of_the_calibration(monkeypatch):
    generator, seen = np.random.default_rng(6), []
    monkeypatch.setattr(calibration, "minimize", lambda loss, start, **_: seen.append(loss) or type("", (), {"x": 0}))
    some = Calibration.of_outputs(generator.normal(size=(3, 40, 4)), generator.normal(size=(40, 5)))
    start_P = some.guess_parameters(np.arange(40) % 4)
    some.fit_parameters(start_P, generator.random((40, 4)), steps=1)
    at_P = 0.3 * generator.normal(size=len(start_P))
    assert seen[0](at_P)[1] == pytest.approx(approx_fprime(at_P, lambda p: seen[0](p)[0], 1e-7), abs=1e-4)


def test_memorization_is_what_training_samples_gain_beyond_held_out_ones():
    generator, outputs, true_m = draw_outputs(7, lead=1.0)
    targets_mC, is_trained_m = np.eye(6)[true_m], np.arange(len(true_m)) < 1000
    residuals_mC = targets_mC - softmax(outputs[0], 1)
    learned_mC = 1.3 * outputs[0] + 0.5 * residuals_mC + 0.01 * generator.normal(size=residuals_mC.shape)
    for slope in (0.0, 2.0):
        own_mC = slope * residuals_mC * is_trained_m[:, None]
        states = np.stack([outputs[0], learned_mC + own_mC])
        corrected = remove_memorization(states, targets_mC, is_trained_m, lambda logits: softmax(logits, 1))
        assert np.abs(corrected[1] - (states[1] - GAIN * own_mC)).max() < 0.01


def test_wrong_labels_are_found_after_a_training_that_has_memorized_them():
    generator, outputs, true_m = draw_outputs(9, m=900)
    is_trained_m = np.arange(900) < 700
    is_wrong_m = is_trained_m & (generator.random(900) < 0.15)
    labels_m = np.where(is_wrong_m, (true_m + generator.integers(1, 6, 900)) % 6, true_m)
    is_label_mC = labels_m[:, None] == np.arange(6)
    states = np.array([0.1, 2, 2.5, 3])[:, None, None] * outputs
    assert not has_memorized(states, is_label_mC, is_trained_m)

    states[2:] += np.array([8, 20])[:, None, None] * (is_label_mC & is_trained_m[:, None])
    assert len(select_early_states(states, is_label_mC, is_trained_m)) == 2
    found = judge_classes(states, labels_m, is_trained_m, 1 - is_trained_m)
    assert found.is_wrong_m[is_wrong_m].mean() > 0.8 and found.is_wrong_m[~is_wrong_m].mean() < 0.02


@pytest.mark.slow
def test_findings_are_judged_one_by_one_and_unknown_ones_stay():
    generator = np.random.default_rng(8)
    true_mC = (generator.random((1000, 3)) < [0.4, 0.1, 0.0]).astype(np.uint8)
    outputs = (generator.normal(size=true_mC.shape) + 6.0 * true_mC - 3)[None].astype(np.float32)
    labels_mC = true_mC.copy()
    labels_mC[:40, 0] ^= 1
    labels_mC[20:200, 1] = 255
    found = judge_findings(outputs, labels_mC, np.zeros(1000, bool), np.zeros(1000, int))
    assert found.is_wrong_m[:40].sum() >= 38 and found.is_wrong_m[40:].sum() <= 2 and found.unknown == (2,)
    assert (found.suggested_m[20:200, 1] == 255).all() and (found.suggested_m[:, 0] == true_mC[:, 0]).mean() > 0.995


def test_values_are_judged_by_the_errors_of_similar_predictions():
    generator = np.random.default_rng(9)
    predicted_m = np.sort(generator.uniform(0.5, 5, 2000))
    values_mC = np.stack([predicted_m * (1 + 0.1 * generator.normal(size=2000)), predicted_m], 1)
    values_mC[100:110, 0] += 1.5  # no larger than the usual errors of the largest values
    values_mC[::3, 1] = np.nan
    found = judge_values(np.stack([predicted_m, predicted_m], 1)[None], values_mC, np.zeros(2000, bool))
    assert np.flatnonzero(found.is_wrong_m).tolist() == list(range(100, 110))
    assert found.suggested_m[100:110, 0] == pytest.approx(predicted_m[100:110], abs=0.05)
    assert np.array_equal(found.suggested_m[110:], values_mC[110:], equal_nan=True)


def test_a_gross_error_gets_a_suggestion_among_the_usual_values():
    generator = np.random.default_rng(10)
    values_m1 = 0.001 * generator.normal(size=(300, 1))  # standardized by a deviation that the error has made
    outputs = generator.normal(size=(2, 300, 1))
    values_m1[7], outputs[:, 7] = 17.0, 9.0
    found = judge_values(outputs, values_m1, np.arange(300) < 200)
    assert np.flatnonzero(found.is_wrong_m).tolist() == [7] and abs(found.suggested_m[7, 0]) < 0.001 and found.is_unsure


@pytest.mark.slow
def test_errors_in_one_direction_between_two_classes():
    generator, outputs, true_m = draw_outputs(11, C=2, lead=4.0)
    is_missed_m = (true_m == 1) & (generator.random(len(true_m)) < 0.25)
    found = judge(outputs, np.where(is_missed_m, 0, true_m))
    assert found.expected_m.sum() == pytest.approx(is_missed_m.sum(), rel=0.15)


@pytest.mark.slow
def test_a_worker_that_holds_a_rare_label_does_not_raise_the_estimate():
    generator = np.random.default_rng(12)
    true_m = (generator.random(3000) < 0.15).astype(int)
    outputs = (generator.normal(size=(3000, 2)) + 1.5 * np.eye(2)[true_m])[None].astype(np.float32)
    labels_m = true_m ^ (generator.random(3000) < 0.1)
    by_label, together = (judge(outputs, labels_m, group_m).expected_m.sum() for group_m in (labels_m, None))
    assert by_label == pytest.approx(together, rel=0.02)


@pytest.mark.ci_every(3)
@pytest.mark.slow
@pytest.mark.parametrize("mistakes", ["none", "random", "pairs"])
def test_the_quick_calibration_of_many_classes_agrees_with_the_thorough_one(mistakes, monkeypatch):
    generator, outputs, true_m = draw_outputs(0, m=1200, C=60, lead=4.5)
    other_m = {"none": true_m, "random": generator.integers(60, size=1200), "pairs": true_m ^ 1}[mistakes]
    labels_m = np.where(generator.random(1200) < 0.15, other_m, true_m)
    zeros_m = np.zeros(1200, int)
    quick = judge(outputs, labels_m)
    monkeypatch.setattr("decentralized.labels.label_noise.MANY_CLASSES", 60)
    thorough = judge_classes(outputs, labels_m, zeros_m > 0, zeros_m)
    assert 0 < np.abs(quick.expected_m - thorough.expected_m).mean() < 0.005
    assert (quick.suggested_m == thorough.suggested_m).mean() > 0.99


@pytest.mark.parametrize("concentration", [0.03, 0.3, 30])
def test_the_approximate_evidence_gives_the_same_pairs(concentration):
    generator = np.random.default_rng(0)
    mistakes_CC = generator.poisson(generator.gamma(concentration, 0.2 / concentration, (60, 60)))
    counts_CC = 108 * np.eye(60) + mistakes_CC + generator.uniform(0, 0.002, (60, 60))
    is_known_C = np.arange(60) > 5
    exact, quick = (label_noise.estimate_pairs(counts_CC, 0.1, is_known_C, is_quick) for is_quick in (False, True))
    np.testing.assert_array_equal(quick, exact)
