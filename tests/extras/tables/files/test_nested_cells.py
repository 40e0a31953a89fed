"""Lists, objects and bytes in cells are read for what they are, in every format of tables."""

import json

import numpy as np
import pandas as pd
import pytest
import torch

from decentralized.extras.tables.feature_table import encode_table
from decentralized.extras.tables.files.cell_style import CellStyle
from decentralized.extras.tables.files.table_files import read_table
from decentralized.extras.texts.text_files import rows_of_text
from decentralized.utils.errors import UsageError
from tests.data.exports import COUNT, LABELS, PETS, TEXTS, make_features, order_labels, read, said, save, save_records

FILES = ["rows.csv", "rows.jsonl", "rows.json", "rows.parquet"]
VECTORS = np.random.default_rng(1).normal(size=(COUNT, 40)).round(4).astype(np.float32)


@pytest.mark.parametrize("name", FILES)
@pytest.mark.parametrize("write", [list, np.ndarray.tolist], ids=["arrays", "lists"])
def test_a_list_of_numbers_is_a_vector(tmp_path, name, write):
    file = save(tmp_path / name, pd.DataFrame({"id": range(COUNT), "vector": write(VECTORS), "label": LABELS}))
    data = read(file)
    assert [column["name"] for column in data.reading["columns"]] == [f"vector[{f}]" for f in range(40)]
    table, inputs, _ = encode_table(file, data.reading)
    np.testing.assert_allclose(inputs[:, 0], VECTORS, rtol=1e-6)
    assert list(table.cells) == ["id", "vector", "label"]
    assert {tuple(row) for row in data.inputs_n[:, 0].tolist()} < {tuple(row) for row in inputs[:, 0].tolist()}


def test_a_vector_may_be_missing_or_ignored(tmp_path):
    frame = make_features().assign(point=[None if k == 5 else [k, k % 7] for k in range(COUNT)], label=LABELS)
    file = save(tmp_path / "rows.parquet", frame)
    assert torch.isnan(encode_table(file, read(file).reading)[1][5, 0, 3])
    assert read(file, ignore_columns=("point",)).inputs_n.shape[2] == 3


@pytest.mark.parametrize("name", FILES)
def test_other_lists_are_left_out_for_what_they_are(tmp_path, name):
    lists = {"tags": [["a", "b"], ["c"]] * 30, "steps": [[1, 2, 3], [4, 5]] * 30, "only": [["x"], ["y"], [], []] * 15}
    data = read(save(tmp_path / name, make_features().assign(**lists, label=LABELS)))
    assert "differ in length are left out: tags, steps" in said(data)
    assert data.reading["columns"][-1]["values"] == ["x", "y"]


@pytest.mark.parametrize("name", FILES)
def test_the_keys_of_an_object_are_columns(tmp_path, name):
    sizes = make_features().to_dict("records")
    data = read(save(tmp_path / name, pd.DataFrame({"size": sizes, "label": LABELS})))
    assert {column["name"] for column in data.reading["columns"]} == {"size.width", "size.height", "size.weight"}


@pytest.mark.parametrize("name", FILES)
@pytest.mark.parametrize("inputs", [make_features(), pd.DataFrame({"text": TEXTS})], ids=["features", "texts"])
def test_one_name_is_a_class_several_are_multi_label_and_none_is_no_label(tmp_path, name, inputs):
    lists = [[label] for label in LABELS[:-3]] + [[]] * 3
    single = read(save(tmp_path / name, inputs.assign(label=lists)))
    assert order_labels(single) == LABELS[:-3] and "3 " in single.skipped[0]

    lists[:20] = [[label, "wild"] for label in LABELS[:20]]
    several = read(save(tmp_path / name, inputs.assign(label=lists)))
    assert several.task.kind == "multilabel" and order_labels(several) == list(map(set, lists[:-3]))
    assert "cat|wild" in read(tmp_path / name, label_kind="classes").task.names


@pytest.mark.parametrize("both, expected", [
    ("cat#dog", {"cat", "dog"}), ("cat | dog", {"cat", "dog"}), ('{"choices": ["cat", "dog"]}', {"cat", "dog"}),
    ("['cat' 'dog']", {"cat", "dog"}), ("C#", "C#"), ("FOOD#PRICE", "FOOD#PRICE"), ("[deleted]", "[deleted]"),
    ("[0,10]", "[0,10]"),
])  # fmt: skip
def test_printed_lists_are_told_from_names(tmp_path, both, expected):
    frame = pd.DataFrame({"text": TEXTS, "label": [both] * 10 + LABELS[10:]})
    assert order_labels(read(save(tmp_path / "rows.csv", frame)))[0] == expected


