"""The check by two models and one fit, after a short training on photographs."""

import dataclasses
from collections import Counter
from unittest.mock import Mock

import numpy as np
import pandas as pd
import pytest
import torch
from PIL import Image

from decentralized import check_labels
from decentralized.data.core.batches import Samples
from decentralized.labels import label_check, one_fit
from decentralized.labels.checked_run import choose_judging_rounds, prepare_check
from decentralized.labels.label_noise import judge_classes
from decentralized.labels.one_fit import judge_by_one_fit
from decentralized.labels.sample_record import Rule
from decentralized.scoring.stage1 import open_finished_run
from decentralized.training.storage.kept_models import choose_rounds
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig
from tests.command import arguments, prune
from tests.labels.test_label_noise import draw_outputs

COLOURS = ("red", "green", "blue")
LEARNED = 1000  # of the 1,500 samples of draw_outputs


@pytest.fixture(scope="module")
def photos(tmp_path_factory):
    """Return the flags of a folder in which every tenth training and test image is misfiled."""
    folder, generator = tmp_path_factory.mktemp("photos"), np.random.default_rng(0)
    for i, part in enumerate(["train"] * 180 + ["val"] * 30 + ["test"] * 60):
        is_misfiled = part != "val" and i % 10 == 0
        path = folder / part / COLOURS[(i + is_misfiled) % 3] / f"{COLOURS[i % 3]}_{i}.png"
        path.parent.mkdir(parents=True, exist_ok=True)
        pixels = generator.uniform(0, 100, (16, 16, 3)) + 120 * np.eye(3)[i % 3]
        Image.fromarray(pixels.astype("uint8")).save(path)
    return "--dataset_path", folder, "--epochs", "6", "--lr", "0.002"


def open_run(folder, *flags):
    return open_finished_run(parse(PruningConfig, arguments(folder, *flags), ""))


def flip(generator, labels_m, share):
    is_flipped_m = generator.random(len(labels_m)) < share
    return np.where(is_flipped_m, (labels_m + generator.integers(1, 6, len(labels_m))) % 6, labels_m)


def judge(outputs_SmC, labels_m):
    return judge_by_one_fit(outputs_SmC, labels_m, np.zeros(LEARNED, bool), np.zeros(LEARNED, int))


@pytest.mark.fast_cases(1)
@pytest.mark.parametrize("share, test_share", [(0.3, 0.0), (0.0, 0.2), (0.1, 0.1)])
def test_test_labels_have_their_own_rate_and_decide_nothing(share, test_share):
    generator, outputs, true_m = draw_outputs(1)
    labels_m = np.append(flip(generator, true_m[:LEARNED], share), flip(generator, true_m[LEARNED:], test_share))
    learned, whole = judge(outputs, labels_m)
    alone, _ = judge(outputs[:, :LEARNED], labels_m[:LEARNED])
    np.testing.assert_equal(dataclasses.asdict(learned), dataclasses.asdict(alone))
    assert whole.expected_m[LEARNED:].sum() == pytest.approx((labels_m != true_m)[LEARNED:].sum(), rel=0.2, abs=2)
    assert (whole.suggested_m == true_m)[LEARNED:].mean() > 0.97


@pytest.mark.slow
@pytest.mark.parametrize("classes, lead", [(6, 1.5), (60, 5)])
def test_the_verdicts_are_those_of_the_thorough_fit(classes, lead):
    generator, outputs, true_m = draw_outputs(2, m=LEARNED, C=classes, lead=lead)
    labels_m = flip(generator, true_m, 0.2)
    thorough = judge_classes(outputs, labels_m, np.zeros(LEARNED, bool), np.zeros(LEARNED, int))
    np.testing.assert_allclose(judge(outputs, labels_m)[0].expected_m, thorough.expected_m, atol=0.02)


def test_two_kept_models_judge_photographs(photos, tmp_path):
    run = open_run(tmp_path, *photos)
    for last in range(1, 200):
        rounds = choose_judging_rounds(dataclasses.replace(run, summary={"epochs": 10, "rounds": last}))
        assert set(rounds) <= set(choose_rounds(last)) and rounds[-1] == last
        assert len(rounds) == min(2, last) and 0 <= rounds[0] - last / 4 < 1
    assert not prepare_check(dataclasses.replace(run, summary={"epochs": 10.5, "rounds": 64})).is_brief


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:.*keeps random weights")
@pytest.mark.parametrize("flags", ["--image_size 8", "--trainable head"])
def test_other_runs_keep_their_check(photos, tmp_path, flags):
    run = open_run(tmp_path, *photos, *flags.split())
    assert not prepare_check(run).is_brief and choose_judging_rounds(run) == choose_rounds(run.summary["rounds"])


