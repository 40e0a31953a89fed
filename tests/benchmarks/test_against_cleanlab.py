"""The benchmark of wrong labels: its cases, and the side of check_labels, which needs no cleanlab."""

from __future__ import annotations

import numpy as np
import pytest
from sklearn.datasets import load_wine

from decentralized.benchmarks.labels import against_cleanlab
from decentralized.benchmarks.labels.label_cases import join_labels, spoil_labels
from decentralized.data.dataset_loader import load_dataset
from tests.command import load, refused


@pytest.mark.release
def test_the_aims_on_the_digits(tmp_path):
    flags = ["--cases", "digits", "digits-similar", "digits-clean", "--runs", "1", "--out", str(tmp_path / "out.json")]
    assert against_cleanlab.main(flags) == 0
    (uniform,), (similar,), (clean,) = load(tmp_path / "out.json")["cases"].values()
    assert uniform["auroc"] > 0.996 and similar["auroc"] > 0.985
    assert min(uniform["precision"], similar["precision"]) > 0.85
    assert [one["estimate"] for one in (uniform, similar)] == pytest.approx([180, 180], rel=0.25)
    assert clean["estimate"] < 0.01 * 1797


def test_similar_flips_lead_each_class_to_one_other_in_all_parts():
    data = load_dataset("digits")
    features_mF = np.concatenate([data.inputs_n, data.test_inputs_m]).reshape(1797, -1)
    spoiled, true_m = spoil_labels(data, "similar", 0.1, data.mean_C.new_tensor(features_mF), seed=0)
    is_wrong_m = join_labels(spoiled) != true_m
    assert is_wrong_m.sum() == 180 and is_wrong_m[-359:].any()
    assert len(set(zip(true_m[is_wrong_m], join_labels(spoiled)[is_wrong_m], strict=True))) == 10


@pytest.mark.slow
def test_a_table_trains_with_the_defaults_of_tables(tmp_path):
    wine = load_wine(as_frame=True)
    wine.data.assign(disease=wine.target_names[wine.target]).to_csv(tmp_path / "heart.csv", index=False)
    flags = ["--cases", "heart", "--tables", str(tmp_path), "--runs", "1", "--out", str(tmp_path / "out.json")]
    assert against_cleanlab.main(flags) == 0
    (figures,) = load(tmp_path / "out.json")["cases"]["heart"]
    assert figures["wrong"] == 18 and figures["auroc"] > 0.9


def test_a_case_without_its_data_is_refused(capsys):
    assert "--fashion" in refused(capsys, against_cleanlab.main(["--cases", "fashion"]))
