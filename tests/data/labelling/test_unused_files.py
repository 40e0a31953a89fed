"""A file that is not used is named with its reason, and the advice works."""

import re
import shlex

import pandas as pd
import pytest

from decentralized.utils.config.new_run import check_new_data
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
    save_records,
)

NAMES = [f"{k}.png" for k in range(COUNT)]


def find_advised_column(text):
    return shlex.split(re.search(r"--label_column ('[^']*'|\w+)", text)[1])[0]


@pytest.mark.parametrize("pattern, classes", [
    ("store/{k}; copy, 2.png", PETS), ("my photos/IMG {k}.png", ["0", "1", "2"]),
    ("{k}.png", ["grey cat", "dog", "small electric eel"]),
])  # fmt: skip
def test_a_list_of_paths_and_classes_is_read(tmp_path, pattern, classes):
    labels = {pattern.format(k=k): classes[k % 3] for k in range(COUNT)}
    folder = save_pictures(tmp_path / "data", labels)
    (folder / "list.txt").write_text("".join(f"{name} {label}\r\n" for name, label in labels.items()))
    assert list_labels(read(folder)) == labels


def test_lists_with_longer_names_are_parts(tmp_path):
    folder = save_pictures(tmp_path / "data", NAMES)
    for part, rows in pd.DataFrame({"file": NAMES, "label": LABELS}).groupby(pd.Series(SPLIT)):
        rows.to_csv(folder / f"my_{part}_kv.txt", sep=" ", header=False, index=False)
    assert count_parts(read(folder)) == (36, 12, 12)


def test_a_json_array_labels_files(tmp_path):
    folder = save_pictures(tmp_path / "data", NAMES)
    records = [{"data": {"image": f"/upload/{name}"}, "label": [c]} for name, c in zip(NAMES, LABELS, strict=True)]
    save_records(folder / "export.json", records)
    assert list_labels(read(folder)) == dict(zip(NAMES, LABELS, strict=True))


def test_a_table_of_a_few_files_is_named_and_its_advice_works(tmp_path):
    folder = save_pictures(tmp_path / "data", NAMES)
    save(folder / "done.csv", pd.DataFrame({"image": NAMES[:21], "my choice": LABELS[:21]}))
    with pytest.raises(UsageError, match=r"done.csv is not used \(it names only 21 of 60 images") as refusal:
        read(folder)
    assert len(list_labels(read(folder, label_column=find_advised_column(str(refusal.value))))) == 21


def test_a_table_beside_class_folders_is_named_and_its_advice_works(tmp_path):
    names = [f"{'old' if k < 30 else 'new'}/{k}.png" for k in range(COUNT)]
    folder = save_pictures(tmp_path / "data", names)
    (folder / "list.txt").write_text("".join(f"{name} {c}\n" for name, c in zip(names, LABELS, strict=True)))
    data = read(folder)
    assert list(data.task.names) == ["new", "old"] and "list.txt (if it has the labels" in said(data)
    assert list(read(folder, label_column=find_advised_column(said(data))).task.names) == PETS


@pytest.mark.parametrize("name, content, reason", [
    ("rows.csv", "name,label\nx.png,cat\ny.png,dog\n", "none of its cells names one of the images"),
    ("rows.csv", "\n".join(["file", *NAMES]), "no column beside the file names"),
    ("coco.json", '{"images": [{"id": 1}], "annotations": [{"id": 2}]}', "not one array of records"),
])  # fmt: skip
def test_the_refusal_says_why_a_table_gives_no_labels(tmp_path, name, content, reason):
    (save_pictures(tmp_path / "data", NAMES) / name).write_text(content)
    with pytest.raises(UsageError, match=f"{name} is not used .*{reason}"):
        read(tmp_path / "data")


def test_a_line_names_the_table_that_decides_a_disagreement(tmp_path):
    folder = save_pictures(tmp_path / "data", NAMES)
    save(folder / "a.csv", pd.DataFrame({"file": NAMES, "label": LABELS}))
    save(folder / "b.csv", pd.DataFrame({"file": NAMES[:3], "label": "cat"}))
    assert "the tables disagree on 2 files, for which b.csv decides" in said(read(folder))


@pytest.mark.parametrize("form", ["array", "below a key", "lines"])
@pytest.mark.parametrize("inputs", [make_features(), pd.DataFrame({"text": TEXTS})], ids=["features", "texts"])
def test_json_is_read_alone_and_in_a_folder(tmp_path, inputs, form):
    frame, file = inputs.assign(label=LABELS), tmp_path / "data" / "export.json"
    file.parent.mkdir()
    if form == "lines":
        frame.to_json(file, orient="records", lines=True)
    else:
        save_records(file, frame.to_dict("records") if form == "array" else {"data": frame.to_dict("records")})
    (file.parent / "settings.json").write_text('{"colour": "red"}')
    assert order_labels(read(file)) == order_labels(read(file.parent)) == LABELS
    assert "no tables of samples are left out: settings.json" in said(read(file.parent))


