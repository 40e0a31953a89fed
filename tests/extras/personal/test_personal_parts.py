"""The two parts of a personal model, against autograd, scikit-learn and data whose truth is known."""

import numpy as np
import pytest
import torch
from sklearn.ensemble import RandomForestClassifier, RandomForestRegressor

from decentralized.extras.personal import adapted_layer
from decentralized.extras.personal.adapted_layer import ClassLikelihood, Layer, Prior, adapt_layer
from decentralized.extras.personal.owner_fit import measure_trust
from decentralized.extras.personal.personal_model import blend_outputs
from decentralized.extras.personal.simple_fit import convert_forest, fit_simple_model
from decentralized.extras.personal.simple_model import restore_simple_model


def draw(*shape, seed=0):
    return torch.randn(*shape, generator=torch.Generator().manual_seed(seed), dtype=torch.float64)


@pytest.mark.parametrize("classes", [2, 7])
def test_derivatives_of_the_log_loss_are_those_of_autograd(classes, monkeypatch):
    monkeypatch.setattr(adapted_layer, "MOST_WEIGHTED_CLASSES", 3)
    weights_n = draw(20, seed=2).exp()
    likelihood = ClassLikelihood(draw(20, classes), draw(20, 2, seed=1), torch.arange(20) % classes, weights_n)
    point_K = draw(len(likelihood.list_deviations(Prior(1, 1, 1))), seed=3)

    def compute_loss(coefficients_K):
        return likelihood.sum_losses(likelihood.predict(coefficients_K))

    p_nC = likelihood.predict(point_K).exp()
    assert torch.allclose(likelihood.compute_gradient(p_nC), torch.autograd.functional.jacobian(compute_loss, point_K))
    assert torch.allclose(likelihood.compute_hessian(p_nC), torch.autograd.functional.hessian(compute_loss, point_K))


def test_regression_layer_finds_the_owners_weights_and_skips_unknown_targets():
    hidden_nH = draw(300, 4) + 5
    common = Layer(draw(2, 4, seed=1), torch.zeros(2))
    true = Layer(common.weight_CH + draw(2, 4, seed=2), torch.tensor([3.0, -1.0]))
    targets_nC = true.apply(hidden_nH) + 0.5 * draw(300, 2, seed=3)
    targets_nC[::3, 1] = torch.nan
    adapted = adapt_layer(common, hidden_nH, targets_nC, torch.ones(300))
    assert (adapted.weight_CH - true.weight_CH).abs().max() < 0.12
    assert (adapted.apply(hidden_nH) - true.apply(hidden_nH)).square().mean() < 0.02


def test_regression_layer_cancels_common_outputs_that_say_nothing_of_the_owner():
    hidden_nH = draw(120, 60)
    common = Layer(draw(1, 60, seed=1) / 8, torch.zeros(1))
    adapted = adapt_layer(common, hidden_nH, 2 + 0.05 * draw(120, 1, seed=2), torch.ones(120))
    assert (adapted.apply(draw(200, 60, seed=3)) - 2).square().mean() < 0.03**2


def test_class_layer_learns_the_owners_mix_unless_weights_balance_it():
    common = Layer(torch.zeros(3, 4), torch.zeros(3))
    hidden_nH = draw(200, 4)
    classes_n = torch.tensor([2] * 140 + [0] * 40 + [1] * 20)
    adapted = adapt_layer(common, hidden_nH, classes_n, torch.ones(200))
    assert adapted.apply(hidden_nH).softmax(1).mean(0).tolist() == pytest.approx([0.2, 0.1, 0.7], abs=0.01)
    balanced = adapt_layer(common, hidden_nH, classes_n, 200 / (3 * classes_n.bincount()[classes_n]))
    assert balanced.apply(hidden_nH).softmax(1).mean(0).tolist() == pytest.approx([1 / 3] * 3, abs=0.03)


def test_the_rarest_of_many_classes_share_an_offset(monkeypatch):
    monkeypatch.setattr(adapted_layer, "MOST_CLASSES", 2)
    monkeypatch.setattr(adapted_layer, "MOST_WEIGHTED_CLASSES", 2)
    hidden_nH = draw(200, 4)
    classes_n = torch.tensor([4] * 120 + [1] * 50 + [0] * 30)
    adapted = adapt_layer(Layer(torch.zeros(5, 4), torch.zeros(5)), hidden_nH, classes_n, torch.ones(200))
    mix_C = adapted.apply(hidden_nH).softmax(1).mean(0)
    assert mix_C.tolist() == pytest.approx([0.05, 0.25, 0.05, 0.05, 0.6], abs=0.01)


