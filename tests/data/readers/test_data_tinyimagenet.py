"""TinyImageNet on small files in its original layout: whole, half unpacked, damaged, and downloaded."""

import hashlib
import os
import shutil
import zipfile
from functools import partial

import pytest
from PIL import Image

from decentralized.data.dataset_loader import load_dataset
from decentralized.data.readers import image_folders as picture_folders
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import DATASETS


@pytest.fixture
def load(tmp_path):
    return partial(load_dataset, cache_dir=tmp_path / "cache", progress=False)


def md5(file) -> str:
    return hashlib.md5(file.read_bytes()).hexdigest()


def one_line(caught) -> str:
    message = str(caught.value)
    assert "\n" not in message
    return message


WNIDS = ["n02", "n01", "n03"]  # wnids.txt is not sorted in the original either


@pytest.fixture
def tiny(tmp_path):
    """The original layout; the grey value of picture i of class number c is 40 c + i. Some files could hold colour."""
    root = tmp_path / "tiny-imagenet-200"
    for c, wnid in enumerate(sorted(WNIDS)):
        folder = root / "train" / wnid / "images"
        folder.mkdir(parents=True)
        for i in (2, 0, 1):
            mode, value = ("L", 40 * c + i) if i == 2 else ("RGB", (40 * c + i,) * 3)
            Image.new(mode, (64, 64), value).save(folder / f"{wnid}_{i}.JPEG", quality=100)
        (folder.parent / f"{wnid}_boxes.txt").write_text("".join(f"{wnid}_{i}.JPEG\t0\t0\t9\t9\n" for i in range(3)))
    (root / "val" / "images").mkdir(parents=True)
    for i in range(3):
        picture = Image.new("RGB", (64, 64), (100 + i,) * 3)
        picture.save(root / "val" / "images" / f"val_{i}.JPEG", quality=100)
    (root / "val" / "val_annotations.txt").write_text(
        "".join(f"val_{i}.JPEG\t{wnid}\t0\t0\t9\t9\n" for i, wnid in enumerate(["n03", "n01", "n02"]))
    )
    (root / "wnids.txt").write_text("\n".join(WNIDS) + "\n")
    (root / "words.txt").write_text("n01\tgoldfish, Carassius auratus\nn02\tbullfrog\nn09\tother\n")
    return root


def assert_tiny(data):
    assert data.targets_n.tolist() == [0, 0, 0, 1, 1, 1, 2, 2, 2]
    assert data.inputs_n[:, :, 9, 9].tolist() == [[40 * c + i] for c in range(3) for i in range(3)]
    assert data.test_targets_m.tolist() == [2, 0, 1]
    assert data.test_inputs_m[:, 0, 0, 0].tolist() == [100, 101, 102]
    assert data.task.names == ("goldfish", "bullfrog", "n03")


def test_tinyimagenet(tiny, load):
    assert_tiny(load("tinyimagenet", tiny))
    assert_tiny(load("tinyimagenet", tiny.parent))


@pytest.mark.parametrize(
    "gone", ["wnids.txt", "train/n03/images", "train/n03/images/n03_1.JPEG", "val/images/val_2.JPEG"]
)
def test_half_unpacked_tinyimagenet(tiny, load, gone):
    shutil.rmtree(tiny / gone) if (tiny / gone).is_dir() else (tiny / gone).unlink()
    with pytest.raises(UsageError) as caught:
        load("tinyimagenet", tiny)
    assert str(tiny / gone) in one_line(caught) and "--download" in one_line(caught)


def test_without_its_list_of_classes_it_is_an_image_folder(tiny, load):
    (tiny / "wnids.txt").unlink()
    with pytest.raises(UsageError, match="--dataset_name imagefolder"):
        load("tinyimagenet", tiny)
    for file, wnid in zip(sorted(tiny.glob("val/images/*")), WNIDS, strict=True):
        (tiny / "val" / wnid).mkdir()
        file.rename(tiny / "val" / wnid / file.name)
    (tiny / "val" / "val_annotations.txt").unlink()
    [line] = load("imagefolder", tiny).skipped
    assert line.startswith("4 files that are not images")


def test_tinyimagenet_with_an_unknown_class(tiny, load):
    with open(tiny / "val" / "val_annotations.txt", "a") as file:
        file.write("val_0.JPEG\tn77\n")
    with pytest.raises(UsageError, match="n77"):
        load("tinyimagenet", tiny)


@pytest.mark.parametrize("file", ["wnids.txt", "words.txt", "val/val_annotations.txt", "train/n02/n02_boxes.txt"])
def test_blank_lines_in_the_texts_of_tinyimagenet(tiny, load, file):
    text = (tiny / file).read_text()
    (tiny / file).write_text("\n  \n" + text.replace("\n", "\r\n\r\n"))
    assert_tiny(load("tinyimagenet", tiny))


