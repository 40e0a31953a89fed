"""The classes -1 and NA are kept, and spellings of one class are merged, for all kinds of data."""

import numpy as np
import pandas as pd
import pytest

import decentralized as dl
from decentralized.data.labelling.spellings import choose_spellings
from decentralized.extras.annotations.missing_labels import is_na_a_class
from tests.data.exports import COUNT, SPLIT, TEXTS, read, said, save, save_pictures
from tests.extras.annotations.test_annotations import KINDS, read_rows

NAMES = [f"{k}.png" for k in range(COUNT)]


@KINDS
@pytest.mark.parametrize("classes", [["-1", "0", "1"], ["AS", "EU", "NA"]])
def test_minus_one_and_na_are_classes(tmp_path, kind, classes):
    labels = np.resize(classes, COUNT).tolist()
    assert read_rows(tmp_path, kind, label=labels)[1] == labels


@pytest.mark.parametrize("test_labels, classes", [([-1, 0, 1], 3), ([0, 1], 2)])
def test_the_folders_of_images_are_given_parts_too(tmp_path, test_labels, classes):
    names = [f"{'test' if k >= 40 else 'train'}/{name}" for k, name in enumerate(NAMES)]
    labels = [*np.resize([-1, 0, 1], 40), *np.resize(test_labels, COUNT - 40)]
    save(tmp_path / "data" / "labels.csv", pd.DataFrame({"file": NAMES, "label": labels}))
    data = read(save_pictures(tmp_path / "data", names))
    assert len(data.task.names) == classes and ("-1 is a class" in said(data)) == (classes == 3)


@pytest.mark.parametrize("others, is_class", [
    ("EMEA APAC", True), ("DE FR US ?", True), ("yes no", False), ("M F", False), ("OK NG", False), ("0 1", False),
    ("ALL AML", False),
])  # fmt: skip
def test_na_is_a_class_only_beside_codes(others, is_class):
    assert is_na_a_class(["NA", *others.split()]) == is_class


def test_na_is_no_class_if_the_user_says_so_or_only_tests_have_it(tmp_path):
    three = np.resize(["AS", "EU", "NA"], COUNT)
    data, _ = read_rows(tmp_path, "features", options={"missing_values": ("NA",)}, label=three)
    assert data.task.names == ("AS", "EU")
    hidden = ["NA" if part == "test" else ["AS", "EU"][k % 2] for k, part in enumerate(SPLIT)]
    assert read_rows(tmp_path, "features", label=hidden, split=SPLIT)[0].task.names == ("AS", "EU")


def test_annotators_may_vote_for_na(tmp_path):
    labels = np.resize(["AS", "EU", "NA"], COUNT).tolist()
    assert read_rows(tmp_path, "features", annotator_1=labels, annotator_2=labels, annotator_3="EU")[1] == labels


@KINDS
def test_spellings_of_one_class_are_merged(tmp_path, kind):
    labels = ["big cat", "dog"] * (COUNT // 2)
    data, read_labels = read_rows(tmp_path, kind, label=["Big_Cat", "DOG", *labels[2:]])
    assert read_labels == labels and "'Big_Cat' is 'big cat'" in said(data)


@pytest.mark.slow
def test_spellings_stay_separate_if_the_inputs_tell_them_apart(tmp_path):
    labels = np.resize(["Apple", "apple", "Pear", "pear", "Yes", "yes"], 180)
    noise = pd.DataFrame(np.random.default_rng(0).normal(size=(180, 5))).add_prefix("x")
    frame = noise.assign(is_capital=np.isin(labels, ["Apple", "Yes"]), label=labels)
    data = read(save(tmp_path / "rows.csv", frame))
    assert data.task.names == ("Apple", "Pear", "Yes", "apple")
    assert "stay separate: 'Apple' and 'apple', since" in said(data)
    ends = np.where(labels == "Apple", "shares rose", "tastes sweet")
    texts = [f"{TEXTS[k % 7]} {k} {end}" for k, end in enumerate(ends)]
    data = read(save(tmp_path / "texts.csv", pd.DataFrame({"text": texts, "label": labels})))
    assert data.task.names == ("Apple", "Pear", "Yes", "apple")


def test_letters_stay_separate_together():
    groups, counts = [["A", "a"], ["C", "c"], ["Cat", "cat"]], dict(A=1, a=1, C=1, c=1, Cat=1, cat=2)
    assert choose_spellings(groups, [True, False, False], counts)[0] == {"Cat": "cat"}
    assert choose_spellings(groups, [False] * 3, counts)[0] == {"a": "A", "c": "C", "Cat": "cat"}


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore")
def test_python_has_the_same_classes(tmp_path):
    X = np.random.default_rng(0).normal(size=(COUNT, 3))
    settings = {"epochs": 1, "num_workers": 2, "results_dir": tmp_path}
    assert list(dl.train((X, np.resize([-1, 0, 1, 2], COUNT)), **settings).classes) == [-1, 0, 1, 2]
    labels = np.resize(["yes", "Yes", "yes", " no"], COUNT)
    for inputs in (X, pd.DataFrame(X)):
        run = dl.train((inputs, labels), **settings)
        assert list(run.classes) == [" no", "yes"] and set(run.predict(inputs)) <= {" no", "yes"}
