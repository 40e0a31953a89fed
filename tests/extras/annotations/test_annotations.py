"""Abstentions, rejections, spellings and votes follow one rule in tables of features, of texts and of files."""

import numpy as np
import pandas as pd
import pytest

from decentralized.utils.errors import UsageError
from tests.data.exports import (
    COUNT,
    LABELS,
    PETS,
    SPLIT,
    TEXTS,
    count_parts,
    list_labels,
    make_features,
    order_labels,
    read,
    said,
    save,
    save_pictures,
)

KINDS = pytest.mark.parametrize("kind", ["features", "texts", "files"])


def read_rows(folder, kind, items=range(COUNT), options=None, **columns):
    """Return the data set of a table whose rows are these items, and the labels in the order of the items."""
    names = [f"{k}.png" for k in range(COUNT)]
    inputs = {"features": make_features(), "texts": {"text": TEXTS}, "files": {"file": names}}
    file = save(folder / "data" / "rows.csv", pd.DataFrame(inputs[kind]).iloc[list(items)].assign(**columns))
    if kind != "files":
        data = read(file, **options or {})
        return data, order_labels(data)
    data = read(save_pictures(file.parent, names), **options or {})
    return data, [label for name in names if (label := list_labels(data).get(name))]


@KINDS
@pytest.mark.parametrize("classes, mark", [([0, 1], -1), ([1, 2, 3], -1.0), (PETS, "ABSTAIN")])
def test_a_mark_that_no_checked_row_has_is_no_label(tmp_path, kind, classes, mark):
    labels = [mark] * 12 + [classes[k % len(classes)] for k in range(48)]
    data, _ = read_rows(tmp_path, kind, label=labels, split=SPLIT)
    assert list(data.task.names) == list(map(str, classes)) and count_parts(data) == (24, 12, 12)
    assert "means that a sample has no label" in said(data)


@KINDS
@pytest.mark.parametrize("classes", [[-1, 1], [-2, -1, 0, 1, 2]])
def test_a_scale_keeps_its_minus_one(tmp_path, kind, classes):
    data, _ = read_rows(tmp_path, kind, label=np.resize(classes, COUNT))
    assert sorted(map(int, data.task.names)) == classes and "-1" not in said(data)


def test_a_doubtful_mark_is_said_and_the_user_decides(tmp_path):
    three, four = np.resize([-1, 0, 1], COUNT), np.resize([-1, 0, 1, 2], COUNT)
    assert "the label -1 is a class" in said(read_rows(tmp_path, "features", label=three)[0])
    assert read_rows(tmp_path, "features", label=four)[0].task.names == ("-1", "0", "1", "2")
    assert len(read_rows(tmp_path, "features", options={"missing_values": ("",)}, label=four)[0].task.names) == 4
    assert len(read_rows(tmp_path, "features", options={"missing_values": ("-1",)}, label=three)[0].task.names) == 2


@KINDS
def test_held_out_labels_get_the_spelling_of_training(tmp_path, kind):
    labels = [f"big_{label}" for label in LABELS]
    written = labels[:36] + [f"Big {label.upper()}" for label in LABELS[36:]]
    data, read_labels = read_rows(tmp_path, kind, label=written, split=SPLIT)
    assert read_labels == labels and "'Big CAT' is 'big_cat'" in said(data)


def test_class_folders_get_the_spelling_of_training(tmp_path):
    names = [f"{part}/{label if part == 'train' else label.title()}/{k}.png"
             for k, (part, label) in enumerate(zip(SPLIT, LABELS, strict=True))]  # fmt: skip
    data = read(save_pictures(tmp_path / "data", names))
    assert list(data.task.names) == PETS and count_parts(data) == (36, 12, 12)


@KINDS
def test_other_held_out_labels_are_refused_with_both_sets(tmp_path, kind):
    with pytest.raises(UsageError, match="samples have the labels 0, 1, 2, but the training samples cat, dog, eel"):
        read_rows(tmp_path, kind, label=LABELS[:36] + [0, 1, 2] * 8, split=SPLIT)


@KINDS
def test_rejected_labels_are_not_learned(tmp_path, kind):
    answers = ["Reject"] * 5 + ["reject."] + ["ignore"] * 3 + ["ok"] + ["accept"] * 50
    data, labels = read_rows(tmp_path, kind, label=LABELS, answer=answers)
    assert labels == LABELS[9:] and "answer says ignore or reject in 9 rows" in said(data)


@KINDS
def test_rejections_of_the_only_label_are_the_other_class(tmp_path, kind):
    data, labels = read_rows(tmp_path, kind, label="spam", answer=["accept", "reject"] * 30)
    assert labels == ["spam", "not spam"] * 30
    assert kind != "features" or data.inputs_n.shape[2] == 3


def test_other_decisions_keep_their_rows(tmp_path):
    decisions = ["approved", "rejected"] * 30
    data, labels = read_rows(tmp_path, "features", label=LABELS, decision=decisions)
    assert labels == LABELS and "rename the column to answer" in said(data)
    _, labels = read_rows(tmp_path, "texts", options={"ignore_columns": ("answer",)}, label=LABELS, answer=decisions)
    assert labels == LABELS