@pytest.mark.parametrize("name", [None, "text", "table", "imagefolder"])
def test_the_refusal_of_another_format_does_not_deny_the_file(tmp_path, name):
    (tmp_path / "rows.xml").write_text("<rows>\n<row>one</row>\n</rows>")
    with pytest.raises(UsageError) as refusal:
        read(tmp_path / "rows.xml", name)
    assert "does not exist" not in str(refusal.value) and "--dataset_name" not in str(refusal.value)
    assert name in ("table", "imagefolder") or "JSON Lines" in str(refusal.value)


def test_json_by_columns_gets_advice_that_works(tmp_path):
    frame = make_features().assign(label=LABELS)
    frame.to_json(tmp_path / "rows.json")
    with pytest.raises(UsageError, match="orient='records'"):
        read(tmp_path / "rows.json")
    frame.to_json(tmp_path / "rows.json", orient="records")
    assert order_labels(read(tmp_path / "rows.json")) == LABELS


def test_a_list_of_files_as_the_data_gets_advice_that_works(tmp_path):
    file = save(save_pictures(tmp_path / "data", NAMES) / "rows.csv", pd.DataFrame({"file": NAMES, "label": LABELS}))
    with pytest.raises(UsageError, match="lists images: put it into their folder"):
        read(file)
    assert len(list_labels(read(file.parent))) == COUNT


def test_json_about_something_else_gives_no_labels(tmp_path):
    names = [f"{label}.{k}.png" for k, label in enumerate(LABELS)]
    folder = save_pictures(tmp_path / "data", names)
    save(folder / "sizes.json", pd.DataFrame({"file": names, "width": [640, 800] * 30}))
    assert list(read(folder).task.names) == PETS and "add --label_column width" in said(read(folder))
    save(folder / "labels.csv", pd.DataFrame({"file": names, "label": ["tame", "wild"] * 30}))
    save(folder / "predictions.json", pd.DataFrame({"file": names, "label": LABELS}))
    assert list(read(folder).task.names) == ["tame", "wild"] and "another table gives the labels" in said(read(folder))


def test_checked_lists_win_against_the_noisy_one(tmp_path):
    folder = save_pictures(tmp_path / "data", NAMES)
    rows = pd.DataFrame({"file": NAMES, "label": LABELS})
    noisy = rows.assign(label=LABELS[1:] + LABELS[:1])
    for name, part in {"noisy_train": noisy, "clean_train": rows[:6], "dev": rows[36:48], "a_test": rows[48:]}.items():
        part.to_csv(folder / f"{name}.txt", sep=" ", header=False, index=False)
    data = read(folder)
    assert count_parts(data) == (36, 12, 12)
    assert [list_labels(data)[name] for name in NAMES] == LABELS[:6] + noisy.label[6:36].tolist() + LABELS[36:]


def test_the_upload_paths_of_label_studio_name_files(tmp_path):
    folder = save_pictures(tmp_path / "data", NAMES)
    tasks = [
        {"data": {"image": f"/data/upload/1/0a1b2c3d-{name}"},
         "annotations": [{"result": [{"value": {"choices": [label]}}]}]}
        for name, label in zip(NAMES, LABELS, strict=True)
    ]  # fmt: skip
    save_records(folder / "project.json", tasks)
    assert list_labels(read(folder)) == dict(zip(NAMES, LABELS, strict=True))


def save_parts(folder, val, test):
    """Save 36 training images in class folders, and 12 in each of these folders. {} stands for the class."""
    places = {"train": "train/{}", "val": val, "test": test}
    rows = zip(SPLIT, LABELS, NAMES, strict=True)
    return save_pictures(folder / "data", [f"{places[part].format(label)}/{name}" for part, label, name in rows])


@pytest.mark.parametrize(("val", "test", "counts", "is_left_out"), [
    ("val/{}", "test/images", (36, 0, 12), True), ("val/todo", "test/{}", (36, 0, 12), True),
    ("val/cat", "test/Dog", (36, 12, 12), False),
])  # fmt: skip
def test_the_only_folder_of_a_part_is_left_out_unless_it_is_a_class(tmp_path, val, test, counts, is_left_out):
    data = read(save_parts(tmp_path, val, test))
    assert count_parts(data) == counts and list(data.task.names) == PETS
    assert ("which is no class of the training" in said(data)) == is_left_out


def test_an_owner_may_test_one_class_of_others_but_no_unsorted_images(tmp_path):
    check_new_data(read(save_parts(tmp_path / "a", "val/{}", "test/fox"), may_have_one_class=True).notes)
    with pytest.raises(UsageError, match="test folder 'images'"):
        check_new_data(read(save_parts(tmp_path / "b", "val/{}", "test/images"), may_have_one_class=True).notes)
