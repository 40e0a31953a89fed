"""Tables in which each label has a column of 1 and 0: for images, texts and rows of features."""

import csv
import io

import numpy as np
import pandas as pd
import pytest
from PIL import Image
from sklearn.metrics import roc_auc_score

from decentralized import main
from decentralized.data.core.arrays import ReadOptions
from decentralized.data.readers.image_folders import imagefolder
from decentralized.data.tasks.multilabel import UNKNOWN, Multilabel
from decentralized.extras.simple_models.simple_models import predict_findings
from decentralized.extras.tables.feature_table import table
from decentralized.extras.tables.roles.label_flags import read_flags
from decentralized.extras.texts.text_dataset import text
from decentralized.storage.run_files import read_summary
from decentralized.training import predict
from decentralized.utils.errors import UsageError

COLOURS = ["blue", "green", "red"]


def draw_labels(rows=60, seed=0):
    """Return random 1 and 0, some rows without any 1."""
    return pd.DataFrame(np.random.default_rng(seed).integers(0, 2, (rows, 3)), columns=["red", "green", "blue"])


def read_by_source(data):
    """Return the targets of the training samples by their sources."""
    return dict(zip(data.sources, data.targets_n.tolist(), strict=True))


@pytest.mark.fast_cases(2)
@pytest.mark.parametrize("write", [
    lambda labels: labels, lambda labels: labels * 2 - 1, lambda labels: labels == 1, lambda labels: labels / 1,
], ids=["0 and 1", "-1 and 1", "words", "fractions"])  # fmt: skip
def test_images_have_the_labels_of_a_table(tmp_path, write):
    labels = draw_labels()
    for i in range(len(labels)):
        Image.new("L", (8, 8), i).save(tmp_path / f"{i:02}.png")
    names = [f"{i:02}.png" for i in range(len(labels))]
    cells = write(labels).assign(age=np.arange(len(labels)) % 30)  # numbers are not labels
    cells.insert(0, "image_id", names)
    cells.to_csv(tmp_path / "attributes.csv", index=False)
    data = imagefolder(tmp_path, ReadOptions())
    assert isinstance(data.task, Multilabel) and list(data.task.names) == COLOURS
    for file, targets in read_by_source(data).items():
        assert targets == labels.loc[names.index(file), COLOURS].tolist()
    assert len(data.test_targets_m) in range(10, 15)
    assert any("blue, green, red: each image may have several" in note for note in data.notes)


def test_a_column_is_chosen_where_several_may_have_the_labels(tmp_path):
    for i in range(20):
        Image.new("L", (8, 8), i).save(tmp_path / f"{i:02}.png")
    rows = {"file": [f"{i:02}" for i in range(20)], "breed": ["pug", "lab"] * 10, "colour": ["red"] * 10 + ["tan"] * 10}
    pd.DataFrame(rows).to_csv(tmp_path / "dogs.csv", index=False)
    with pytest.raises(UsageError, match=r"dogs.csv names the files, but several .*breed, colour.*--label_column"):
        imagefolder(tmp_path, ReadOptions())
    assert list(imagefolder(tmp_path, ReadOptions(label_column="Colour")).task.names) == ["red", "tan"]
    with pytest.raises(UsageError, match="size"):
        imagefolder(tmp_path, ReadOptions(label_column="size"))


def test_several_columns_are_chosen_for_images_and_texts(tmp_path):
    labels = draw_labels(20).assign(photographer=["ann", "bob"] * 10, comment=[f"text {i}" for i in range(20)])
    for i in range(20):
        Image.new("L", (8, 8), i).save(tmp_path / f"{i:02}.png")
    labels.assign(file=[f"{i:02}" for i in range(20)]).to_csv(tmp_path / "table.csv", index=False)
    with pytest.raises(UsageError, match="several of its columns may have the labels"):
        imagefolder(tmp_path, ReadOptions())
    assert list(imagefolder(tmp_path, ReadOptions(label_column="red,blue")).task.names) == ["blue", "red"]
    (tmp_path / "texts").mkdir()
    labels.to_csv(tmp_path / "texts" / "train.csv", index=False)
    labels[["photographer", "comment"]].to_csv(tmp_path / "texts" / "test.csv", index=False)
    data = text(tmp_path / "texts", ReadOptions(label_column="red,blue"))
    assert list(data.task.names) == ["blue", "red"] and any("test.csv" in one for one in data.skipped)
    with pytest.raises(UsageError, match="each must have 1 and 0, but 'photographer'"):
        text(tmp_path / "texts", ReadOptions(label_column="red,photographer"))


