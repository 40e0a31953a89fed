"""Wrong labels that a model learns or explains away: misfiled batches, and copies of samples."""

from __future__ import annotations

import dataclasses

import numpy as np
import pandas as pd
import pytest
import torch
from PIL import Image
from sklearn.datasets import load_digits

import decentralized as dl
from decentralized import check_labels as command
from decentralized.labels import model_outputs
from decentralized.labels.equal_samples import settle_conflicts
from decentralized.labels.label_check import check_labels
from decentralized.labels.label_listing import describe_check, record_check, tabulate_labels
from decentralized.labels.label_noise import Judgement
from decentralized.labels.misfiled_batches import Batch, find_batches
from decentralized.labels.related_samples import merge_frames
from decentralized.labels.ridge_twins import leave_group_out
from decentralized.pruning.jobs.cleaned_run import select_samples
from decentralized.training.protocols.ridge import Sums, choose_scale, find_penalty_rule, solve_ridge
from decentralized.visualization.report.checked_labels import summarize_check
from tests.command import load
from tests.labels.test_label_check import open_run

DIGITS = load_digits()


def fit(folder, data, model="mlp", **flags):
    return dl.train(data, model, results_dir=folder, quiet=True, threads=1, **flags)


def save_digits(folder, digit, places, label, name):
    """Write some images of a digit into the folder of a class."""
    (folder / f"kind{label}").mkdir(parents=True, exist_ok=True)
    for i in places:
        pixels = 15.9 * DIGITS.images[DIGITS.target == digit][i]
        Image.fromarray(pixels.astype("uint8")).save(folder / f"kind{label}" / f"{name}{i}.png")


def draw_two_classes(distance):
    """Return the outputs [400, 2] for two classes whose centres are so many deviations apart, and the classes."""
    labels_m = np.arange(400) % 2
    lead_m = distance * labels_m + np.random.default_rng(0).normal(size=400)
    return np.column_stack([-lead_m, lead_m]), labels_m


def test_a_batch_is_told_from_a_confusion_of_the_model():
    is_known_C, probability_m = np.ones(2, bool), np.full(400, 0.3)
    outputs_mC, labels_m = draw_two_classes(distance=2)
    assert not find_batches(outputs_mC, labels_m, probability_m, is_known_C, is_table=False)

    outputs_mC, labels_m = draw_two_classes(distance=8)
    labels_m[:24] = 1
    [batch] = find_batches(outputs_mC, labels_m, probability_m, is_known_C, is_table=False)
    assert (batch.label, batch.suggested, batch.is_clear) == (1, 0, True)
    assert batch.places_k.tolist() == list(range(0, 24, 2))
    [in_table] = find_batches(outputs_mC, labels_m, probability_m, is_known_C, is_table=True)
    assert not in_table.is_clear


@pytest.mark.slow
@pytest.mark.parametrize(("digits", "true", "given", "count"), [(range(6), 3, 5, 12), (range(10), 6, 5, 30)])
def test_a_misfiled_batch_is_counted_and_gets_its_label(digits, true, given, count, tmp_path, capsys):
    for digit in digits:
        save_digits(tmp_path / "images", digit, range(100), digit, "scan")
    save_digits(tmp_path / "images", true, range(100, 100 + count), given, "batch")
    run = fit(tmp_path, str(tmp_path / "images"))
    assert command.main([str(run.folder), "--quiet", "--no-plots"]) == 0
    assert "and another label is suggested for each" in capsys.readouterr().out
    called = pd.read_csv(run.folder / "label_check.csv").query("label != suggested")
    is_right = called["source"].str.contains("batch") & (called["suggested"] == f"kind{true}")
    assert is_right.sum() >= 0.75 * count and (~is_right).sum() <= 3
    record = load(run.folder / "label_check.json")
    assert record["has_wrong_labels"]
    assert sum(part["estimate"] for part in record["parts"]) == pytest.approx(count, rel=0.35)


