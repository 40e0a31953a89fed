"""``--checked_labels``: which samples are checked, and the parts that they get."""

import numpy as np
import pandas as pd
import pytest
from PIL import Image

from decentralized.training.core.data_split import load_data
from decentralized.utils.args import Config
from decentralized.utils.config.parser import parse
from decentralized.utils.errors import UsageError
from tests.extras.checked.cheap_tables import NAMES, check_rows, find_rows, make_animals

TABLE, TRUE = make_animals(200)


@pytest.fixture
def read(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)

    def read_table(table, checked, *flags, sheet=None):
        table.to_csv("t.csv", index=False)
        if sheet is not None:
            pd.DataFrame(sheet).to_csv(checked, index=False)
        words = ["--dataset_path", "t.csv", "--label_column", "label", "--quiet", *flags]
        return load_data(parse(Config, [*words, *(["--checked_labels", checked] if checked else [])], ""))

    return read_table


def list_parts(data):
    """Return the rows for training, validation and testing."""
    rows = find_rows(data.sources)
    return [set(part) for part in (rows[~data.val_n], rows[data.val_n], find_rows(data.test_sources))]


def list_features(data):
    return [column["name"] for column in data.reading["columns"]]


def make_sheet(rows, **columns):
    return {"source": [f"t.csv, line {row + 2}" for row in rows], "checked": TRUE[list(rows)], **columns}


@pytest.mark.parametrize("as_texts", [False, True])
def test_checked_rows_judge_half_each_and_keep_both_labels(read, as_texts):
    table = check_rows(TABLE, TRUE, 60)
    if as_texts:
        table = table[["label", "expert"]].assign(text=[f"this is animal number {k} of them" for k in range(200)])
    table.loc[0, "label"] = ""
    data = read(table, "Expert")
    train, val, test = list_parts(data)
    assert train == set(range(60, 200)) and len(val) == len(test) == 30
    names = np.array(data.task.names)
    assert (names[data.test_targets_m] == TRUE[find_rows(data.test_sources)]).all()
    assert (names[data.targets_n[data.val_n]] == TRUE[find_rows(data.sources)[data.val_n]]).all()
    assert list(data.checks.cheap_labels.values()) == [None, *TABLE.label[1:60]]
    assert as_texts or list_features(data) == ["x", "y", "z"]
    [line] = [note for note in data.notes if "random" in note]
    assert "30 for validation, 30 for testing; they must be a random sample" in line and "about 200" in line


def test_a_split_says_the_parts_and_unchecked_rows_never_judge(read):
    split = np.repeat(["val", "test", "train", "val", "test", "train"], [20, 10, 30, 5, 5, 130])
    data = read(check_rows(TABLE, TRUE, 60).assign(split=split), "expert")
    assert list_parts(data) == [{*range(30, 60), *range(70, 200)}, set(range(20)), set(range(20, 30))]
    labels = dict(zip(find_rows(data.sources), np.array(data.task.names)[data.targets_n], strict=True))
    assert [labels[row] for row in range(30, 60)] == TRUE[30:60].tolist() != TABLE.label[30:60].tolist()
    assert any("10 untrusted validation or test samples neither train nor judge" in note for note in data.notes)


def test_a_sheets_split_wins_and_its_order_and_spelling_do_not_matter(read):
    table = TABLE.assign(split="train")
    sheet = pd.DataFrame(make_sheet(range(30), split=["val", "Test", ""] * 10))
    data = read(table, "s.csv", sheet=sheet)
    assert list_parts(data)[1:] == [set(range(0, 30, 3)), set(range(1, 30, 3))]
    other = sheet[::-1].assign(checked=sheet.checked.str.upper()).rename(columns=str.title)
    assert read(table, "s.csv", sheet=other).fingerprint == data.fingerprint


def test_val_declares_the_given_sets_checked(read):
    data = read(TABLE.assign(split=np.repeat(["val", "test", "train"], [20, 30, 150])), "val")
    assert list(map(len, list_parts(data))) == [150, 20, 30] and set(data.checks.cheap_labels.values()) == {None}
    data = read(TABLE.assign(split=np.repeat(["val", "train"], [40, 160])), "val")
    assert list(map(len, list_parts(data))) == [160, 20, 20]


def test_a_class_that_only_checked_rows_have_is_added(read):
    data = read(check_rows(TABLE.replace("ant", "bee"), TRUE, 60), "expert")
    assert data.task.names[-1] == "ant" and "only trusted samples have the class ant;" in " ".join(data.notes)


