"""python -m data.index on chest X-rays as later releases and public copies of the collections arrange them."""

from __future__ import annotations

import csv
from pathlib import Path

import pytest

from decentralized.data import index
from tests.data.medical_files import CHEXPERT_HEADER, chexpert, mimic, nih, picture

NIH = [(f"0000000{i}_000.png", ("Mass", "Nodule")[i % 2], str(i)) for i in range(1, 9)]
LISTS = {"train_val_list": NIH[4:], "test_list": NIH[:4]}
BATCHES = ("CheXpert-v1.0 batch 2 (train 1)", "CheXpert-v1.0 batch 3 (train 2)")
FRONTAL = "study1/view1_frontal.jpg"


def indexed(root: Path, *flags: str) -> dict[str, tuple[str, str, str]]:
    """Of each picture its labels, part and owner."""
    assert index.main([str(root), "--quiet", "--val_fraction", "0", "--overwrite", *flags]) == 0
    with open(root / "manifest.csv", newline="", encoding="utf-8") as file:
        return {row["file"]: (row["labels"], row["split"], row["group"]) for row in csv.DictReader(file)}


# ---- NIH ChestX-ray14 --------------------------------------------------------------------------------------------


@pytest.mark.parametrize("suffix", [".txt", "_NIH.txt"])
def test_the_split_of_nih_is_kept_whatever_its_lists_are_called(tmp_path, capsys, suffix):
    root = nih(tmp_path / "nih", NIH)
    for name, rows in LISTS.items():
        (root / f"{name}{suffix}").write_text("".join(f"{file}\n" for file, _, _ in rows))
    parts = {Path(file).name: part for file, (_, part, _) in indexed(root).items()}
    assert parts == {name: "test" if i < 4 else "train" for i, (name, _, _) in enumerate(NIH)}
    assert "split" not in capsys.readouterr().err


def test_without_lists_the_split_of_nih_is_said_to_be_missing(tmp_path, capsys):
    root = nih(tmp_path / "nih", NIH * 3)
    indexed(root, "--test_fraction", "0.5")
    assert "the official split is missing (train_val_list.txt and test_list.txt)" in capsys.readouterr().err


def test_the_corrected_table_of_nih_counts(tmp_path):
    root = nih(tmp_path / "nih", NIH)
    old, new = root / "Data_Entry_2017.csv", root / "Data_Entry_2017_v2020.csv"
    new.write_text(old.read_text().replace("_000.png,Mass,", "_000.png,Mass|Nodule,"))
    (root / "test_list.txt").write_text(f"{NIH[0][0]}\n{NIH[1][0]}\n")
    assert {labels for labels, _, _ in indexed(root).values()} == {"Mass|Nodule", "Nodule"}
    new.unlink()
    assert {labels for labels, _, _ in indexed(root).values()} == {"Mass", "Nodule"}


# ---- CheXpert ----------------------------------------------------------------------------------------------------


