"""Exports in the layouts that the documentation and the source of each tool describe."""

import base64
import csv
import json

import pandas as pd
import pytest

from decentralized.api.inputs.containers import gather_data
from decentralized.api.inputs.data_choice import hold_data
from decentralized.extras.tables.feature_table import encode_table
from decentralized.training.core.data_split import load_data
from decentralized.utils.args import Config
from decentralized.utils.config.parser import parse
from decentralized.utils.errors import UsageError
from tests.data.exports import (
    COUNT,
    LABELS,
    PETS,
    TEXTS,
    count_parts,
    encode_picture,
    list_labels,
    make_features,
    order_labels,
    read,
    said,
    save,
    save_pictures,
    save_records,
)

IMPORTED = LABELS[1:] + LABELS[:1]
YES_NO = ["yes", "no"] * 30
FORMS = pytest.mark.parametrize("form", ["json", "json-min", "csv"])
SPAN = {"start": 0, "end": 4, "text": "note", "labels": ["THING"]}
OF_TEXTS = [{"text": text} for text in TEXTS]
OF_FEATURES = make_features().to_dict("records")


def choose(*names):
    return {"choices": list(names)}


def export_label_studio(folder, form, data, annotations):
    """Write tasks. Each has a list of annotations, and each of these has a value for each question."""
    tasks, rows = [], []
    for k, (fields, own) in enumerate(zip(data, annotations, strict=True)):
        times = dict.fromkeys(["created_at", "updated_at"], f"2026-03-01T10:{k:02}:00.513742Z")
        task = {"id": k + 1, "annotations": [], "drafts": [], "predictions": [], "data": fields, "meta": {}, **times}
        tasks.append(task | {"inner_id": k + 1, "total_annotations": len(own), "project": 3})
        for annotator, values in enumerate(own, start=1):
            results, answers = [], {}
            for name, value in values.items():
                results.append({"value": value, "from_name": name, "to_name": "it", "type": list(value)[-1]})
                choices = value.get("choices", ())
                answers[name] = choices[0] if len(choices) == 1 else value if choices else [value]
            task["annotations"].append({"completed_by": annotator, "result": results, "was_cancelled": False})
            about = {"annotator": annotator, "annotation_id": len(rows) + 1, **times, "lead_time": len(rows) / 7}
            rows.append({**fields, "id": k + 1, **answers, **about})
    folder.mkdir(exist_ok=True)
    if form != "csv":
        return save_records(folder / "project-3.json", tasks if form == "json" else rows)
    frame = pd.DataFrame(rows).map(lambda cell: json.dumps(cell) if isinstance(cell, list | dict) else cell)
    frame.sort_index(axis=1).to_csv(folder / "project-3.csv", index=False, quoting=csv.QUOTE_NONNUMERIC)
    return folder / "project-3.csv"


@FORMS
@pytest.mark.parametrize("inputs", [OF_TEXTS, OF_FEATURES], ids=["texts", "features"])
def test_answers_vote_and_beat_imported_labels(tmp_path, form, inputs):
    data = [fields | {"label": label} for fields, label in zip(inputs, IMPORTED, strict=True)]
    annotations = [[{"pet": choose(label)}] for label in LABELS]
    annotations[0] = [{"pet": choose(name)} for name in ("dog", "cat", "cat")]
    dataset = read(export_label_studio(tmp_path, form, data, annotations))
    assert order_labels(dataset) == LABELS and "in the column 'pet', not in 'label'" in said(dataset)
    assert dataset.name == "text" or dataset.inputs_n.shape[2] == 3


@FORMS
@pytest.mark.parametrize("annotators", [1, 2])
def test_bookkeeping_is_no_input(tmp_path, form, annotators):
    file = export_label_studio(tmp_path, form, OF_FEATURES, [[{"pet": choose(label)}] * annotators for label in LABELS])
    data = read(file)
    assert order_labels(data) == LABELS
    for new_rows in (file, save(tmp_path / "new.csv", make_features())):
        assert encode_table(new_rows, data.reading)[1].shape[1:] == (1, 3)
    assert form == "csv" or hold_data(gather_data(pd.read_json(file)), {}).reader == "table"