@pytest.mark.parametrize("write, expected", [
    (lambda c: np.eye(3, dtype=int)[c].tolist(), ["0", "1", "2"]),
    (lambda c: (0.1 + 0.7 * np.eye(3)[c]).tolist(), ["0", "1", "2"]),
    (lambda c: {pet: 0.8 if pet == PETS[c] else 0.1 for pet in PETS}, PETS),
    (lambda c: {pet: pet == PETS[c] for pet in PETS}, PETS),
    (lambda c: [PETS[c], "eel", PETS[c]], PETS),
    (lambda c: [c + 30], ["30", "31", "32"]),
], ids=["one-hot", "probabilities", "named probabilities", "named flags", "votes", "ids"])  # fmt: skip
def test_numbers_and_votes_in_a_cell_give_a_class(tmp_path, write, expected):
    frame = make_features().assign(label=[write(k % 3) for k in range(COUNT)])
    assert order_labels(read(save(tmp_path / "rows.jsonl", frame))) == expected * 20


@pytest.mark.parametrize("labels, reason", [
    (VECTORS[:, :4].tolist(), "neither classes nor probabilities"), ([[[0, 4, "PET"]]] * COUNT, "of whole samples"),
    ([["O", "B-PET", "O"]] * COUNT, "of whole samples"),
], ids=["numbers", "spans", "tags"])  # fmt: skip
def test_other_lists_in_a_label_are_refused(tmp_path, labels, reason):
    with pytest.raises(UsageError, match=reason):
        read(save(tmp_path / "rows.jsonl", make_features().assign(label=labels)))


def test_printed_intervals_are_classes(tmp_path):
    labels = ["[0,10]", "[11,20]", "[21,30]"] * 20
    assert order_labels(read(save(tmp_path / "rows.csv", make_features().assign(label=labels)))) == labels


def test_printed_tensors_with_gaps_are_vectors_and_new_ones_need_their_length(tmp_path):
    cells = ["NA", "error", *map(repr, torch.from_numpy(VECTORS[2:]))]
    data = read(save(tmp_path / "rows.csv", pd.DataFrame({"vector": cells, "label": LABELS})))
    assert data.reading["vectors"] == {"vector": 40}
    for lengths in [41, 41], [40, 5]:
        file = save(tmp_path / "new.jsonl", pd.DataFrame({"vector": [[0.5] * length for length in lengths]}))
        with pytest.raises(UsageError, match="needs a list of 40 numbers"):
            encode_table(file, data.reading)


def test_lists_of_class_numbers_get_the_names_that_the_hub_notes(tmp_path):
    pa = pytest.importorskip("pyarrow")
    from pyarrow import parquet

    features = {"labels": {"feature": {"names": PETS, "_type": "ClassLabel"}, "_type": "Sequence"}}
    table = pa.table({"text": TEXTS, "labels": [[0, 2], [1], [2]] * 20})
    metadata = {"huggingface": json.dumps({"info": {"features": features}})}
    parquet.write_table(table.replace_schema_metadata(metadata), tmp_path / "rows.parquet")
    assert order_labels(read(tmp_path / "rows.parquet"))[:3] == [{"cat", "eel"}, {"dog"}, {"eel"}]


def test_the_full_export_of_label_studio_is_read(tmp_path):
    def annotate(label, is_cancelled=False):
        return {"completed_by": 1, "was_cancelled": is_cancelled, "result": [{"value": {"choices": [label]}}]}

    tasks = [
        {"data": {"text": text, "label": "old"}, "annotations": [annotate(label), annotate("fox", is_cancelled=True)]}
        for text, label in zip(TEXTS, LABELS, strict=True)
    ]
    file = save_records(tmp_path / "project-1.json", tasks)
    assert order_labels(read(file)) == order_labels(read(file, label_column="annotations")) == LABELS
    assert [text for _, text in rows_of_text(file)] == TEXTS
    for k, (task, sizes) in enumerate(zip(tasks, make_features().to_dict("records"), strict=True)):
        task |= {"data": sizes | {"label": LABELS[k]}, "lead_time": k / 7, "meta": {"batch": k % 4}}
    assert read(save_records(file, tasks)).inputs_n.shape[2] == 3


def test_a_stored_model_may_ask_for_cells_as_printed(tmp_path):
    file = save(tmp_path / "rows.parquet", make_features().assign(tags=[["a"], []] * 30))
    cells = read_table(file, style=CellStyle(prints_nested=True)).cells
    assert cells.iloc[1:3, -1].tolist() == ["['a']", "[]"]
    assert set(map(type, cells.iloc[1:, -1])) == {str}
