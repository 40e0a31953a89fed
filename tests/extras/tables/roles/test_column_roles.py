"""Every kind of table chooses its label alike, takes a checked column, and comes back usable."""

import base64
from pathlib import Path

import numpy as np
import pandas as pd
import pytest
from PIL import Image
from torch import nn

import decentralized as dl
from decentralized.main_pruned import main as prune
from decentralized.training.core.data_split import load_data
from decentralized.utils.args import Config
from decentralized.utils.config.parser import parse
from tests.data.exports import (
    COUNT,
    LABELS,
    PETS,
    TEXTS,
    count_parts,
    encode_picture,
    make_features,
    said,
    save,
    save_pictures,
)
from tests.extras.checked.cheap_tables import FLAGS, NAMES, check_rows, make_animals, read_csv

ROWS = ["features", "texts", "pixels", "media"]
KINDS = pytest.mark.parametrize("kind", [*ROWS, "files"])
CHECKS = LABELS[:42] + [""] * 18


@pytest.fixture(autouse=True)
def work_in_own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def make_inputs(kind):
    if kind == "pixels":
        names = [f"pixel_{k // 8}_{k % 8}" for k in range(64)]
        return pd.DataFrame(np.random.default_rng(0).integers(255, size=(COUNT, 64)), columns=names)
    if kind == "media":
        images = [base64.b64encode(encode_picture(k)).decode() for k in range(COUNT)]
        return pd.DataFrame({"image": [f"data:image/png;base64,{image}" for image in images]})
    if kind == "files":
        names = [f"{k}.png" for k in range(COUNT)]
        save_pictures(Path("data"), names)
        return pd.DataFrame({"file": names})
    return pd.DataFrame({"text": TEXTS}) if kind == "texts" else make_features()


def read(kind, *flags, **columns):
    save(Path("data/train.csv"), make_inputs(kind).assign(**columns))
    path = "data" if kind == "files" else "data/train.csv"
    return load_data(parse(Config, ["--dataset_path", path, "--quiet", *flags], ""))


@KINDS
def test_a_flag_wins_and_then_the_name_label(kind):
    columns = {"category": ["new", "old"] * 30, "Label": LABELS}
    data = read(kind, **columns)
    assert list(data.task.names) == PETS and "in the column 'Label', not in 'category'" in said(data)
    assert read(kind, "--label_column", "category", **columns).task.names == ("new", "old")


def test_a_coordinate_and_a_column_with_another_role_are_no_labels():
    assert read("features", category=LABELS, y=[0, 1] * 30).reading["label"] == "y"
    assert read("features", category=LABELS, y=[0, 1] * 30, x=1).reading["label"] == "category"
    assert read("features", "--checked_labels", "label", category=LABELS, label=CHECKS).reading["label"] == "category"


@pytest.mark.parametrize("names", [["pixels"], [f"pixel{k}" for k in range(17)], [f"pixel_mean{k}" for k in range(16)]])
def test_columns_that_are_no_images_are_features(names):
    assert read("features", label=LABELS, **dict.fromkeys(names, np.arange(COUNT) % 7)).name == "table"


@KINDS
def test_checked_labels_are_spelled_and_missing_as_cheap_ones_are(kind):
    checks = [f"Big {label}" for label in LABELS[:42]] + ["", "NA", "#NV"] * 6
    data = read(kind, "--checked_labels", "expert", label=[f"big_{label}" for label in LABELS], expert=checks)
    assert count_parts(data) == (18, 21, 21) and len(data.task.names) == 3
    assert "count as missing, so their rows are untrusted (12)" in said(data)


@pytest.mark.parametrize("kind", ROWS)
def test_a_checked_row_needs_no_cheap_label(kind):
    checks = [[label] if label else [] for label in CHECKS]
    data = read(kind, "--checked_labels", "expert", label=["NA", "", "?", *LABELS[3:]], expert=checks)
    assert list(data.checks.cheap_labels.values()) == [None] * 3 + LABELS[3:42]


@pytest.mark.parametrize("kind", ["features", "texts"])
def test_the_users_missing_values_hold_for_both_labels(kind):
    labels = ["EU", "NA", "AS"] * 20
    flags = ["--checked_labels", "expert", "--missing_values", "todo"]
    data = read(kind, *flags, label=labels, expert=labels[:42] + ["todo"] * 18)
    assert list(data.checks.cheap_labels.values()) == labels[:42]