def test_samples_that_the_common_model_knows_by_heart_do_not_scale_it_up():
    common = Layer(draw(10, 200, seed=1) / 7, torch.zeros(10))
    hidden_nH = draw(300, 200)
    adapted = adapt_layer(common, hidden_nH, common.apply(hidden_nH).argmax(1), torch.ones(300))
    assert adapted.weight_CH.norm() < 1.05 * common.weight_CH.norm()


def test_layer_stays_near_the_common_one_where_that_is_right():
    common = Layer(draw(3, 8, seed=1), torch.zeros(3))
    hidden_nH = draw(200, 8)
    p_nC = common.apply(hidden_nH).softmax(1)
    classes_n = p_nC.multinomial(1, generator=torch.Generator().manual_seed(0))[:, 0]
    adapted = adapt_layer(common, hidden_nH, classes_n, torch.ones(200))
    assert (adapted.apply(hidden_nH).softmax(1) - p_nC).abs().mean() < 0.03


def test_few_samples_and_one_target_are_trusted_less():
    assert measure_trust(torch.arange(100) % 2) == 1
    assert measure_trust(torch.arange(6) % 2) == 0.2
    assert measure_trust(torch.ones(100, dtype=torch.int64)) == 0
    assert measure_trust(torch.full((100, 1), 2.5)) == 0


def test_probabilities_and_regression_outputs_are_averaged():
    adapted, simple = torch.tensor([[0.9, 0.1]]), torch.tensor([[0.5, 0.5]])
    assert blend_outputs(adapted.log() + 3, simple.log(), 0.25, True).exp()[0].tolist() == pytest.approx([0.8, 0.2])
    assert blend_outputs(adapted, simple, 0.5, False)[0].tolist() == pytest.approx([0.7, 0.3])


def test_forest_of_tensors_predicts_as_scikit_learn():
    rows_nF = draw(120, 3).float().numpy()
    classes_n = (rows_nF[:, 0] > 0).astype(int) + (rows_nF[:, 1] > 0)
    classifier = RandomForestClassifier(5, min_samples_leaf=3, random_state=0).fit(rows_nF, classes_n)
    regressor = RandomForestRegressor(5, random_state=0).fit(rows_nF, rows_nF[:, :2] ** 2)
    at_thresholds = np.repeat(classifier.estimators_[0].tree_.threshold[:, None], 3, 1).astype(np.float32)
    new_mF = np.concatenate([draw(50, 3, seed=1).float().numpy(), at_thresholds])
    assert np.allclose(convert_forest(classifier)(torch.tensor(new_mF)), classifier.predict_proba(new_mF), atol=1e-6)
    assert np.allclose(convert_forest(regressor)(torch.tensor(new_mF)), regressor.predict(new_mF), atol=1e-5)


@pytest.mark.slow
@pytest.mark.parametrize("is_linear", [True, False])
@pytest.mark.parametrize("has_classes", [True, False])
def test_the_better_simple_model_is_chosen_and_knows_its_loss(is_linear, has_classes):
    rows_nF = draw(2400, 3).float()
    signal_n = rows_nF.sum(1) if is_linear else rows_nF[:, 0].abs() * 4 - 3
    signal_n = signal_n + 0.5 * draw(2400, seed=1)
    targets_n = 2 * (signal_n > 0).long() if has_classes else signal_n[:, None]  # the owner lacks class 1
    rows_nF = rows_nF * torch.tensor([1000.0, 1.0, 1.0]) + 50  # as with --no-scale
    fit = fit_simple_model(rows_nF[:400], targets_n[:400], torch.ones(400), 3 if has_classes else 1)
    assert (fit.model.name != "random forest") == is_linear
    outputs_mC = restore_simple_model(fit.model.state_dict())(rows_nF[400:])
    if has_classes:
        assert torch.allclose(outputs_mC.exp().sum(1), torch.ones(2000))
        assert outputs_mC[:, 1].exp().tolist() == pytest.approx([0.5 / 401.5] * 2000)
        loss = torch.nn.functional.nll_loss(outputs_mC, targets_n[400:])
    else:
        loss = (outputs_mC - targets_n[400:]).square().mean()
    assert fit.held_out_loss == pytest.approx(float(loss), rel=0.3)


@pytest.mark.parametrize("count", [1, 2, 3])
def test_a_few_rows_give_finite_models(count):
    rows_nF, weights_n = draw(count, 2).float(), torch.ones(count)
    for targets_n, outputs in ((torch.arange(count) % 2, 2), (draw(count, 1), 1)):
        assert fit_simple_model(rows_nF, targets_n, weights_n, outputs).model(rows_nF).isfinite().all()
        common = Layer(draw(outputs, 2), torch.zeros(outputs))
        assert adapt_layer(common, rows_nF, targets_n, weights_n).apply(rows_nF).isfinite().all()
