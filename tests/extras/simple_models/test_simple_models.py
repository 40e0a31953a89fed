"""A model is compared with models of scikit-learn: on all training rows, and with a paired interval."""

import numpy as np
import pandas as pd
import pytest
import torch
from sklearn.datasets import load_diabetes, make_classification
from sklearn.ensemble import GradientBoostingRegressor, HistGradientBoostingClassifier, HistGradientBoostingRegressor

import decentralized as dl
from decentralized import main
from decentralized.data.dataset_loader import load_dataset
from decentralized.data.tasks.classification import Classification
from decentralized.extras.simple_models.simple_models import predict_by_simple_models
from decentralized.storage.run_result import Metric, Result
from decentralized.storage.sentences import compare_forecasts
from decentralized.training.measuring.final_result import measure_lead
from tests import ROOT


def score_simple_models(data, train_ids) -> dict[str, float]:
    """Return the first metric of each model of :func:`predict_by_simple_models` on the test samples."""
    found = predict_by_simple_models(data, train_ids)
    return {name: data.task.score(predicted_m, data.test_targets_m.numpy()) for name, predicted_m in found.items()}


def write_table(folder, inputs, labels):
    pd.DataFrame(inputs).add_prefix("x").assign(label=labels).to_csv(folder / "table.csv", index=False)
    return folder / "table.csv"


@pytest.mark.parametrize(("gained", "lost", "said"), [
    (1, 0, "not significantly different from"), (9, 6, "not significantly different from"),
    (12, 1, "is better than"), (1, 12, "is worse than"),
])  # fmt: skip
def test_a_lead_counts_where_its_interval_excludes_zero(gained, lost, said):
    targets, own, simple = np.zeros((3, 160), dtype=int)
    simple[:gained], own[gained : gained + lost] = 1, 1
    lead = measure_lead(Classification(("a", "b")), own, simple, targets)
    text, is_better = compare_forecasts(Result(Metric(), 0.9, forecasts={"tree": 0.8}, leads={"tree": lead}))
    assert lead[0] == pytest.approx((gained - lost) / 160) and said in text and is_better == ("better" in said)


@pytest.mark.slow
def test_all_rows_are_used(tmp_path):
    inputs, labels = make_classification(14_200, 8, n_informative=6, n_clusters_per_class=8, random_state=0)
    data = load_dataset("table", write_table(tmp_path, inputs.round(2), labels), cache_dir=tmp_path)
    found = score_simple_models(data, torch.arange(len(data.targets_n)))["gradient boosting"]
    trees = HistGradientBoostingClassifier(random_state=0).fit(data.inputs_n[:, 0], data.targets_n)
    assert len(data.targets_n) > 11_000 and found == trees.score(data.test_inputs_m[:, 0], data.test_targets_m)


@pytest.mark.slow
def test_boosting_is_as_good_as_either_kind_of_scikit_learn(tmp_path):
    data = load_dataset("table", write_table(tmp_path, *load_diabetes(return_X_y=True)), cache_dir=tmp_path)
    found = score_simple_models(data, torch.arange(len(data.targets_n)))["gradient boosting"]
    for kind in (GradientBoostingRegressor, HistGradientBoostingRegressor):
        trees = kind(random_state=0).fit(data.inputs_n[:, 0], data.targets_n[:, 0, 0])
        predicted = trees.predict(data.test_inputs_m[:, 0])[:, None]
        assert found <= data.task.score(predicted, data.test_targets_m.numpy()) + 1e-9


@pytest.mark.filterwarnings("ignore:the model always gives the same prediction")
@pytest.mark.simple_models
def test_texts_are_compared_whatever_the_tokenizer(tmp_path):
    texts = ROOT / "tests" / "released" / "5cf48c2" / "data" / "hub"
    flags = dict(layers=1, heads=1, width=8, workers=2, epochs=1, context=32, results_dir=tmp_path, quiet=True)
    run = dl.train(texts, **flags, min_shard=2)
    assert run.summary["simple_models"] == {"logistic regression": 1.0}
    assert run.summary["test_samples"] == 12 and "leads" not in run.summary  # too few for an interval


@pytest.mark.simple_models
@pytest.mark.slow
def test_seeds_do_not_turn_a_small_lead_into_a_sure_one(tmp_path, capsys):
    table = write_table(tmp_path, *make_classification(200, 6, random_state=0))
    words = ["--dataset_path", table, "--num_workers", 2, "--seeds", 2, "--results_dir", tmp_path, "--run_name", "a"]
    assert main.main([*words, "--quiet", "--no-compare_alone"]) == 0
    run = dl.open(tmp_path / "a")
    each = [seed.summary["leads"]["gradient boosting"] for seed in run.seeds]
    assert run.summary["leads"]["gradient boosting"] == pytest.approx(np.mean(each, 0))
    assert "not significantly different from the logistic regression" in capsys.readouterr().out
    assert "not significantly different from" in (run.seeds[0].folder / "report.html").read_text()
