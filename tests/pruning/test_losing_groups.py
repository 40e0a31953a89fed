"""The classes and workers that a verdict names."""

from __future__ import annotations

import numpy as np
import pytest
from scipy import stats
from sklearn.metrics import roc_auc_score

from decentralized.pruning.stage2.losing_groups import compare_area, find_losers, find_losers_over_seeds
from decentralized.storage.pruning_sentences import describe_verdict
from decentralized.storage.run_result import Metric

NAMES = ("well", "ill")


def summarize(targets, predicted, workers=(0.9, 0.9)):
    recalls = {name: float((predicted[targets == c] == c).mean()) for c, name in enumerate(NAMES)}
    return {
        "test_accuracy": float((predicted == targets).mean()), "test_accuracy_by_class": recalls,
        "worker_test_accuracy": list(workers), "worker_test_samples": len(targets),
    }  # fmt: skip


def predict(found):
    """Return the targets of 240 samples of which 12 are ill, and predictions that find so many of these."""
    return (np.arange(240) < 12) * 1, (np.arange(240) < found) * 1


def test_a_rare_class_is_named_where_the_accuracy_hardly_moves():
    (targets, before), (_, after) = predict(7), predict(1)
    losers = find_losers(summarize(targets, before), summarize(targets, after), NAMES, targets, (before, after))
    verdict = describe_verdict({"algorithm": "drop", "over_stage1": (-0.02, -0.05, 0.01), "losers": losers}, Metric())
    assert verdict.startswith("dropping wrong labels made no measurable difference on average")
    assert verdict.endswith("measurably worse than with all samples: class 'ill' (recall from 58.3 % to 8.3 %)")


@pytest.mark.parametrize("found", [5, 7, 12])
def test_a_small_loss_and_a_gain_are_not_named(found):
    (targets, before), (_, after) = predict(7), predict(found)
    assert find_losers(summarize(targets, before), summarize(targets, after), NAMES, targets, (before, after)) == []


def test_a_class_is_named_without_predictions():
    (targets, before), (_, after) = predict(9), predict(1)
    (loser,) = find_losers(summarize(targets, before), summarize(targets, after), NAMES, targets)
    assert (loser["name"], loser["before"]) == ("ill", 0.75)


def test_a_worker_is_named_without_predictions_and_the_worst_come_first():
    targets, predicted = predict(7)
    before, after = (summarize(targets, predicted, each) for each in ([0.9] * 6, [0.9, 0.7, 0.88, 0.4, 0.95, 0.75]))
    verdict = describe_verdict({"algorithm": "drop", "losers": find_losers(before, after, NAMES, targets)}, Metric())
    assert verdict.endswith(
        "worker 3 (accuracy from 90.0 % to 40.0 %), worker 1 (accuracy from 90.0 % to 70.0 %), 1 more worker"
    )


def test_a_worker_whose_error_has_risen_is_named():
    common = {"metric": vars(Metric("rmse", False)), "test_rmse": 5, "test_rmse_interval": [4.5, 5.5]}
    common |= {"test_samples": 200, "worker_test_samples": 200}
    before, after = (common | {"worker_test_rmse": each} for each in ([5, 5, 5], [3, 5.2, 8]))
    assert [loser["name"] for loser in find_losers(before, after, ["price"], np.zeros(200))] == ["2"]


def test_equal_models_rarely_have_a_loser():
    rng, targets = np.random.default_rng(0), np.arange(300) % 2
    pairs = [[np.where(rng.random(300) < 0.8, targets, 1 - targets) for _ in range(2)] for _ in range(200)]
    found = [find_losers(*(summarize(targets, one) for one in pair), NAMES, targets, pair) for pair in pairs]
    assert sum(map(bool, found)) <= stats.binom.ppf(0.99, 200, 0.05)


@pytest.mark.slow
def test_the_test_of_a_finding_agrees_with_a_bootstrap():
    rng = np.random.default_rng(0)
    labels = (rng.random(400) < 0.3).astype(np.uint8)
    before = labels + rng.normal(size=400)
    after = before + 0.8 * rng.normal(size=400)
    draws = [np.arange(400), *rng.integers(400, size=(150, 400))]
    loss, *losses = (roc_auc_score(labels[i], before[i]) - roc_auc_score(labels[i], after[i]) for i in draws)
    p_value = compare_area(0, labels[:, None], before[:, None], after[:, None])
    assert stats.norm.isf(p_value) == pytest.approx(loss / np.std(losses), rel=0.2)


@pytest.mark.parametrize(("found", "named"), [((3, 2, 3, 4), ["ill"]), ((6, 6), []), ((1, 1), ["ill"]), ((9, 2), [])])
def test_over_seeds_a_loss_is_steady_or_large(found, named):
    targets, before = predict(7)
    records = []
    for _, after in map(predict, found):
        stages = {"stage1": summarize(targets, before), "stage2": summarize(targets, after)}
        records.append(stages | {"losers": find_losers(*stages.values(), NAMES, targets, (before, after))})
    assert [loser["name"] for loser in find_losers_over_seeds(records)] == named
