"""What the end of a run advises and concludes fits the flags of that run."""

import numpy as np
import pandas as pd
import pytest
from sklearn.impute import SimpleImputer
from sklearn.linear_model import LogisticRegression
from sklearn.metrics import balanced_accuracy_score
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import StandardScaler

from decentralized import main, main_pruned
from decentralized.extras.simple_models.simple_comparison import measure_balanced_lead
from decentralized.extras.simple_models.simple_models import fit_model, score_balanced_accuracy
from decentralized.storage.run_files import read_summary
from tests.command import arguments, refused

DIVERGING = ("--lr", "1e14", "--epochs", "6")


@pytest.mark.slow
@pytest.mark.parametrize(("flags", "may_isolate"), [
    ("--protocol fedavg", False), ("", True), ("--protocol scaffold", False), ("--protocol d2", False),
    ("--order cta", False), ("--num_workers 1", False),
])  # fmt: skip
def test_all_advice_after_a_nan_is_accepted(tmp_path, capsys, flags, may_isolate):
    advice = refused(capsys, main.main(arguments(tmp_path, *DIVERGING, *flags.split())))
    assert "lower --lr" in advice and "add --warmup_step" in advice
    assert ("--on_bad_worker isolate" in advice) == may_isolate
    advised = ["--lr", "0.01", "--warmup_step", "2"]
    if may_isolate:
        advised += ["--on_bad_worker", "isolate"]
    assert main.main(arguments(tmp_path, *flags.split(), *advised, name="advised")) == 0


@pytest.mark.slow
def test_a_run_to_be_scored_is_not_told_to_isolate_or_to_add_what_it_has(tmp_path, capsys):
    advice = refused(capsys, main_pruned.main(arguments(tmp_path, *DIVERGING, "--warmup_step", "2")))
    assert advice.endswith(": lower --lr.")


def test_weights_and_balanced_accuracy_are_those_of_scikit_learn():
    draw = np.random.default_rng(0)
    targets = draw.choice([0, 2, 3], 200, p=[0.8, 0.15, 0.05])  # class 1 has no samples
    inputs = draw.normal(size=(200, 3)) + targets[:, None] / 2
    weighted, balanced = (
        make_pipeline(SimpleImputer(), StandardScaler(), LogisticRegression(class_weight=weights))
        for weights in (None, "balanced")
    )
    fit_model(weighted, inputs, targets, 200 / (3 * np.bincount(targets)[targets]))
    predicted = weighted.predict(inputs)
    np.testing.assert_array_equal(predicted, balanced.fit(inputs, targets).predict(inputs))
    assert score_balanced_accuracy(predicted, targets) == pytest.approx(balanced_accuracy_score(targets, predicted))


@pytest.mark.parametrize(("rare", "is_significant"), [(10, False), (500, True)])
def test_a_small_lead_counts_only_with_enough_samples_of_the_rare_class(rare, is_significant):
    targets = np.repeat([0, 1], [500, rare])
    worse = targets.copy()
    worse[:20] = 1
    mean, _, high = measure_balanced_lead(worse, targets, targets)
    assert mean == pytest.approx(-0.02) and (high < 0) == is_significant


@pytest.mark.slow
@pytest.mark.simple_models
def test_a_balanced_run_is_compared_with_balanced_models(tmp_path, capsys):
    draw = np.random.default_rng(1)
    is_faulty = draw.random(1200) < 0.05
    inputs = draw.normal(size=(1200, 4)) + 0.8 * is_faulty[:, None]
    table = tmp_path / "parts.csv"
    pd.DataFrame(inputs.round(3)).add_prefix("x").assign(label=np.where(is_faulty, "faulty", "good")).to_csv(table)
    flags = ["--dataset_path", table, "--class_weights", "balanced", "--num_workers", 2, "--epochs", 8, "--quiet"]
    flags += ["--results_dir", tmp_path, "--no-plots", "--no-compare_alone"]

    assert main.main([*flags, "--run_name", "new", "--seeds", 2]) == 0
    [verdict] = [line for line in capsys.readouterr().out.splitlines() if "logistic regression" in line]
    assert "balanced accuracy: model" in verdict and "same class weights" in verdict and "worse" not in verdict
    summary = read_summary(tmp_path / "new" / "seed-0" / "stage1")
    linear = summary["simple_models"]["logistic regression"]
    assert 0.65 < linear < 0.9  # without weights it finds hardly any faulty part
    assert summary["leads"]["logistic regression"][0] == pytest.approx(summary["test_balanced_accuracy"] - linear)
