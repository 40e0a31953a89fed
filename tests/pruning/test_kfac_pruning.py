"""Pruning by kfac, and the evidence that a correction needs."""

import dataclasses
import re

import numpy as np
import pandas as pd
import pytest
import torch

from decentralized import main, main_pruned
from decentralized.attribution import kfac
from decentralized.extras.checked.refit import checked_judgement, further_evidence
from decentralized.labels.checked_run import prepare_check
from decentralized.labels.label_check import check_labels
from decentralized.labels.sample_record import Rule
from decentralized.pruning.choosing import stored_harm
from decentralized.pruning.choosing.kept_samples import select_kept_samples
from decentralized.scoring.stage1 import open_stage1
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig

SMALL = "--model mlp --epochs 10 --num_workers 2 --max_train 500 --threads 1 --quiet --no-plots".split()
PAIRS = "--flip_labels 0.2 --flip_kind pairs".split()


def train(folder, *words):
    words = [*SMALL, "--results_dir", str(folder), "--pruning_algorithm", "kfac", *words]
    return open_stage1(parse(PruningConfig, words, ""))


def find_flipped(job):
    return np.isin(job.train_ids, job.corruption.get("flipped", []))


def test_one_pass_gives_the_scores_and_the_own_test_of_harm(tmp_path, monkeypatch):
    stage1, passes, compute = train(tmp_path, *PAIRS), [], kfac.compute_influence
    monkeypatch.setattr(stored_harm, "examine_run", None)  # the test by IF
    monkeypatch.setattr(kfac, "compute_influence", lambda *arguments: passes.append(1) or compute(*arguments))
    kept = select_kept_samples(stage1, "kfac", "auto")
    is_kept, is_flipped = np.isin(stage1.job.train_ids, kept), find_flipped(stage1.job)
    assert is_kept[is_flipped].mean() < 0.25 and is_kept[~is_flipped].mean() > 0.9
    assert len(select_kept_samples(stage1, "random", "auto")) == len(kept)
    run = prepare_check(stage1.read_finished_run())
    is_harmful = further_evidence.find_harmful(run)
    assert len(passes) == 1 and is_harmful[is_flipped].mean() > 0.8

    as_owner = dataclasses.replace(run, folds_path=None)
    assert np.array_equal(further_evidence.find_harmful(as_owner), is_harmful)
    alone = dataclasses.replace(stage1, folder=tmp_path / "other")
    torch.testing.assert_close(alone.scores("kfac")[0], stage1.scores("kfac")[0], rtol=1e-3, atol=1e-6)


def test_clean_labels_raise_no_alarm(tmp_path):
    stage1 = train(tmp_path)
    assert "no sample was found" in stored_harm.explain_missing_harm(stage1, "kfac", "auto")["no_harm"][0]


@pytest.mark.release
def test_an_experiment_has_kfac_beside_if(tmp_path, capsys):
    words = [*SMALL[:-1], *PAIRS, "--results_dir", str(tmp_path), "--run_name", "both"]
    assert main_pruned.main([*words, "--pruning_algorithm", "if", "kfac", "--train_ratio", "auto", "0.6"]) == 0
    assert (
        "kfac" in capsys.readouterr().out and "kfac" in (tmp_path / "both" / "experiment" / "report.html").read_text()
    )
    table = pd.read_csv(tmp_path / "both" / "scores.csv")
    assert table.is_harmful_kfac.sum() > 50 and not table.is_harmful_kfac.equals(table.is_harmful_if)


@pytest.mark.slow
def test_an_overestimated_memorization_spoils_no_right_labels(tmp_path, monkeypatch):
    def overshoot(outputs, labels, is_trained):
        return torch.from_numpy(outputs[-1] - 9 * np.eye(10)[labels] * is_trained[:, None])

    monkeypatch.setattr(checked_judgement, "forget_own_labels", overshoot)
    run = train(tmp_path, "--checked_labels", "val").read_finished_run()
    judgement = check_labels(run).judgement
    assert judgement.is_wrong_m.sum() <= 5 and judgement.expected_m.sum() < 15


@pytest.mark.fast_cases(1)
@pytest.mark.parametrize("flips", [PAIRS, ["--flip_labels", "0.2"]])
def test_sixty_checked_samples_still_correct_most_mistakes(tmp_path, flips):
    run = train(tmp_path, "--checked_labels", "val", "--val_fraction", "0.042", *flips).read_finished_run()
    is_changed, is_flipped = check_labels(run).judgement.is_wrong_m[:500], find_flipped(run.job)
    assert is_changed[is_flipped].mean() > 0.6 and is_changed[~is_flipped].mean() < 0.05


def test_each_kind_of_evidence_permits_a_change(monkeypatch):
    monkeypatch.setattr(further_evidence, "weigh_without_pairs", lambda logits, labels: logits.softmax(1))
    monkeypatch.setattr(further_evidence, "find_harmful", lambda run: np.array([0, 0, 1, 1, 0], bool))
    labels = np.zeros(5, int)
    trained = torch.tensor([[-1.0, 0], [9, 0], [1, 0], [9, 0], [1, 0]])
    fair = torch.tensor([[-3.0, 0]] * 5)
    all_wrong = checked_judgement.describe_probabilities(*[fair.softmax(1).numpy()] * 2, labels)
    unchecked = dataclasses.replace(all_wrong, is_wrong_m=np.arange(5) == 1)
    limited = further_evidence.limit_changes(None, all_wrong, unchecked, labels, np.arange(5), trained, fair)
    assert limited.suggested_m.tolist() == limited.is_wrong_m.tolist() == [1, 1, 1, 0, 0]
    assert limited.rule_m.tolist() == [Rule.OVERRULED, Rule.BOTH_CHECKS, Rule.HARM_BY_KFAC, *[Rule.NO_EVIDENCE] * 2]


@pytest.mark.slow
def test_the_first_pruning_is_short_and_labels_its_models(tmp_path, capsys):
    words = ["--results_dir", str(tmp_path), "--max_rounds", "60", "--max_train", "400", "--num_workers", "2"]
    assert main.main(words) == 0
    capsys.readouterr()
    assert main_pruned.main([*words, "--pruning_algorithm", "if", "--stage", "2"]) == 0
    lines = "".join(capsys.readouterr()).splitlines()
    text = "\n".join(line for line in lines if not re.search(r"\d+/\d+ \[|measurably worse|label check", line))
    assert len(text.split()) <= 240, text
    assert "unreliable" not in text and "kfac" not in text and "time: " in text
    assert text.count("model: ") == 1 and "warning" not in text
