"""Labels, folds and owners of images and texts compare as values, and scores of texts are values."""

import pytest
from PIL import Image

from decentralized import main
from decentralized.data.core.arrays import ReadOptions
from decentralized.data.readers.image_folders import imagefolder
from decentralized.extras.texts.text_dataset import text
from decentralized.extras.texts.text_files import read_texts, rows_of_text
from decentralized.training import predict
from decentralized.utils.errors import UsageError
from tests.command import arguments


def write(file, header, rows):
    file.write_text("\n".join([header, *rows]), encoding="utf-8")
    return file


def read_images(folder, header, rows, name="labels.csv", stems=tuple(f"p{k:02}" for k in range(12)), **options):
    """Return the data set, and the label and part of each image by its stem."""
    (folder / "images").mkdir(exist_ok=True)
    for k, stem in enumerate(stems):
        Image.new("L", (2, 2), k).save(folder / "images" / f"{stem}.png")
    write(folder / name, header, rows)
    data = imagefolder(folder, ReadOptions(progress=False, **options))
    parts = {"train": (data.sources, data.targets_n), "test": (data.test_sources, data.test_targets_m)}
    return data, {source[7:-4]: (data.task.names[c], part) for part, (sources, targets) in parts.items()
                  for source, c in zip(sources, targets.tolist(), strict=True)}  # fmt: skip


def test_none_is_a_class_and_na_is_said(tmp_path):
    labels = ["None", "-", "rust"] * 3 + ["NA", "?", ""]
    rows = [f"p{k:02}.png,{label}" for k, label in enumerate(labels)]
    data, found = read_images(tmp_path, "file,label", rows)
    assert [found[stem][0] for stem in sorted(found)] == labels[:9]
    assert any("the label ?, NA means" in note for note in data.notes)
    assert data.skipped == ("3 images without a label (p09.png, p10.png, ...)",)


def test_folds_compare_as_values(tmp_path):
    folds = ["1", "1.0", "2,0", "2", "10.0", "1.0e+01", "", "NaN", "1", "2", "10", "10"]
    data, found = read_images(tmp_path, "file;fold;label", [f"p{k:02};{f};{k % 2}.0" for k, f in enumerate(folds)])
    assert sorted(stem for stem, (_, part) in found.items() if part == "test") == ["p04", "p05", "p10", "p11"]
    assert data.task.names == ("0", "1") and any("without a part or a fold" in note for note in data.notes)


def test_parts_that_are_not_understood_are_said(tmp_path):
    data, _ = read_images(tmp_path, "file,split,label", [f"p{k:02},{'AB'[k // 6]},{k % 2}" for k in range(12)])
    assert any("the parts in labels.csv are not used: a, b" in note for note in data.notes)


def test_paths_of_windows_and_a_first_row_without_a_file(tmp_path):
    rows = [f"C:\\Users\\me\\b\u00e4r{k}.png,{k // 4},{'xy'[k % 2]}" for k in range(-1, 12)]
    _, found = read_images(tmp_path, "path,batch,class", rows, stems=[f"ba\u0308r{k}" for k in range(12)])
    assert [found[f"ba\u0308r{k}"][0] for k in range(12)] == ["x", "y"] * 6


def test_a_table_of_labels_that_cannot_be_read_is_named(tmp_path):
    with pytest.raises(UsageError, match="labels.csv is not a valid CSV table"):
        read_images(tmp_path, "file,label", ['p00,"a, b', "p01,b"])


def test_a_manifest_compares_labels_and_owners(tmp_path):
    labels, groups = ["1", "2.0", "1.0", "2"] * 2 + ["NA", "1", "2", "1"], ["North", "North", "NORTH", "7.0", "7", "7"]
    rows = [f".\\images\\p{k:02}.png,{label},{groups[k % 6]},{'test' if k > 9 else 'train'}"
            for k, label in enumerate(labels)]  # fmt: skip
    data, found = read_images(tmp_path, "file,labels,group,split", rows, "manifest.csv")
    assert data.task.names == ("1", "2") and found["p01"] == ("2", "train") and data.owners.names == ("7", "North")
    assert data.skipped == ("p08.png (without a label)",) and any("NORTH is North" in note for note in data.notes)