@pytest.mark.parametrize(
    "file, content",
    [
        ("wnids.txt", b"\n"),
        ("wnids.txt", b"n01\nn02\nn01\nn03\n"),
        ("words.txt", b"n01\n"),
        ("val/val_annotations.txt", b"val_0.JPEG\n"),
        ("val/val_annotations.txt", b"\tn01\n"),
        *((f, b"n\x81\n") for f in ("wnids.txt", "words.txt", "val/val_annotations.txt", "train/n02/n02_boxes.txt")),
    ],
)
def test_damaged_texts_of_tinyimagenet_are_named(tiny, load, file, content):
    (tiny / file).write_bytes(content)
    with pytest.raises(UsageError) as caught:
        load("tinyimagenet", tiny)
    assert str(tiny / file) in one_line(caught)


def test_what_lies_among_the_pictures_of_tinyimagenet_is_said(tiny, load):
    (tiny / "train" / "n01" / "images" / "notes.txt").write_text("")
    os.mkfifo(tiny / "val" / "images" / "pipe.JPEG")
    data = load("tinyimagenet", tiny)
    assert_tiny(data)
    assert data.skipped == ("2 files that are not images (notes.txt, pipe.JPEG)",)


@pytest.fixture
def tiny_archive(tiny, monkeypatch):
    archive = tiny.parent / "source.zip"
    with zipfile.ZipFile(archive, "w") as zipped:
        for file in sorted(tiny.rglob("*")):
            zipped.write(file, file.relative_to(tiny.parent))
    monkeypatch.setattr(picture_folders, "TINY_IMAGENET_URL", archive.as_uri())
    monkeypatch.setattr(picture_folders, "TINY_IMAGENET_MD5", md5(archive))
    return archive


def test_tinyimagenet_download(tiny_archive, tmp_path, load, monkeypatch):
    target = tmp_path / "new" / "folder"
    (target / "tiny-imagenet-200" / "train").mkdir(parents=True)  # left by an earlier try
    assert_tiny(load("tinyimagenet", target, download=True))
    left = sorted(entry.name.partition("-")[0] for entry in target.iterdir())
    assert left == ["incomplete", "tiny"]  # nothing is deleted that was there, no archive stays
    tiny_archive.unlink()
    assert_tiny(load("tinyimagenet", target, download=True, image_size=64))  # nothing is fetched again

    def no_reading(*_):
        raise AssertionError("read again")

    monkeypatch.setitem(DATASETS, "tinyimagenet", no_reading)
    assert_tiny(load("tinyimagenet", target))  # what was downloaded is in the cache


def test_an_archive_that_is_there_is_unpacked_and_kept(tiny_archive, tmp_path, load):
    (tmp_path / "new").mkdir()
    archive = tiny_archive.rename(tmp_path / "new" / "tiny-imagenet-200.zip")
    assert_tiny(load("tinyimagenet", archive.parent, download=True))
    assert archive.exists()


def test_cut_off_tinyimagenet_download(tiny_archive, tmp_path, load):
    tiny_archive.write_bytes(tiny_archive.read_bytes()[:-50])
    with pytest.raises(UsageError, match="incomplete"):
        load("tinyimagenet", tmp_path / "new", download=True)
    assert list((tmp_path / "new").iterdir()) == []


def test_archive_that_would_write_elsewhere(tmp_path):
    archive = tmp_path / "bad.zip"
    with zipfile.ZipFile(archive, "w") as zipped:
        zipped.writestr("tiny-imagenet-200/../../escaped.txt", "!")
    with pytest.raises(UsageError, match="unexpected file"):
        picture_folders.fetch_tinyimagenet(tmp_path / "new", archive.as_uri(), md5(archive), progress=False)
    assert not list(tmp_path.rglob("escaped.txt"))


@pytest.mark.parametrize("layout", ["val/{}", "val/images/{}"])
def test_tinyimagenet_in_class_folders(tiny, load, layout):
    for file in list(tiny.glob("train/*/images/*")):
        file.rename(file.parent.parent / file.name)
    for i, wnid in enumerate(["n03", "n01", "n02"]):
        (tiny / layout.format(wnid)).mkdir()
        shutil.move(tiny / f"val/images/val_{i}.JPEG", tiny / layout.format(wnid))
    assert_tiny(load("tinyimagenet", tiny))

    (tiny / "val/val_annotations.txt").write_text("val_0.JPEG\tn01\n")
    with pytest.raises(UsageError, match="the class n01"):
        load("tinyimagenet", tiny)

    (tiny / "val/val_annotations.txt").unlink()
    data = load("tinyimagenet", tiny)
    assert data.test_targets_m.tolist() == [0, 1, 2] and data.test_inputs_m[:, 0, 0, 0].tolist() == [101, 102, 100]
