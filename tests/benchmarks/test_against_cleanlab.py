"""The benchmark of wrong labels: its cases, and the side of check_labels, which needs no cleanlab."""

from __future__ import annotations

import numpy as np
import pytest

from decentralized.benchmarks.labels import against_cleanlab
from decentralized.benchmarks.labels.label_cases import copy_cifar10n, join_labels, spoil_labels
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


def test_images_are_copied_to_the_labels_that_people_gave(tmp_path):
    (tmp_path / "train/cat").mkdir(parents=True)
    (tmp_path / "train/cat/0001.jpg").write_bytes(b"a cat")
    (tmp_path / "labels.csv").write_text("file,one_person\ntrain/cat/0001.jpg,dog\ntrain/cat/0900.jpg,cat\n")
    folder = copy_cifar10n(tmp_path, str(tmp_path / "labels.csv"), tmp_path / "given")
    assert [path.relative_to(folder).as_posix() for path in folder.rglob("*.jpg")] == ["dog/0001_cat.jpg"]


def test_a_case_without_its_data_is_refused(capsys):
    assert "--fashion" in refused(capsys, against_cleanlab.main(["--cases", "fashion"]))