def test_texts_have_several_labels_and_unknown_ones(tmp_path):
    labels = draw_labels()
    labels.loc[3], labels.loc[5, "red"] = -1, -1
    rows = labels.assign(comment_text=[f"text number {i}" for i in range(len(labels))])
    rows.to_csv(tmp_path / "train.csv", index=False)
    data = text(tmp_path, ReadOptions())
    assert list(data.task.names) == COLOURS and data.skipped == ("train.csv, line 5 (without a label)",)
    for source, targets in read_by_source(data).items():
        row = labels.loc[int(source.rpartition(" ")[2]) - 2, COLOURS]
        assert targets == [UNKNOWN if value == -1 else value for value in row]


@pytest.mark.slow
@pytest.mark.simple_models
def test_rows_have_the_labels_of_several_columns(tmp_path, capsys):
    draw = np.random.default_rng(1)
    rows = pd.DataFrame(draw.normal(size=(240, 3)), columns=["a", "b", "c"])
    rows["ill"], rows["old"] = (rows.a > 0).astype(int), (rows.b + rows.c > 0).astype(int)
    rows.to_csv(tmp_path / "rows.csv", index=False)
    words = ["--dataset_path", str(tmp_path / "rows.csv"), "--label_column", "ill,old", "--epochs", "20"]
    assert main.main([*words, "--results_dir", str(tmp_path), "--run_name", "a", "--quiet", "--no-plots"]) == 0
    summary = read_summary(tmp_path / "a" / "stage1")
    assert summary["test_macro_auroc"] > 0.95
    assert set(summary["simple_models"]) == {"logistic regression", "gradient boosting"}
    capsys.readouterr()
    rows.drop(columns=["ill", "old"]).to_csv(tmp_path / "new.csv", index=False)
    assert predict.main([str(tmp_path / "a"), str(tmp_path / "new.csv")]) == 0
    found = pd.read_csv(io.StringIO(capsys.readouterr().out))
    assert list(found) == ["a", "b", "c", "probability of ill", "probability of old"]
    assert roc_auc_score(rows.ill, found["probability of ill"]) > 0.95
    assert roc_auc_score(rows.old, found["probability of old"]) > 0.95
    assert next(csv.reader(open(tmp_path / "new.csv"))) == ["a", "b", "c"]
    with pytest.raises(UsageError, match="each must have 1 and 0, but 'a' has"):
        table(tmp_path / "rows.csv", ReadOptions(label_column="ill, a"))


def test_columns_with_other_values_are_not_labels():
    cells = pd.DataFrame({"x": ["1", "0"], "y": ["1", "1"], "z": ["1", "2"], "w": ["", "1"], "v": ["-1", "1"]})
    assert read_flags(cells).to_dict("list") == {"x": [1, 0], "v": [UNKNOWN, 1]}
    assert read_flags(cells[["v"]]).to_dict("list") == {"v": [0, 1]}


def test_a_simple_model_learns_each_label_where_it_is_known():
    from sklearn.linear_model import LogisticRegression

    inputs = np.random.default_rng(0).normal(size=(200, 2))
    targets = (inputs > 0).astype(np.uint8)
    known = targets.copy()
    known[:50, 1] = UNKNOWN
    found = predict_findings(LogisticRegression(), inputs, known, inputs)
    alone = LogisticRegression().fit(inputs[50:], targets[50:, 1]).predict_proba(inputs)[:, 1]
    assert np.allclose(found[:, 1], alone) and ((found > 0.5) == targets).mean() > 0.95