@KINDS
@pytest.mark.parametrize("form", ["rows", "columns"])
def test_annotators_vote_and_a_line_gives_the_ties(tmp_path, kind, form):
    first, second, third = ["fox"] * 10 + LABELS[10:], ["owl"] * 2 + LABELS[2:], LABELS
    if form == "rows":
        raters = np.repeat(["ann", "bob", "cyd"], COUNT)
        data, labels = read_rows(tmp_path, kind, [*range(COUNT)] * 3, rater=raters, label=first + second + third)
    else:
        data, labels = read_rows(tmp_path, kind, annotator_1=first, annotator_2=second, annotator_3=third)
    assert labels == LABELS[2:]
    assert "60 samples with several answers: the majority decides; a tie leaves 2 without a label" in said(data)
    assert kind != "features" or data.inputs_n.shape[2] == 3


def test_annotators_who_are_the_owners_do_not_vote(tmp_path):
    columns = {"annotator": np.repeat(["ann", "bob"], COUNT), "label": LABELS * 2}
    data, labels = read_rows(tmp_path, "texts", [*range(COUNT)] * 2, {"owner_column": "annotator"}, **columns)
    assert labels == LABELS * 2 and data.owners.names == ("ann", "bob")


def test_the_ratings_of_annotators_are_averaged(tmp_path):
    columns = {"rater": np.repeat(["ann", "bob"], COUNT), "label": np.arange(2 * COUNT) / 4}
    data = read(save(tmp_path / "rows.csv", pd.concat([make_features()] * 2).assign(**columns)))
    values = sorted([*data.targets_n[:, 0, 0].tolist(), *data.test_targets_m[:, 0, 0].tolist()])
    assert values == pytest.approx((np.arange(COUNT) + COUNT / 2) / 4)


@KINDS
def test_columns_of_probabilities_give_the_likeliest_class(tmp_path, kind):
    columns = {pet: [0.6 if label == pet else 0.2 for label in LABELS] for pet in PETS}
    data, labels = read_rows(tmp_path, kind, options={"label_column": "cat,dog,eel"}, **columns)
    assert labels == LABELS and "has probabilities" in said(data)


def test_answers_in_several_files_count_together(tmp_path):
    for pet in PETS:
        answers = ["accept" if label == pet else "reject" for label in LABELS]
        save(tmp_path / "data" / f"{pet}.jsonl", pd.DataFrame({"text": TEXTS, "label": pet, "answer": answers}))
    assert sorted(list_labels(read(tmp_path / "data")).values()) == sorted(LABELS)
    for name, labels in {"ann": ["fox"] * COUNT, "bob": LABELS, "cyd": LABELS}.items():
        save(tmp_path / "votes" / f"{name}.csv", make_features().assign(label=labels, annotator=name))
    assert order_labels(read(tmp_path / "votes")) == LABELS


def test_rows_with_other_inputs_are_not_joined(tmp_path):
    columns = {"rater": np.repeat(["ann", "bob"], COUNT), "item": [*range(COUNT)] * 2, "label": LABELS * 2}
    columns["seconds"] = np.arange(2 * COUNT) / 7
    data, labels = read_rows(tmp_path, "features", [*range(COUNT)] * 2, **columns)
    assert len(labels) == 2 * COUNT and "rows with the same item differ in seconds" in said(data)
    _, labels = read_rows(tmp_path, "features", [*range(COUNT)] * 2, {"ignore_columns": ("seconds",)}, **columns)
    assert labels == LABELS
    survey = pd.DataFrame({"rater": range(COUNT), "group": ["young", "old"] * 30, "label": LABELS})
    assert order_labels(read(save(tmp_path / "survey.csv", survey))) == LABELS


def test_a_row_for_each_label_of_a_file_is_multi_label(tmp_path):
    _, labels = read_rows(tmp_path, "files", [*range(COUNT), *range(20)], label=LABELS + ["wild"] * 20)
    assert labels == [{label, "wild"} for label in LABELS[:20]] + [{label} for label in LABELS[20:]]


def test_discarded_responses_do_not_vote_and_suggestions_are_no_inputs(tmp_path):
    columns = {
        "pet.responses": [["fox", label] for label in LABELS], "pet.suggestion": LABELS,
        "pet.responses.status": [["discarded", "submitted"]] * COUNT,
    }  # fmt: skip
    data, labels = read_rows(tmp_path, "features", options={"label_column": "pet.responses"}, **columns)
    assert labels == LABELS and data.inputs_n.shape[2] == 3


@pytest.mark.parametrize("inputs", [make_features(), pd.DataFrame({"text": TEXTS})], ids=["features", "texts"])
def test_one_column_of_probabilities_gets_advice_that_works(tmp_path, inputs):
    rows = inputs.assign(label=[0.2, 0.9, 0.7] * 12 + [0, 1] * 12, split=SPLIT)
    assert "label looks like a probability" in said(read(save(tmp_path / "rows.csv", rows)))
    rounded = read(save(tmp_path / "rows.csv", rows.round({"label": 0})))
    assert rounded.task.names == ("0", "1") and "probability" not in said(rounded)