def test_owners_of_texts_have_one_spelling(tmp_path):
    rows = [f"some words {k},{k % 2},{('Ann', 'Ann', 'ANN', 'Bo', 'NA')[k % 5]}" for k in range(20)]
    data = text(write(tmp_path / "a.csv", "text,label,author", rows), ReadOptions())
    assert sorted(data.owners.names) == ["Ann", "Bo"] and "4 texts without an owner" in data.skipped[0]


def test_a_total_is_left_out_but_not_a_review_that_begins_like_one(tmp_path):
    rows = [f"a film of kind {k},{k % 2}" for k in range(11)]
    for last, count in (("Total rubbish,0", 12), ("Total,5", 11)):
        assert len(read_texts(write(tmp_path / "a.csv", "text,label", [*rows, last]), ReadOptions()).samples) == count
    with pytest.warns(UserWarning, match="line 13 .'Total'. is left out as a total"):
        assert len(rows_of_text(tmp_path / "a.csv")) == 11


def test_a_second_column_of_texts_is_named(tmp_path):
    rows = [f"what it is about,the long story {k},{k % 2}" for k in range(12)]
    notes = read_texts(write(tmp_path / "a.csv", "title,body,label", rows), ReadOptions()).notes
    assert "a.csv: texts are read from the column 'body', not from title; --text_column chooses another" in notes


def write_scores(folder):
    return write(folder / "a.csv", "essay;label", [f"essay {k};{k - 1},5" for k in range(1, 40)] + ["late;pending"])


def test_scores_of_texts_are_values(tmp_path):
    data = text(write_scores(tmp_path), ReadOptions(text_column="essay"))
    values = dict(zip(data.sources, data.targets_n[:, 0, 0].tolist(), strict=True))
    assert data.task.kind == "regression" and len(values) == 31 and len(data.test_targets_m) == 8
    assert all(value == int(source.split()[-1]) - 1.5 for source, value in values.items())
    assert data.test_targets_m[0, 1, 0] == pytest.approx(sum(values.values()) / 31)
    assert any("count as missing are 'pending' (1)" in note for note in data.notes)


def test_the_kind_of_labels_can_be_chosen(tmp_path):
    def read(labels, **options):
        file = write(tmp_path / "a.csv", "text,label", [f"word {k},{labels[k % len(labels)]}" for k in range(30)])
        return text(file, ReadOptions(**options))

    assert read(["-1", "0", "1"], label_kind="value").targets_n[:, 0].unique().tolist() == [-1, 0, 1]
    assert read(["1", "2", "3"]).task.names == ("1", "2", "3")
    assert read(["0.5", "1.50"], label_kind="classes").task.names == ("0.5", "1.5")
    with pytest.raises(UsageError, match="--label_kind value needs numbers.*such as 'good'"):
        read(["good", "bad"], label_kind="value")


@pytest.mark.slow
def test_scores_are_trained_and_predicted(tmp_path, capsys):
    file = write_scores(tmp_path)
    flags = ["--text_column", "essay", "--model", "transformer", "--num_workers", "2", "--no-dirichlet"]
    assert main.main(arguments(tmp_path, "--dataset_path", file, *flags, "--max_rounds", "2")) == 0
    (tmp_path / "one.txt").write_text("essay 1")
    capsys.readouterr()
    assert predict.main([str(tmp_path / "run"), str(file), str(tmp_path / "one.txt")]) == 0
    values = [float(line.split("\t")[1]) for line in capsys.readouterr().out.splitlines()]
    assert len(values) == 41 and values[0] == pytest.approx(values[1], rel=1e-4) and -40 < min(values) < 80