def test_a_new_class_that_is_a_whole_number_is_written_like_the_others(read):
    table = check_rows(TABLE.replace("ant", "bee"), TRUE, 60)
    numbers = {name: c for c, name in enumerate(NAMES)}
    table = table.assign(label=table.label.map(numbers), expert=table.expert.map(numbers))
    assert list(read(table, "expert").task.names) == ["1", "2", "0"]


def test_files_are_checked_by_their_paths(tmp_path):
    rng = np.random.default_rng(0)
    for k in range(40):
        (folder := tmp_path / "images" / ("cat", "dog")[k % 2]).mkdir(parents=True, exist_ok=True)
        Image.fromarray(rng.integers(255, size=(8, 8), dtype=np.uint8)).save(folder / f"{k}.png")
    (tmp_path / "s.csv").write_text("source;checked\n" + "".join(f"cat\\{k}.png;dog\n" for k in range(0, 20, 2)))
    words = ["--dataset_path", tmp_path / "images", "--checked_labels", tmp_path / "s.csv", "--quiet"]
    data = load_data(parse(Config, list(map(str, words)), ""))
    assert (len(data.sources), data.test_targets_m.tolist(), int(data.val_n.sum())) == (35, [1] * 5, 5)


@pytest.mark.parametrize("table, checked, sheet, reason", [
    (TABLE, "expert", None, "neither a file nor a column"),
    (TABLE, "label", None, "own column of labels"),
    (TABLE, "val", None, "needs a validation set of your own"),
    (TABLE.assign(val=""), "val", None, "could mean a column or the validation set"),
    (check_rows(TABLE, TRUE), "expert", make_sheet(range(9)), "could mean a column or a file"),
    (TABLE.assign(expert=""), "expert", None, "is empty"),
    (TABLE.assign(expert=TRUE), "expert", None, "none is left to train on"),
    (check_rows(TABLE, TRUE).assign(split="train"), "expert", None, "too few trusted samples can judge"),
    (check_rows(TABLE, np.full(200, "yes")), "expert", None, "are no classes of the data"),
    (TABLE.assign(label=TABLE.x), "val", None, "needs one class per sample"),
    (TABLE, "s.csv", {"source": ["t.csv, line 2"], "checked": [""]}, "no trusted label yet"),
    (TABLE, "s.csv", {"source": ["t.csv, line 2"], "label": ["ant"]}, "no column 'checked'"),
    (TABLE, "s.csv", {"source": ["t.csv, line 999"], "checked": ["ant"]}, "line 2: no sample is called"),
    (TABLE, "s.csv", {"source": ["t.csv, line 2"], "checked": ["bea e"]}, "are no classes|did you mean 'bee'"),
    (TABLE, "s.csv", make_sheet(range(9)) | {"checked": ["bees", *TRUE[1:9]]}, "did you mean 'bee'"),
    (TABLE, "s.csv", make_sheet(range(9)) | {"checked": ["atn", *TRUE[1:9]]}, "did you mean 'ant'"),
    (TABLE.assign(expert=np.where(TABLE.label != TRUE, TRUE, "")), "expert", None, "no random sample"),
    (TABLE, "s.csv", make_sheet([0, 0], split=["val", "test"]), "differently"),
    (TABLE, "s.csv", make_sheet(range(9), split="tset"), "not train, val or test"),
    (TABLE, "s.csv", make_sheet(range(9), x=TABLE.x[1:10].tolist()), "The data have changed"),
    (TABLE, "s.csv", make_sheet(range(9), label=TABLE.label[1:10].tolist()), "the data that you have verified"),
])  # fmt: skip
def test_what_does_not_fit_is_refused(read, table, checked, sheet, reason):
    with pytest.raises(UsageError, match=reason):
        read(table, checked, sheet=sheet)


def test_differential_privacy_is_refused():
    with pytest.raises(UsageError, match="cannot be combined with --dp_noise"):
        parse(Config, "--checked_labels val --dp_noise 1".split(), "")


def test_a_column_of_checked_labels_is_named_and_beside_a_sheet_is_no_input(read):
    table = check_rows(TABLE, TRUE, 60)
    assert any("--checked_labels expert" in note for note in read(table, None).notes)
    assert list_features(read(table, "s.csv", sheet=make_sheet(range(80)))) == ["x", "y", "z"]


def test_a_copy_of_the_cheap_labels_is_no_input_although_the_checked_rows_differ(read):
    split = np.repeat(["val", "test", "train"], [40, 40, 120])
    table = TABLE.assign(crowd=TABLE.label, label=np.where(split == "train", TABLE.label, TRUE), split=split)
    assert "crowd" not in list_features(read(table, None))