@pytest.mark.parametrize("count", [12, 42, 54])
def test_a_checked_column_is_no_input_beside_a_shorter_or_longer_sheet(count):
    sources = [f"train.csv, line {row + 2}" for row in range(count)]
    save(Path("sheet.csv"), pd.DataFrame({"source": sources, "checked": LABELS[:count]}))
    assert read("features", "--checked_labels", "sheet.csv", label=LABELS, expert=CHECKS).inputs_n.shape[2] == 3


def test_a_column_called_checked_is_no_input_without_the_flag():
    data = read("features", label=LABELS, checked=CHECKS)
    assert data.inputs_n.shape[2] == 3 and "add --checked_labels checked" in said(data)


@pytest.mark.parametrize("kind", ["features", "texts"])
@pytest.mark.filterwarnings("ignore:the model always gives the same prediction")
def test_data_frames_follow_the_same_rules(kind, capsys):
    frame = make_inputs(kind).assign(category=["new", "old"] * 30, label=[None, *LABELS[1:]], expert=CHECKS)
    network = {"layers": 1, "width": 8, "heads": 1} if kind == "texts" else {}
    run = dl.train(frame, checked_labels="expert", workers=2, min_shard=2, epochs=1, compare_alone=False, **network)
    lines = "".join(capsys.readouterr())
    assert list(run.classes) == PETS and "not in 'category'" in lines and "21 for validation, 21 for testing" in lines


def train(frame, **keywords):
    return dl.train(frame, workers=2, min_shard=2, epochs=1, compare_alone=False, plots=False, **keywords)


def test_a_frame_for_a_module_chooses_its_label_alike(capsys):
    frame = make_features().assign(x=1.5, y=[0, 1] * 30, species=[0, 1, 2] * 20)
    assert len(train(frame, model=nn.Linear(5, 3)).classes) == 3
    assert "'species', not in 'y'" in "".join(capsys.readouterr())


@pytest.mark.parametrize("form", ["name", "series", "array"])
@pytest.mark.filterwarnings("ignore:the model always gives the same prediction")
def test_a_checked_column_is_no_input_of_a_module(form):
    frame = make_features().assign(label=[0, 1, 2] * 20, Expert=[0, 1, 2] * 14 + [None] * 18)
    forms = {"name": "expert", "series": frame.Expert.dropna(), "array": frame.Expert.to_numpy()}
    run = train(frame, model=nn.Linear(3, 3), checked_labels=forms[form])
    assert len(run.predict(make_features())) == COUNT


@pytest.mark.parametrize("has_paths", [False, True])
def test_a_frame_of_images_takes_a_checked_column(has_paths, recwarn):
    paths = [f"my own small pictures/{k}.png" for k in range(COUNT)]
    save_pictures(Path(), paths)
    images = paths if has_paths else [Image.open(path).convert("RGB") for path in paths]
    frame = pd.DataFrame({"image": images, "label": LABELS, "expert": CHECKS})
    run = train(frame, model="mlp", checked_labels="expert")
    assert not any("ignore_columns" in str(warning.message) for warning in recwarn)
    assert dl.open(run.folder, data=frame).config["dataset_name"].startswith(("imagefolder", "data"))


def test_cleaned_data_keep_spellings_earlier_columns_and_edits():
    codes = dict(zip(NAMES, ["01", "02", "03"], strict=True))
    check_rows(*make_animals(300)).replace(codes).assign(sign="+", town="Köln").to_csv("t.csv", index=False)
    first = ["--dataset_path", "t.csv", "--checked_labels", "expert", *FLAGS, "--results_dir", ".", "--run_name", "run"]
    first += ["--pruning_algorithm", "random", "--train_ratio", "0.8"]
    second = ["--stage1_dir", "run", "--wrong_labels", "relabel", "--no-plots"]
    path = Path("run/cleaned.csv")
    assert prune(first) == 0
    pruned = read_csv(path)
    assert prune(second) == 0
    cleaned = read_csv(path)
    assert "True" in set(pruned.is_removed) and set(cleaned.is_removed) == {"False"}  # the last model had all rows
    assert set(cleaned.corrected_label) == set(read_csv("run/to_check.csv").label) == set(codes.values())
    assert set(cleaned.sign) == {"+"}
    assert path.read_bytes().startswith(b"\xef\xbb\xbf") and Path("run/to_check.csv").read_bytes().isascii()
    cleaned.assign(mine="seen").to_csv(path, index=False)
    assert prune([*first, "--overwrite"]) == 0
    assert "mine" in read_csv(path) and "is_removed" in read_csv("run/cleaned_2.csv")
