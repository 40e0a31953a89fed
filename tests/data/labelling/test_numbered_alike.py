"""Files of one name in several folders get the labels of their own rows."""

import os

import pandas as pd
import pytest

from decentralized.data.labelling.folder_layouts import labelled_files
from decentralized.extras.audio.audio import AUDIO
from decentralized.utils.errors import UsageError

TRAIN = pd.DataFrame({"id": [3, 0, 1, 2], "label": ["cat", "cat", "dog", "dog"]})
TEST = pd.DataFrame({"id": [0, 1], "label": ["dog", "cat"]})
BOTH = pd.concat([TRAIN.assign(split="train"), TEST.assign(split="test")], ignore_index=True)
WITH_PATHS = pd.DataFrame({"file": "C:\\data\\" + BOTH.split + "\\" + BOTH.id.map(str) + ".wav", "label": BOTH.label})


def read_labels(root, tables, folder="{}"):
    for row in BOTH.itertuples():
        (root / folder.format(row.split)).mkdir(parents=True, exist_ok=True)
        (root / folder.format(row.split) / f"{row.id}.wav").touch()
    for name, table in tables.items():
        table.to_csv(root / name)  # with row numbers, which fit the files too
    samples = labelled_files(root, AUDIO).samples
    return {(int(os.path.basename(one.file)[0]), one.label, one.part) for one in samples}


@pytest.mark.parametrize(("tables", "folder"), [
    ({"y_train.csv": TRAIN, "y_test.csv": TEST}, "{}"),
    ({"train/labels.csv": TRAIN, "test/labels.csv": TEST}, "{}/clips"),
    ({"train.csv": TRAIN, "test.csv": TEST}, "{}_clips"),
    ({"labels.csv": BOTH}, "{}"),
    ({"labels.csv": WITH_PATHS}, "{}"),
])  # fmt: skip
def test_each_file_has_the_label_of_its_row(tmp_path, tables, folder):
    assert read_labels(tmp_path, tables, folder) == set(BOTH.itertuples(index=False))


def test_unlabelled_test_files_borrow_no_labels(tmp_path):
    labels = read_labels(tmp_path, {"train.csv": TRAIN, "test.csv": TEST[["id"]]})
    assert labels == set(BOTH[:4].itertuples(index=False))


def test_a_row_that_fits_two_files_is_refused(tmp_path):
    with pytest.raises(UsageError, match="'0' fits several files"):
        read_labels(tmp_path, {"labels.csv": TRAIN})
