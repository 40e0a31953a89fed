"""Longer names of parts count for folders, files, cells and keys alike."""

import pandas as pd
import pytest

from decentralized.data.labelling.part_names import name_parts
from decentralized.utils.errors import UsageError
from tests.data.exports import LABELS, PETS, SPLIT, TEXTS, count_parts, make_features, read, said, save, save_pictures

LONGER = {"train": "weak-training", "val": "goldDev", "test": "gold testset"}
INPUTS = pytest.mark.parametrize("inputs", [make_features(), pd.DataFrame({"text": TEXTS})], ids=["features", "texts"])


@pytest.mark.parametrize("names, parts", [
    (["snli_1.0_train", "snli_1.0_dev", "snli_1.0_test"], ["train", "val", "test"]),
    (["train_delays", "train_delays_test"], [None, "test"]),
    (["train_delays_train", "train_delays_test"], ["train", "test"]),
    (["blood_test", "blood_panel"], [None, None]),
    (["test_2024", "reviews"], ["test", None]),
    (["stress_test_2020", "stress_test_2021"], [None, None]),
    (["train_val", "contest", "latest"], [None, None, None]),
])  # fmt: skip
def test_names_are_judged_beside_their_neighbours(names, parts):
    assert list(map(name_parts(names).get, names)) == parts


@INPUTS
@pytest.mark.parametrize("pattern", ["{}.csv", "{}.jsonl.gz", "{}/part-0.parquet", "{}.json"])
def test_tables_with_longer_names_are_parts(tmp_path, inputs, pattern):
    for part, rows in inputs.assign(label=LABELS).groupby(pd.Series(SPLIT)):
        save(tmp_path / "data" / pattern.format(LONGER[part]), rows.reset_index(drop=True))
    data = read(tmp_path / "data")
    assert count_parts(data) == (36, 12, 12) and "these names are taken for parts" in said(data)


@INPUTS
def test_longer_cells_are_parts(tmp_path, inputs):
    file = save(tmp_path / "rows.csv", inputs.assign(label=LABELS, split=[LONGER[part] for part in SPLIT]))
    assert count_parts(read(file)) == (36, 12, 12)


def test_a_column_split_is_more_exact_than_a_longer_name(tmp_path):
    save(tmp_path / "data" / "train_and_more.csv", make_features().assign(label=LABELS, split=SPLIT))
    save(tmp_path / "data" / "more.csv", make_features(6).assign(label=LABELS[:6], split="train"))
    assert count_parts(read(tmp_path / "data")) == (42, 12, 12)


@pytest.mark.parametrize(
    "pattern", ["{part}/{label}/{k}.png", "all/{part}/{part}/{label}/{k}.png", "{part}/{label}.{k}.png"]
)
def test_folders_with_longer_names_are_parts(tmp_path, pattern):
    rows = enumerate(zip(SPLIT, LABELS, strict=True))
    folder = save_pictures(tmp_path / "data", [pattern.format(part=LONGER[p], label=c, k=k) for k, (p, c) in rows])
    data = read(folder)
    assert count_parts(data) == (36, 12, 12) and list(data.task.names) == PETS


@pytest.mark.parametrize("classes", [["bullet_train", "test_tube", "cat"], ["bullet_train", "test_tube"]])
def test_classes_that_mention_parts_stay_classes(tmp_path, classes):
    data = read(save_pictures(tmp_path / "data", [f"{name}/{k}.png" for name in classes for k in range(10)]))
    assert list(data.task.names) == sorted(classes)
    assert ("if they are parts" in said(data)) == (len(classes) == 2)


def test_an_unlabelled_test_folder_stays_beside_train(tmp_path):
    names = [f"train/{label}.{k}.png" for k, label in enumerate(LABELS)] + ["test1/1.png", "test1/2.png"]
    data = read(save_pictures(tmp_path / "data", names))
    assert count_parts(data) == (48, 0, 12) and "2 images beside train and test" in said(data)


def test_a_class_called_train_gets_advice_that_works(tmp_path):
    folder = save_pictures(tmp_path / "data", [f"{name}/{k}.png" for name in ("car", "train") for k in range(10)])
    with pytest.raises(UsageError, match="train is taken for the training set.*if it is a class, rename it"):
        read(folder)
    (folder / "train").rename(folder / "trains")
    assert list(read(folder).task.names) == ["car", "trains"]
