"""``--train_ratio auto`` hands back stage 1 if its stage 2 has done harm."""

from __future__ import annotations

import math

import numpy as np
import pandas as pd
import pytest
import torch

import decentralized as dl
from decentralized import main_pruned
from decentralized.pruning.stage2 import stage_comparison
from decentralized.pruning.stage2.fallback import ValidationSums, should_fall_back, sum_validation
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.later_model import list_later_models
from decentralized.storage.pruning_sentences import describe_verdict
from decentralized.storage.run_result import Metric
from tests.command import load, prune, summary
from tests.peers.pruning.test_same_guards import make_claims

NOISY = "--max_train 600 --epochs 8 --flip_labels 0.2 --flip_kind pairs".split()
AUTO = "--pruning_algorithm if --train_ratio auto".split()


@pytest.mark.parametrize(
    ("stage2_loss", "won", "lost", "falls_back"),
    [(60, 4, 3, True), (math.nan, 0, 0, True), (60, 25, 3, False), (40, 0, 9, False), (50, 0, 0, False)],
)
def test_only_a_higher_loss_without_a_clear_gain_falls_back(stage2_loss, won, lost, falls_back):
    assert should_fall_back(ValidationSums(200, 50, stage2_loss, won, lost)) == falls_back


def make_outputs(*chances):
    """Return the outputs [1, v, 2] that give class 0 these probabilities."""
    chances_v = torch.tensor(chances, dtype=torch.float64)
    return torch.stack([chances_v, 1 - chances_v], dim=1).log()[None]


def test_the_sums_of_two_owners_add_up_to_those_of_all_samples():
    before, after = make_outputs(0.4, 0.4, 0.9, 0.9), make_outputs(0.8, 0.8, 0.8, 0.1)
    labels_v = torch.zeros(4, dtype=torch.long)
    parts = [sum_validation(before[:, own], after[:, own], labels_v[own]) for own in (slice(1), slice(1, None))]
    assert tuple(np.sum(parts, axis=0)) == pytest.approx((4, 1.48, 1.86, 2, 1))
    assert sum_validation(before, after, labels_v) == pytest.approx((4, 1.48, 1.86, 2, 1))
    assert not should_fall_back(ValidationSums(0, 0, 0, 0, 0))


@pytest.mark.parametrize(("other_labels", "falls_back"), [(5, False), (20, True)])
def test_a_few_wrong_labels_do_not_count_against_a_sure_model_but_overconfidence_does(other_labels, falls_back):
    labels_v = (torch.arange(100) < other_labels).long()
    sums = sum_validation(make_outputs(*[0.8] * 100), make_outputs(*[0.9999] * 100), labels_v)
    assert should_fall_back(sums) == falls_back


@pytest.fixture
def fall_back(monkeypatch):
    """Make every stage 2 that is asked count as harmful."""
    monkeypatch.setattr(stage_comparison, "should_fall_back", lambda sums: True)


@pytest.mark.slow
def test_auto_hands_back_stage1_and_all_rows_but_a_share_and_a_control_never_do(tmp_path, capsys, fall_back):
    run = prune(tmp_path, *NOISY, *AUTO)
    printed, record = capsys.readouterr().out, load(run / "comparison.json")
    assert f"model: {run / 'stage1'}\n" in printed and "auto keeps stage 1 and removes no sample" in printed
    assert record["ratio"] < 1 and f"{100 * record['stage2']['test_accuracy']:.1f} %" in printed
    assert not pd.read_csv(run / "cleaned.csv").is_removed.any()
    assert "kept_if_auto" not in pd.read_csv(run / "scores.csv")
    assert not list_later_models(RunFolder(run))
    stages = ("stage1", "stage2_if_auto")
    assert 0 < record["validation_losses"][1] < record["validation_losses"][0] < 2
    assert record["test_losses"] == pytest.approx([summary(run / stage)["test_loss"] for stage in stages])

    opened = dl.open(run)
    assert opened.prune("if", keep="auto", quiet=True).stage == opened.stage
    for method, share in ("if", 0.9), ("random", "auto"), ("random_scores", "auto"):
        assert opened.prune(method, keep=share, quiet=True).stage.name == f"stage2_{method}_{share}"


@pytest.mark.slow
def test_auto_keeps_its_gain_under_label_noise(tmp_path):
    run = prune(tmp_path, *NOISY, *AUTO, "--no-control")
    record = load(run / "comparison.json")
    assert "fallbacks" not in record and "the test loss got better" in record["verdict"]
    assert list_later_models(RunFolder(run)) == [run / "stage2_if_auto"]
    assert pd.read_csv(run / "cleaned.csv").is_removed.any()


@pytest.mark.slow
def test_another_network_is_compared_with_itself_on_all_samples_and_falls_back_to_that(tmp_path, capsys, fall_back):
    run = prune(tmp_path, *NOISY, *AUTO, "--model_B", "linear")
    printed, record = capsys.readouterr().out, load(run / "comparison.json")
    [control] = record["runs"]["equal_steps"]
    assert load(run / control / "config.json")["config"]["model"] == "linear" and f"model: {run / control}\n" in printed
    assert record["test_losses"][0] == pytest.approx(summary(run / control)["test_loss"])
    assert "mlp on all samples" in printed and "mlp on all samples" not in record["verdict"]
    assert "auto keeps linear on all samples" in record["verdict"]


@pytest.mark.parametrize(
    ("change", "words", "is_level"),
    [((0.2, 0.1, 0.3), "got worse", False), ((0.2, -0.1, 0.5), "did not change measurably", True)],
)
def test_the_verdict_says_if_the_test_loss_got_worse(change, words, is_level):
    record = {"algorithm": "if", "ratio": 0.5, "over_stage1": (0, -0.1, 0.1), "test_losses": [0.25, 0.45]}
    verdict = describe_verdict(record | {"loss_change": change}, Metric())
    assert f"the test loss {words}: 0.45, against 0.25 with all samples (+0.200 [" in verdict
    assert ("no measurable difference" in verdict) == is_level


@pytest.mark.slow
def test_checked_rows_that_were_picked_mark_nothing_as_harmful(tmp_path):
    make_claims(0, is_picked=True).to_csv(tmp_path / "claims.csv", index=False)
    flags = "--checked_labels checked --num_workers 3 --partition iid --epochs 4 --no-control --no-plots --quiet"
    paths = ["--dataset_path", str(tmp_path / "claims.csv"), "--results_dir", str(tmp_path), "--run_name", "run"]
    assert main_pruned.main([*paths, *flags.split(), *AUTO]) == 0
    assert not pd.read_csv(tmp_path / "run" / "scores.csv").is_harmful_if.any()