def test_a_csv_file_that_hides_its_question_names_the_candidates(tmp_path):
    annotations = [[{"pet": choose(label)}] for label in LABELS]
    data = [{"text": text, "label": label} for text, label in zip(TEXTS, IMPORTED, strict=True)]
    assert "'pet', not in 'label'" in said(read(export_label_studio(tmp_path, "csv", data, annotations)))
    assert order_labels(read(export_label_studio(tmp_path, "json-min", data, annotations))) == LABELS
    data = [{"text": text, "category": label} for text, label in zip(TEXTS, IMPORTED, strict=True)]
    with pytest.raises(UsageError, match="answers may be in 'category', 'pet'"):
        read(export_label_studio(tmp_path, "csv", data, annotations))


@FORMS
@pytest.mark.parametrize("name, labels", [("model_label", LABELS), ("smoker", YES_NO)])
def test_a_question_called_label_beats_imports_and_rare_answers(tmp_path, form, name, labels):
    data = [{"text": text, name: labels[k - 1]} for k, text in enumerate(TEXTS)]
    annotations = [
        [{"label": choose(label)} | ({"expert": choose(label)} if k < 20 else {})] for k, label in enumerate(labels)
    ]
    assert order_labels(read(export_label_studio(tmp_path, form, data, annotations))) == labels


@FORMS
def test_questions_stay_apart_and_spans_are_no_labels(tmp_path, form):
    annotations = [
        [{"label": SPAN, "spam": choose(YES_NO[k]), "urgent": choose(YES_NO[k - 1]), "stars": {"rating": k % 3 + 1}}]
        for k in range(COUNT)
    ]
    file = export_label_studio(tmp_path, form, OF_TEXTS, annotations)
    assert order_labels(read(file, label_column="urgent")) == YES_NO[::-1]
    assert order_labels(read(file, label_column="stars")) == ["1", "2", "3"] * 20
    assert form == "csv" or order_labels(read(file)) == YES_NO
    with pytest.raises(UsageError, match="without classes of whole samples"):
        read(export_label_studio(tmp_path, form, OF_TEXTS, [[{"label": SPAN}]] * COUNT))


@FORMS
def test_several_choices_are_several_labels(tmp_path, form):
    names = [{label, "wild"} if k % 2 else {label} for k, label in enumerate(LABELS)]
    file = export_label_studio(tmp_path, form, OF_TEXTS, [[{"pet": choose(*own)}] for own in names])
    assert order_labels(read(file)) == names


@FORMS
def test_a_second_question_may_hold_the_checks(tmp_path, form):
    annotations = [
        [{"pet": choose(label)} | ({"expert": choose(label)} if k > 19 else {})] for k, label in enumerate(LABELS)
    ]
    file = export_label_studio(tmp_path, form, OF_FEATURES, annotations)
    data = load_data(parse(Config, ["--dataset_path", str(file), "--checked_labels", "expert", "--quiet"], ""))
    assert count_parts(data) == (20, 20, 20) and data.inputs_n.shape[2] == 3


@FORMS
@pytest.mark.parametrize("name, upload", [("{}.png", "{}.png"), ("my pet ({}).png", "my_pet_{}.png")])
def test_uploads_keep_their_labels(tmp_path, form, name, upload):
    folder = save_pictures(tmp_path / "data", [name.format(k + 1) for k in range(COUNT)])
    order = range(COUNT - 1, 9, -1)
    data = [{"image": f"/data/upload/3/{k:08x}-{upload.format(k + 1)}"} for k in order]
    file = export_label_studio(folder, form, data, [[{"pet": choose(LABELS[k])}] * (1 + (k > 56)) for k in order])
    assert list_labels(read(folder)) == {name.format(k + 1): LABELS[k] for k in order}
    with pytest.raises(UsageError, match="lists images"):
        read(file)