def chexpert_in_batches(root: Path) -> Path:
    """As it is downloaded now: the tables and the validation part in batch 1, the patients of the training part right
    in the folders of the others."""
    first = root / "CheXpert-v1.0 batch 1 (validate & csv)"
    train = [(f"patient0000{i}", FRONTAL, {"Edema": "1.0", "Fracture": str(i % 2)}) for i in range(1, 5)]
    chexpert(first, train, [("patient64541", FRONTAL, {"Edema": "1.0"})])
    for i, patient in enumerate(sorted((first / "train").iterdir())):
        (root / BATCHES[i // 2]).mkdir(exist_ok=True)
        patient.rename(root / BATCHES[i // 2] / patient.name)
    (first / "train").rmdir()
    return root


def with_test_set(root: Path) -> Path:
    """CheXlocalize beside them: a table of findings alone, and the validation part again."""
    folder = root / "chexlocalize" / "CheXpert"
    findings = CHEXPERT_HEADER.split(",")[5:]
    values = ["1.0" if name == "Fracture" else "0.0" for name in findings]
    rows = [["Path", *findings], [f"test/patient64741/{FRONTAL}", *values]]
    picture(folder / "test" / "patient64741" / FRONTAL)
    picture(folder / "val" / "patient64541" / FRONTAL)
    (folder / "test_labels.csv").write_text("".join(",".join(row) + "\n" for row in rows))
    valid = next(root.rglob("valid.csv")).read_text()
    (folder / "val_labels.csv").write_text(valid.replace("CheXpert-v1.0-small", "CheXpert-v1.0"))
    return root


def test_chexpert_in_batches(tmp_path, capsys):
    found = indexed(chexpert_in_batches(tmp_path / "x"), "--strict")
    assert found == {
        f"{BATCHES[0]}/patient00001/{FRONTAL}": ("Edema|Fracture", "train", ""),
        f"{BATCHES[0]}/patient00002/{FRONTAL}": ("Edema", "train", ""),
        f"{BATCHES[1]}/patient00003/{FRONTAL}": ("Edema|Fracture", "train", ""),
        f"{BATCHES[1]}/patient00004/{FRONTAL}": ("Edema", "train", ""),
        f"CheXpert-v1.0 batch 1 (validate & csv)/valid/patient64541/{FRONTAL}": ("Edema", "test", ""),
    }


def test_the_test_set_of_chexpert(tmp_path, capsys):
    """Then validation pictures are for validation; and no owner of test pictures is known by the column of a table."""
    found = indexed(with_test_set(chexpert_in_batches(tmp_path / "x")), "--strict", "--group", "column:Sex")
    assert len(found) == 6
    assert found[f"chexlocalize/CheXpert/test/patient64741/{FRONTAL}"] == ("Fracture", "test", "")
    valid = f"CheXpert-v1.0 batch 1 (validate & csv)/valid/patient64541/{FRONTAL}"
    assert found[valid] == ("Edema", "val", "Female")


def test_of_two_copies_the_one_beside_the_table_is_taken(tmp_path):
    train = [(f"patient0000{i}", FRONTAL, {"Edema": "1.0"}) for i in range(1, 3)]
    chexpert(tmp_path / "x" / "large", train, [("patient64541", FRONTAL, {"Edema": "1.0"})])
    for file in sorted((tmp_path / "x" / "large").rglob("*.jpg")):
        picture(tmp_path / "x" / "a copy" / file.relative_to(tmp_path / "x" / "large"))
    assert {file.split("/")[0] for file in indexed(tmp_path / "x")} == {"large"}


# ---- MIMIC-CXR-JPG -----------------------------------------------------------------------------------------------


@pytest.mark.parametrize("folder", [".", "csv"])
def test_mimic_as_wget_leaves_it_or_with_its_tables_apart(tmp_path, folder):
    studies = [("10000032", "50414267", {"Edema": "1.0"}), ("10000935", "50578979", {"Edema": "1.0"})]
    pictures = [("02aa804e", "50414267", "10000032", "train"), ("2b8fe0ad", "50578979", "10000935", "test")]
    place = tmp_path / "physionet.org" / "files" / "mimic-cxr-jpg" / "2.1.0"
    place.mkdir(parents=True)
    mimic(place, studies, pictures)
    for table in list(place.glob("*.csv.gz")):
        (place / folder).mkdir(exist_ok=True)
        table.rename(place / folder / table.name)
    found = indexed(tmp_path, "--strict")
    assert {Path(file).name: part for file, (_, part, _) in found.items()} == {
        "02aa804e.jpg": "train", "2b8fe0ad.jpg": "test"
    }  # fmt: skip


# ---- class folders -----------------------------------------------------------------------------------------------


def test_pictures_of_one_class_are_told_to_be_no_data_set(tmp_path, capsys):
    """What becomes of a collection whose tables are missing."""
    for i in range(20):
        picture(tmp_path / "images" / f"{i}.png", i)
    indexed(tmp_path)
    assert "all images have the class 'images'" in capsys.readouterr().err