@pytest.mark.slow
def test_the_verdict_counts_the_contradicted_labels_where_the_check_cannot_tell(tmp_path):
    check = check_labels(open_run(fit(tmp_path, "digits", epochs=20).stage))
    contradicted = check.judgement.is_contradicted_m.sum()
    assert 0 < contradicted <= (check.judgement.probability_m < 0.5).sum() and not check.judgement.batches
    clean = record_check(check, tabulate_labels(check))
    assert summarize_check(clean)[0].kind == "good"
    assert f"contradicts {contradicted} of them," in clean["lines"][0]

    possible = Batch(label=8, suggested=1, places_k=np.arange(9), confidence=0.6, is_clear=False)
    for change in ({"is_unsure": True}, {"batches": (possible,)}):
        doubtful = dataclasses.replace(check, judgement=dataclasses.replace(check.judgement, **change))
        [sentence] = summarize_check(record_check(doubtful, tabulate_labels(doubtful)))
        assert sentence.kind == "unknown"
        assert sentence.text.startswith(f"The model contradicts {contradicted} of 1,797 labels")
    assert any(line.startswith("9 samples with the label 8 look like 1") for line in describe_check(doubtful))


@pytest.mark.slow
def test_the_same_image_in_two_classes_comes_first(tmp_path):
    for digit in range(6):
        save_digits(tmp_path / "images", digit, range(60), digit, "scan")
    save_digits(tmp_path / "images", 3, range(4), 5, "extra")
    save_digits(tmp_path / "images", 2, range(3), 2, "harmless")
    save_digits(tmp_path / "images", 0, range(60, 70), 1, "batch")
    check = check_labels(open_run(fit(tmp_path, str(tmp_path / "images")).stage))
    table = tabulate_labels(check)
    assert sorted(table["source"][:4]) == [f"kind5/extra{i}.png" for i in range(4)]
    assert sorted(table["source"][4:8]) == [f"kind3/scan{i}.png" for i in range(4)]
    assert set(table["suggested"][:8]) == {"kind3"} and table["source"][8:12].str.contains("batch").all()
    assert "8 samples have an equal sample with a different label" in record_check(check, table)["lines"][0]

    is_sound_m = (check.worker_m >= 0) & ~check.judgement.is_wrong_m
    assert select_samples(check, check.trust_m).tolist() == sorted(check.ids_m[is_sound_m])


@pytest.mark.slow
def test_equal_images_with_different_values_come_first_without_a_suggestion(tmp_path):
    images = DIGITS.images[np.r_[:200, 7], None].astype("uint8")
    values = images.mean((1, 2, 3))
    values[200] += 0.01
    table = fit(tmp_path, (images, values), epochs=3, workers=2, lr=0.01).check_labels(quiet=True).head(2)
    assert sorted(table["sample"]) == [7, 200] and (table["label"] == table["suggested"]).all()


@pytest.mark.slow
def test_equal_rows_with_different_outcomes_are_judged_as_any_rows(tmp_path):
    generator = np.random.default_rng(0)
    rows = generator.integers(2, size=(300, 2)).astype("float32")
    outcomes = (generator.random(300) < 0.35 + 0.3 * rows[:, 0]).astype(int)
    run = fit(tmp_path, (rows, outcomes), epochs=5, workers=2)
    assert not check_labels(open_run(run.stage)).conflicts


def test_equal_samples_get_the_class_with_the_most_votes():
    labels_m = np.array([0, 0, 1, 2, 1, 2])
    probability_m = np.array([0.3, 0.3, 0.5, 0.2, 0.6, 0.9])
    judgement = Judgement(-probability_m, np.zeros(6, bool), labels_m, probability_m, np.zeros(6), False)
    settled = settle_conflicts(judgement, [np.arange(3), np.arange(3, 5)], labels_m)
    assert settled.suggested_m.tolist() == [0, 0, 0, 1, 1, 2]
    assert np.flatnonzero(settled.is_wrong_m).tolist() == [2, 3] and settled.expected_m.sum() == 2


@pytest.mark.parametrize("k", [3, 12])
def test_a_group_is_left_out_exactly(k):
    """Groups with fewer and with more samples than features are solved in different ways."""
    generator = torch.manual_seed(0)
    features_nF, targets_nC = torch.randn(40, 7, generator=generator).double().split([5, 2], 1)
    weights_n = torch.rand(40, generator=generator).double()

    def solve(first):
        weighted_Fn = features_nF[first:].T * weights_n[first:]
        inverse_FF = torch.linalg.inv(weighted_Fn @ features_nF[first:] + torch.eye(5))
        return inverse_FF, targets_nC - features_nF @ inverse_FF @ weighted_Fn @ targets_nC[first:]

    inverse_FF, residuals_nC = solve(0)
    whitened_kF = features_nF[:k] @ torch.linalg.cholesky(inverse_FF)
    assert torch.allclose(leave_group_out(whitened_kF, weights_n[:k], residuals_nC[:k]), solve(k)[1][:k])