def export_prodigy(folder, tasks, inputs=OF_TEXTS):
    """Write decisions that go through the inputs in turn."""
    about = {"answer": "accept", "_annotator_id": "pets-ann", "_session_id": "pets-ann"}
    records = [
        inputs[k % COUNT] | {"_input_hash": k % COUNT, "_task_hash": -k, "_timestamp": 1770000000 + k} | about | task
        for k, task in enumerate(tasks)
    ]
    return save(folder / "pets.jsonl", pd.DataFrame(records))


def offer(names, chosen, style="single"):
    options = [{"id": name, "text": name.title()} for name in names]
    return {"options": options, "_view_id": "choice", "config": {"choice_style": style}, "accept": chosen}


@pytest.mark.parametrize("kind", ["texts", "images", "features"])
def test_prodigys_choices_beat_imported_labels(tmp_path, kind):
    images = [
        {"image": f"data:image/png;base64,{base64.b64encode(encode_picture(k)).decode()}", "text": str(k)}
        for k in range(COUNT)
    ]
    tasks = [offer(PETS, [label]) | {"label": old} for label, old in zip(LABELS, IMPORTED, strict=True)]
    tasks[0]["answer"] = "ignore"
    tasks[1]["accept"] = []
    data = read(export_prodigy(tmp_path, tasks, {"texts": OF_TEXTS, "images": images, "features": OF_FEATURES}[kind]))
    assert order_labels(data) == LABELS[2:] and data.pictures == (kind == "images")
    assert kind != "features" or data.inputs_n.shape[2] == 3


def test_an_empty_multiple_choice_means_that_none_applies(tmp_path):
    chosen = [["cat"], [], ["cat", "dog"]] * 20
    data = read(export_prodigy(tmp_path, [offer(PETS, own, "multiple") for own in chosen]))
    assert order_labels(data) == list(map(set, chosen))


def test_other_options_are_another_question_and_numbered_ones_have_names(tmp_path):
    numbered = [{"id": c, "text": name} for c, name in enumerate(PETS)]
    tasks = [{"options": numbered, "accept": [k % 3]} for k in range(COUNT)]
    file = export_prodigy(tmp_path, tasks + [offer(["yes", "no"], [word]) for word in YES_NO])
    assert order_labels(read(file)) == LABELS and order_labels(read(file, label_column="accept_2")) == YES_NO


def test_binary_decisions_on_one_text_are_one_sample(tmp_path):
    tasks = [{"label": pet, "answer": "accept" if pet == label else "reject"} for pet in PETS for label in LABELS]
    assert order_labels(read(export_prodigy(tmp_path, tasks))) == LABELS
    assert order_labels(read(export_prodigy(tmp_path, tasks + [{"label": "wild"}] * 30)))[0] == {"cat", "wild"}


@pytest.mark.parametrize("has_comments", [False, True])
@pytest.mark.parametrize("content, suffix", [("text", "jsonl"), ("text", "csv"), ("filename", "jsonl")])
def test_doccanos_members_vote(tmp_path, content, suffix, has_comments):
    names = [f"{COUNT - k}.png" for k in range(COUNT)]
    folder = tmp_path / "data" if content == "text" else save_pictures(tmp_path / "data", names)
    for member, labels in {"admin": [""] * COUNT, "ann": LABELS, "bob": LABELS, "zoe": IMPORTED}.items():
        rows = {"id": range(1, COUNT + 1), content: TEXTS if content == "text" else names, "category": YES_NO}
        rows["label"] = labels if suffix == "csv" else [label.split() for label in labels]
        rows |= {"Comments": "" if suffix == "csv" else [[]] * COUNT} if has_comments else {}
        save(folder / f"{member}.{suffix}", pd.DataFrame(rows))
    data = read(folder)
    assert (order_labels(data) if content == "text" else [list_labels(data)[name] for name in names]) == LABELS
    assert "60 samples with several answers" in said(data)
