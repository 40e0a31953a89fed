"""EL2N, forgetting, CCS, and a user's own selection."""

from types import SimpleNamespace

import numpy as np
import pandas as pd
import pytest
import torch

import decentralized as dl
from decentralized import main_pruned
from decentralized.attribution.difficulty import score_by_el2n, score_by_forgetting
from decentralized.pruning.rules.score_strata import keep_strata
from decentralized.utils.errors import UsageError
from tests.command import arguments, prune, refused


def make_trajectory(probabilities_at):
    """Four training samples of class 0, and a validation sample. The rows of a step are its number."""
    return SimpleNamespace(
        num_steps=40,
        epochs=4,
        targets_n=torch.zeros(5, dtype=torch.int64),
        worker_of_n=torch.tensor([0, 0, 1, 1, -1]),
        forwards=lambda steps: ((t, t) for t in steps),
        sample_outputs=lambda t: torch.tensor([[p, 1.0 - p] for p in probabilities_at[t]]).log(),
    )


def test_el2n_is_the_norm_of_the_error_after_a_tenth_of_the_steps():
    scores_n = score_by_el2n(make_trajectory({4: [1, 0.5, 0.25, 0, 0]}), None, int)
    assert (scores_n / 2**0.5).tolist() == pytest.approx([0, 0.5, 0.75, 1, 0])


def test_forgetting_counts_events_and_ranks_what_is_never_learned_highest():
    hits = {10: [0, 1, 1, 0, 0], 20: [1, 0, 0, 0, 0], 30: [1, 1, 1, 0, 0], 40: [1, 1, 0, 0, 0]}
    assert score_by_forgetting(make_trajectory(hits), None, int).tolist() == [0, 1, 2, 4, 0]


def test_ccs_drops_the_hardest_and_spreads_over_the_other_scores():
    scores_n = np.linspace(0, 1, 1000) ** 3
    ids = keep_strata([np.arange(1000)], [100], scores_n, seed=0)
    assert len(set(ids)) == 100 and ids.max() < 700
    assert np.histogram(scores_n[ids], bins=5, range=(0, scores_n[699]))[0].tolist() == [20] * 5


@pytest.mark.slow
def test_top_keeps_the_hardest_and_neither_it_nor_ccs_checks_labels(tmp_path, monkeypatch, capsys):
    monkeypatch.setattr("decentralized.labels.label_check.judge_in_two_fits", None)
    flags = "--pruning_algorithm el2n forgetting --selection top ccs --train_ratio 0.5".split()
    table = pd.read_csv(prune(tmp_path, *flags) / "scores.csv")
    assert capsys.readouterr().out.count("in one of the runs, ties decide") == 1
    assert [name for name in table if name.startswith("kept_random_scores")] == ["kept_random_scores_0.5_ccs"]
    for method in ("el2n", "forgetting"):
        for _, rows in table.groupby("worker"):
            scores, is_kept = rows[f"score_{method}"], rows[f"kept_{method}_0.5_top"]
            assert scores[is_kept].min() >= scores[~is_kept].max()
            assert rows[f"kept_{method}_0.5_ccs"].sum() == is_kept.sum()


@pytest.mark.parametrize("is_own_first", [True, False])
def test_a_function_that_is_called_like_a_baseline_keeps_its_scores(finished_run, copy_run, is_own_first, capsys):
    def el2n(trajectory):
        print("scoring")
        return trajectory.targets_n

    run = dl.open(copy_run(finished_run))
    methods = [el2n, "el2n"] if is_own_first else ["el2n", el2n]
    scores = {method: run.scores(method) for method in methods * 2}
    assert scores[el2n].max() == 9 and scores["el2n"].max() < 2**0.5 and scores[el2n].name == "el2n"
    assert capsys.readouterr().out == "scoring\n" and len(list(run.folder.glob("influence/el2n*"))) == 2


def test_el2n_refuses_a_regression_before_it_trains(tmp_path):
    X = np.random.default_rng(0).normal(size=(400, 3))
    with pytest.raises(UsageError, match="el2n needs one class"):
        dl.experiment((X, X.sum(1)), methods=["if", "el2n"], workers=2, results_dir=tmp_path, quiet=True)
    assert not list(tmp_path.rglob("config.json"))


@pytest.mark.parametrize(
    ("result", "cause"),
    [("samples.index[:count] + 9999", "is unknown"), ("[samples.index[0]] * count", "is repeated"),
     ("samples.index[:3]", "it returned 3."), ("samples.score > -1", "returned [True"), ("None", "returned None")],
)  # fmt: skip
def test_a_bad_result_of_a_rule_is_refused(finished_run, copy_run, tmp_path, capsys, result, cause):
    copy_run(finished_run)
    (tmp_path / "my.py").write_text(f"def rule(samples, count):\n    return {result}\n")
    flags = "--pruning_algorithm", "el2n", "--selection", f"{tmp_path}/my.py:rule", "--no-control"
    assert cause in refused(capsys, main_pruned.main(arguments(tmp_path, *flags)))


@pytest.mark.slow
def test_an_edited_rule_trains_again_only_if_it_keeps_other_samples(tmp_path):
    flags = "--pruning_algorithm", "el2n", "--selection", f"{tmp_path}/my.py:rule", "--no-control"
    for result in ("index[:count]", "head(count)", "tail(count)", "index[-count:]"):
        (tmp_path / "my.py").write_text(f"def rule(samples, count):\n    return samples.{result}\n")
        folder = prune(tmp_path, *flags)
    first, second = (np.loadtxt(stage / "kept_samples.txt") for stage in sorted(folder.glob("stage2_*")))
    assert first.mean() < second.mean()