@pytest.mark.slow
def test_two_models_also_serve_a_correction_by_checked_labels(photos, tmp_path, monkeypatch):
    monkeypatch.setattr(label_check, "judge_classes", None)
    run = open_run(tmp_path, *photos, "--checked_labels", "val")
    learned = label_check.check_labels(run, has_test=False)
    for check in label_check.check_labels(run), label_check.add_test_verdicts(learned):
        assert check.run.moments == 2 and check.is_wrong_n.sum() == check.judgement.is_wrong_m.sum() == 18
        assert Rule.NOISE_RATES not in check.judgement.rule_m


@pytest.mark.slow
def test_enlarged_digits_keep_their_check(tmp_path):
    assert not prepare_check(open_run(tmp_path, "--image_size", "16")).is_brief


def test_a_pruning_reads_each_image_twice_and_all_commands_share_its_fit(photos, tmp_path, monkeypatch):
    open_run(tmp_path, *photos)
    readings, plain = Counter(), Samples.plain

    def count_readings(samples, ids):
        readings.update(ids.tolist() if len(samples.targets_n) > 60 else [])
        return plain(samples, ids)

    monkeypatch.setattr(Samples, "plain", count_readings)
    monkeypatch.setattr(one_fit, "fit_both_noises", Mock(wraps=one_fit.fit_both_noises))
    monkeypatch.setattr(label_check, "judge_classes", None)
    run = prune(tmp_path, *photos, "--pruning_algorithm", "if", "--train_ratio", "auto", "--no-control")
    assert np.median(list(readings.values())) == 2
    assert check_labels.main([run, "--no-plots"]) == 0
    assert one_fit.fit_both_noises.call_count == 1

    cleaned = pd.read_csv(run / "cleaned.csv")
    true = cleaned.iloc[:, 0].str.extract(r"(\w+)_\d+\.png")[0]
    assert len(cleaned) == 270 and (cleaned.corrected_label == true).all()
    assert cleaned.is_called_wrong.sum() == 24 and cleaned.is_removed.sum() >= 18


@pytest.mark.slow
def test_test_labels_that_are_judged_later_or_rotated_change_no_other_verdict(photos, tmp_path):
    run = open_run(tmp_path, *photos)
    learned, whole = label_check.check_labels(run, has_test=False), label_check.check_labels(run)
    completed = label_check.add_test_verdicts(learned)
    np.testing.assert_equal(dataclasses.asdict(completed.judgement), dataclasses.asdict(whole.judgement))

    data = run.job.dataset
    run.job.dataset = dataclasses.replace(data, test_targets_m=torch.remainder(data.test_targets_m + 1, 3))
    rotated = label_check.check_labels(run)
    for check in whole, rotated:
        np.testing.assert_equal(check.judgement.expected_m[:210], learned.judgement.expected_m)


@pytest.mark.slow
@pytest.mark.parametrize("share, is_found", [(0.04, False), (0.3, True)])
def test_labels_that_look_clean_need_more_evidence_of_confused_pairs(monkeypatch, share, is_found):
    generator, outputs, true_m = draw_outputs(3, m=4000, C=4, lead=8)
    outputs[0, true_m < 2, :2] += 6 * np.eye(2)[1 - true_m[true_m < 2]]  # two similar classes
    labels_m = np.where((true_m == 0) & (generator.random(4000) < share), 1, true_m)
    given = outputs, labels_m, np.zeros(4000, bool), np.zeros(4000, int)
    cautious, _ = judge_by_one_fit(*given)
    monkeypatch.setattr(one_fit, "EVIDENCE_IF_CLEAN", 0.0)
    ready, _ = judge_by_one_fit(*given)
    assert ready.expected_m.sum() > 20 and (cautious.expected_m.sum() > 20) == is_found
    np.testing.assert_equal(cautious.suspicion_m, ready.suspicion_m)
