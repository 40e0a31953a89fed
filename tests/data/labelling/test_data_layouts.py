"""Folders as people have them: which file has which label, and which are for testing."""

from __future__ import annotations

from collections import Counter
from pathlib import Path

import pytest
from PIL import Image

from decentralized.data.core.arrays import Arrays, ReadOptions
from decentralized.data.dataset_loader import load_dataset
from decentralized.data.readers.image_folders import imagefolder
from decentralized.extras.audio.audio import audiofolder
from decentralized.utils.errors import UsageError
from tests.data.sound_files import tone, wav_bytes

pytestmark = pytest.mark.numpy1  # also runs with NumPy 1


@pytest.fixture(params=["images", "audio"])
def read(request, tmp_path):
    """Writes files of either kind, each with a value of its own, and reads them as a data set."""

    def make(names: list[str], texts: dict[str, str] | None = None) -> Arrays:
        for i, name in enumerate(names):
            file = tmp_path / "data" / name
            file.parent.mkdir(parents=True, exist_ok=True)
            if request.param == "images":
                Image.new("L", (4, 4), 50 + i).save(f"{file}.png")
            else:
                Path(f"{file}.wav").write_bytes(wav_bytes(tone(300 + 40 * i, 0.05)))
        for name, text in (texts or {}).items():
            (tmp_path / "data" / name).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / "data" / name).write_text(text)
        reader = imagefolder if request.param == "images" else audiofolder
        return reader(tmp_path / "data", ReadOptions(progress=False))

    return make


def labelled(data: Arrays) -> list[tuple[str, str]]:
    """Each training sample's file without its ending, and its label."""
    return [(s[:-4], data.task.names[t]) for s, t in zip(data.sources, data.targets_n, strict=True)]


def files(*folders: str, count: int = 10) -> list[str]:
    return [f"{folder}/{i}" for folder in folders for i in range(count)]


def test_validation_images_are_the_test_set_where_there_is_no_other(read):
    data = read(files("Train/a", "Train/b", count=3) + files("valid/a", "valid/b", count=2))
    assert labelled(data) == [(f"Train/{c}/{i}", c) for c in "ab" for i in range(3)]
    assert data.test_targets_m.tolist() == [0, 0, 1, 1] and data.val_n is None
    assert ["are the test set" in note for note in data.notes] == [True]


def test_a_folder_for_validation_is_used_for_it(read):
    data = read(files("train/a", "train/b", "val/a", "val/b", "test/a", "test/b", count=2))
    assert data.val_n.tolist() == [source.startswith("val") for source in data.sources]
    assert data.val_n.sum() == len(data.test_targets_m) == 4


def test_of_class_folders_alone_a_fifth_is_drawn(read):
    """Packed in a folder on a Mac, with a file for the system and another archive's folder."""
    texts = {"__MACOSX/pets/cat/._0.png": "x", "pets/.DS_Store": "x", "README.md": "x"}
    names = files("pets/cat", "pets/dog")
    first, again = read(names, texts), read(names)
    assert Counter(first.targets_n.tolist()) == {0: 8, 1: 8} and Counter(first.test_targets_m.tolist()) == {0: 2, 1: 2}
    assert first.sources == again.sources and first.task.names == ("cat", "dog")
    assert ["are held out at random" in note for note in first.notes] == [True]
    assert [note.partition(" (")[0] for note in first.skipped] == ["README.md"]


def test_folders_without_files_that_are_read_are_named(read):
    data = read(files("cat", "dog"), {"bird/1.heic": "x", "bird/2.m4a": "x"})
    assert ["not used as classes: bird" in note for note in data.notes][0] and data.task.names == ("cat", "dog")


def test_the_folders_of_the_only_one_with_files_are_the_classes(read):
    """As an archive is packed; but the others may have been meant as classes, with photos of an iPhone."""
    data = read(files("cat/2023", "cat/2024"), {"dog/1.heic": "x"})
    assert data.task.names == ("2023", "2024")
    assert data.notes[0].endswith(" are not used as classes: dog; only cat is read")