@pytest.mark.slow
@pytest.mark.parametrize("noise", [0.0, 0.1])
def test_a_copy_does_not_vouch_for_its_twin_in_ridge(noise, tmp_path):
    """Eight samples have a wrong label, and so have their copies."""
    generator = np.random.default_rng(0)
    true_m = np.arange(200) % 4
    features_mF = 0.6 * generator.normal(size=(4, 150))[true_m] + generator.normal(size=(200, 150))
    labels_m = np.where(np.arange(200) < 8, (true_m + 1) % 4, true_m)
    features_mF = np.concatenate([features_mF, features_mF[:8] + noise * generator.normal(size=(8, 150))])
    data = features_mF.astype("float32"), np.concatenate([labels_m, labels_m[:8]])
    run = fit(tmp_path, data, torch.nn.Linear(150, 4), protocol="ridge", workers=2)
    table = run.check_labels(quiet=True)
    assert sorted(table["sample"][:16]) == [*range(8), *range(200, 208)]
    called = table.query("label != suggested")
    assert 10 <= len(called) <= 16 and (called["suggested"] == called["sample"] % 4).all()


@pytest.mark.slow
def test_ridge_leaves_a_picture_out_with_all_its_copies(tmp_path):
    """So many copies have too little leverage each to be found by their features."""
    places = np.r_[:900, [5] * 40]
    data = DIGITS.images[places, None].astype("uint8"), DIGITS.target[places]
    run = fit(tmp_path, data, protocol="ridge")
    job = open_run(run.stage).job
    plain = [samples.plain(ids) for samples, ids in model_outputs.list_parts(job)]
    features_mF, labels_m = (torch.cat(parts) for parts in zip(*plain, strict=True))
    is_copy_m = torch.from_numpy(model_outputs.read_copy_groups(job, is_exact=True) >= 0)
    assert is_copy_m.sum() == 41
    features_mF, weight_m = merge_frames(job, torch.ones(940).double())
    assert weight_m[is_copy_m].sum() == pytest.approx(1)  # the copies count like one picture
    features_mF, targets_mC = features_mF.double(), torch.eye(10)[labels_m].double()

    sums = Sums.of_samples(features_mF, targets_mC, weight_m)
    solution = solve_ridge(sums, 1, penalty_rule=find_penalty_rule(job))
    variance_F = features_mF.T.cov(correction=0, aweights=weight_m).diag()
    penalty_G = torch.cat([weight_m.sum() * solution.penalty * variance_F + (variance_F < 1e-12), torch.zeros(1)])
    without = Sums.of_samples(features_mF, targets_mC, weight_m * ~is_copy_m)
    layer_GC = torch.linalg.solve(without.gram_GG + penalty_G.diag(), without.products_GC)
    expected_kC = choose_scale(solution) * (features_mF[is_copy_m] @ layer_GC[:-1] + layer_GC[-1])
    assert torch.allclose(model_outputs.leave_one_out(job)[is_copy_m], expected_kC, atol=1e-4)


@pytest.mark.slow
def test_the_rows_of_a_named_confusion_are_listed_with_the_predicted_class(tmp_path, monkeypatch, capsys):
    def find_confusion(outputs_mC, labels_m, *_, is_table):
        return [Batch(9, 0, np.flatnonzero(labels_m == 9)[:12], confidence=0.6, is_clear=False)]

    monkeypatch.setattr("decentralized.labels.label_noise.find_batches", find_confusion)
    run = fit(tmp_path, "digits", epochs=5, workers=2, plots=False)
    assert command.main([str(run.folder)]) == 0
    output = capsys.readouterr().out
    assert "12 samples with the label 9 look like 0" in output
    assert "probability  predicted" in output and "#cheap-labels-a-few-trusted" in output
    table = pd.read_csv(run.folder / "label_check.csv")
    assert table["label"][table["predicted"] == 0].tolist() == [9] * 12
    assert (table["predicted"].notna() | (table["suggested"] != table["label"])).is_monotonic_decreasing
    assert (run.folder / "report.html").read_text().count("Looks like <bdi>0</bdi>") == 12