def test_a_table_names_labels_and_folds(read):
    """As ESC-50 has it."""
    rows = [(f"{i}.wav", 1 + i % 5, ("rain", "dog")[i // 10]) for i in range(20)]
    table = "filename,fold,target,category\n" + "".join(f"{name},{fold},7,{label}\n" for name, fold, label in rows)
    data = read([f"audio/{i}" for i in range(20)], {"meta/esc50.csv": table, "meta/human.txt": ""})
    kept = [(f"audio/{i}", ("rain", "dog")[i // 10]) for i in range(20) if i % 5 < 4]
    assert labelled(data) == sorted(kept, key=lambda sample: sample[::-1])
    assert len(data.test_targets_m) == 4
    assert data.notes[:3:2] == ("labels are read from meta/esc50.csv", "fold 5 of meta/esc50.csv is the test set")
    assert "the labels are in the column 'category', not in 'target'" in data.notes[1]


def test_a_table_names_parts(read):
    parts = ["train"] * 6 + ["test"] * 2
    table = "id\tsplit\tlabel\n" + "".join(f"{i}\t{parts[i % 8]}\t{'ab'[i // 8]}\n" for i in range(16))
    data = read([str(i) for i in range(17)], {"labels.tsv": table})
    assert sorted(int(name) for name, _ in labelled(data)) == [*range(6), *range(8, 14)]
    assert len(data.test_targets_m) == 4 and data.skipped[0].endswith("(not in labels.tsv)")


@pytest.mark.parametrize("pattern", ["{label}_anna_{i}", "{label}.{i}", "{label} ({i})", "{label}-{i}"])
@pytest.mark.parametrize("names", [("0", "12"), ("cat", "dog")])
def test_names_of_files_begin_with_labels(read, pattern, names):
    data = read(["recordings/" + pattern.format(label=label, i=i) for label in names for i in range(5)])
    assert data.task.names == names and data.targets_n.tolist() == [0] * 4 + [1] * 4
    assert data.notes[0] == f"labels are taken from the beginnings of the file names ({', '.join(names)})"


def test_lists_name_the_files_for_testing(read):
    """As Speech Commands has it, or Food-101, in a folder of its own and without endings."""
    lists = {"testing_list.txt": "no/1.wav\nyes/2.wav\n", "validation_list.txt": "no/0.wav\n\nyes/0.wav\n"}
    data = read([*files("yes", "no", count=4), "_background_noise_/pink"], lists)
    assert labelled(data) == [(f"{c}/{i}", c) for c, kept in (("no", (0, 2, 3)), ("yes", (0, 1, 3))) for i in kept]
    assert data.val_n.tolist() == [True, False, False] * 2 and len(data.test_targets_m) == 2
    assert data.skipped == (data.skipped[0],) and "_background_noise_" in data.skipped[0]


def test_lists_in_a_folder_of_their_own(read):
    data = read(files("images/pie", "images/cake", count=4), {"meta/test.txt": "pie/1\ncake/2\n", "meta/train.txt": ""})
    assert len(data.targets_n) == 6 and "images/pie/1" not in dict(labelled(data))


@pytest.mark.parametrize("names", [["x1", "x2", "x3"], ["03-01", "03-02"], ["a", "b", "c"], ["a1", "a2", "b1"]])
def test_what_is_not_clear_is_asked_for(read, names):
    with pytest.raises(UsageError, match="no labels in the file names; put them into train/<class>/") as caught:
        read(names)
    assert "a table with the columns file and label" in str(caught.value) or "manifest.csv" in str(caught.value)




def test_a_table_knows_better_than_numbered_folders(read):
    """As UrbanSound8K has it."""
    rows = [(f"{i}.wav", 1 + i % 3, ("siren", "drill")[i // 9]) for i in range(18)]
    table = "slice_file_name,start,fold,classID,class\n" + "".join(f"{n},0.5,{f},3,{c}\n" for n, f, c in rows)
    data = read([f"audio/fold{fold}/{name[:-4]}" for name, fold, _ in rows], {"metadata/Urban.csv": table})
    assert data.task.names == ("drill", "siren") and len(data.test_targets_m) == 6
    assert all("fold3" not in source for source in data.sources)


def test_numbered_folders_are_classes_without_a_table(read):
    assert read(files("sign1", "sign2", count=4), {"metadata/other.csv": "a,b\n1,2\n"}).task.names == ("sign1", "sign2")


def test_tables_of_the_parts_with_columns_of_any_name(read):
    """Semicolons between them, and an ending and a folder that the files do not have."""
    tables = {
        f"{part}.csv": "clip;heard;who\n" + "".join(f"x/{i}.mp3;{('owl', 'crow')[i % 2]};{i}\n" for i in numbers)
        for part, numbers in (("train", range(8)), ("test", range(8, 12)))
    }
    data = read([f"clips/{i}" for i in range(12)], tables)
    assert sorted(labelled(data)) == [(f"clips/{i}", ("owl", "crow")[i % 2]) for i in range(8)]
    assert len(data.test_targets_m) == 4 and data.skipped == ()


def test_a_rare_class_is_learned_and_not_tested(read):
    data = read([*files("a", "b", count=5), "c/0"])
    assert data.targets_n.tolist() == [0] * 4 + [1] * 4 + [2] and data.test_targets_m.tolist() == [0, 1]
    assert ["classes without test" in note for note in data.notes] == [False, True]


def test_other_formats_are_named_with_how_to_convert_them(tmp_path):
    for reader, ending, how in ((imagefolder, ".heic", "to PNG or JPEG"), (audiofolder, ".m4a", "ffmpeg")):
        for name in files("train/a", "train/b", count=3):
            (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / f"{name}{ending}").write_bytes(b"x")
        with pytest.raises(UsageError, match=f"6 {ending}.*convert them.*{how}"):
            reader(tmp_path, ReadOptions(progress=False))


def test_a_manifest_names_audio_too(tmp_path):
    lines = ["file,labels,group,split"]
    for i in range(8):
        (tmp_path / f"{i}.wav").write_bytes(b"" if i == 3 else wav_bytes(tone(300 + 100 * i, 0.05)))
        lines.append(f"{i}.wav,{('owl', 'crow')[i % 2]},{'anna' if i < 4 else 'ben'},{'test' if i > 5 else 'train'}")
    (tmp_path / "manifest.csv").write_text("\n".join(lines))
    data = audiofolder(tmp_path, ReadOptions(progress=False))
    assert data.sources == ("0.wav", "1.wav", "2.wav", "4.wav", "5.wav") and data.skipped == ("3.wav (damaged)",)
    assert data.targets_n.tolist() == [1, 0, 1, 1, 0] and data.owners.owner_n.tolist() == [0, 0, 0, 1, 1]


def test_a_single_class_is_said_to_teach_nothing(tmp_path):
    for i, part in enumerate(("train", "test")):
        (tmp_path / "data" / part / "cat").mkdir(parents=True)
        Image.new("L", (4, 4), i).save(tmp_path / "data" / part / "cat" / "0.png")
    data = load_dataset("imagefolder", tmp_path / "data", cache_dir=tmp_path / "cache", progress=False)
    assert any("all samples have the same class (cat)" in note for note in data.notes)
    (tmp_path / "data" / "train").rename(tmp_path / "data" / "dog")
    (tmp_path / "data" / "test" / "cat" / "0.png").unlink()
    with pytest.raises(UsageError, match="there are no folders of two or more classes"):
        load_dataset("imagefolder", tmp_path / "data", cache_dir=tmp_path / "cache", progress=False)
