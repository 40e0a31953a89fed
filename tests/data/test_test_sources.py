"""Test samples keep their source and their owner. The content of each sample tells where it is from."""

import dataclasses
import re

import numpy as np
import pandas as pd
import pytest
import torch
from PIL import Image

from decentralized.api.inputs.user_data import register_data
from decentralized.arrays.array_data import GivenData
from decentralized.data import dataset_loader
from decentralized.data.core.arrays import Arrays, Owners
from decentralized.data.dataset_loader import load_dataset
from decentralized.data.tasks.classification import Classification
from decentralized.extras.audio.audio import spectrogram
from decentralized.utils.registry import DATASETS
from tests.data.sound_files import sound_folder
from tests.extras.audio.test_sound import read_wav


@pytest.fixture
def root(tmp_path):
    (tmp_path / "files").mkdir()
    return tmp_path / "files"


@pytest.fixture
def load(root, tmp_path, monkeypatch):
    """Return a function that loads ``root``, and checks that the cache gives the same."""

    def load_twice(name, **asked):
        asked |= {"cache_dir": tmp_path / "cache", "progress": False}
        data = load_dataset(name, root, **asked)
        with monkeypatch.context() as patch:
            patch.setattr(dataset_loader, "_decoded", lambda *_: pytest.fail("the cache was not used"))
            again = load_dataset(name, root, **asked)
        assert (again.test_sources, again.test_owners) == (data.test_sources, data.test_owners)
        assert len(data.test_sources) == len(data.test_targets_m) and not set(data.test_sources) & set(data.sources)
        return data

    return load_twice


@pytest.fixture
def load_own(tmp_path, monkeypatch):
    """Return a function that loads 4 training and 3 test samples with some further fields."""
    images, labels = torch.arange(7, dtype=torch.uint8).view(7, 1, 1, 1), torch.arange(7) % 2
    arrays = Arrays(images[:4], labels[:4], images[4:], labels[4:], Classification("ab"))

    def load_with(**fields):
        monkeypatch.setitem(DATASETS, "own", lambda *_: dataclasses.replace(arrays, **fields))
        return load_dataset("own", tmp_path / "nothing")

    return load_with


@pytest.fixture
def register():
    """Return register_data, and forget afterwards what it has registered."""
    before = set(DATASETS)
    yield register_data
    for name in set(DATASETS) - before:
        del DATASETS[name]


def write_images(root, files):
    """Write images whose grey value is their place in ``files``."""
    for value, file in enumerate(files):
        (root / file).parent.mkdir(parents=True, exist_ok=True)
        Image.new("L", (4, 4), value).save(root / file)


def write_rows(file, header, rows):
    file.write_text("".join(",".join(map(str, row)) + "\n" for row in [header.split(","), *rows]))


def get_first_values(data):
    """Return the first number of each test sample."""
    return data.test_inputs_m.flatten(1)[:, 0].long().tolist()


def decode_texts(data):
    return [bytes(token for token in tokens if token < 256).decode() for tokens in data.test_inputs_m.tolist()]


# --------------------------------------------------------------- images and audio


@pytest.mark.parametrize("parts", [("train/", "test/"), ("train/", "val/", "test/"), ("train/", "val/"), ("",)])
def test_class_folders_name_the_files(parts, root, load):
    files = [f"{part}{label}/{i}.png" for part in parts for label in ("bee", "ant") for i in range(6)]
    write_images(root, files)
    data = load("imagefolder")
    assert data.test_sources == tuple(files[value] for value in get_first_values(data))
    assert data.test_owners == ()


def test_a_damaged_file_does_not_shift_the_names(root, load):
    files = [f"{part}/{label}/{i}.png" for part in ("train", "test") for label in ("ant", "bee") for i in range(3)]
    write_images(root, files)
    for part in ("train", "test"):
        (root / part / "ant" / "1.png").write_bytes(b"no image")
    data = load("imagefolder", image_size=2)
    assert data.test_sources == tuple(files[value] for value in get_first_values(data)) and len(data.test_sources) == 5


@pytest.mark.parametrize(
    "trained, tested, numbers",
    [
        (("ben", "anna"), ("ben", "anna", "ben"), [1, 0, 1]),
        (("ben", "anna"), ("cleo", "", "anna"), None),
        (("", ""), ("cleo", "", "anna"), None),
        (("", ""), ("", "", ""), None),
    ],
)
def test_a_manifest_names_files_and_owners(trained, tested, numbers, root, load):
    parts = [(tested[0], "test"), (trained[0], "train"), (tested[1], "test"), (trained[1], "train")]
    rows = [(f"{9 - i}.png", "ab"[i // 2 % 2], *part) for i, part in enumerate([*parts, (tested[2], "test")])]
    write_images(root, [row[0] for row in rows])
    write_rows(root / "manifest.csv", "file,labels,group,split", rows)
    data = load("imagefolder")
    assert data.test_sources == tuple(rows[value][0] for value in get_first_values(data))
    assert data.test_owners == (tested if any(tested) else ())
    owner_m = data.owners and data.owners.test_owner_m
    assert (None if owner_m is None else owner_m.tolist()) == numbers


def test_elpv_names_cells_and_their_types(root, load):
    cells = [(f"images/cell{i:04}.png", i % 2, "poly" if i % 3 else "mono") for i in range(24)]
    write_images(root, [cell[0] for cell in cells])
    (root / "labels.csv").write_text("".join(f"{file} {defect} {kind}\n" for file, defect, kind in cells))
    data = load("elpv")
    assert list(zip(data.test_sources, data.test_owners, strict=True)) == [
        cells[value][::2] for value in get_first_values(data)
    ]
    assert data.owners.test_owner_m is None


def test_tinyimagenet_names_the_files_of_val(root, load):
    files = ["train/n01/images/a.png", "train/n02/images/b.png", "val/images/0.png", "val/images/1.png"]
    write_images(root, files)
    (root / "wnids.txt").write_text("n01\nn02\n")
    (root / "val" / "val_annotations.txt").write_text("1.png\tn01\n0.png\tn02\n")
    data = load("tinyimagenet")
    assert data.test_sources == tuple(files[value] for value in get_first_values(data))


def test_audio_folders_name_the_files(root, load):
    sound_folder(root, per_class=2)
    data = load("audiofolder")
    for source, inputs_TF in zip(data.test_sources, data.test_inputs_m, strict=True):
        expected_TF = spectrogram(read_wav(str(root / source), 3.0))
        assert np.array_equal(inputs_TF[: len(expected_TF)], expected_TF)


def test_digits_name_their_numbers():
    from sklearn.datasets import load_digits

    data = load_dataset("digits")
    numbers = [int(source.removeprefix("load_digits ")) for source in data.test_sources]
    assert np.array_equal((load_digits().images[numbers] * (255 / 16)).round(), data.test_inputs_m[:, 0])
    assert data.test_owners == ()


# --------------------------------------------------------------- tables, texts and time series


@pytest.mark.parametrize("owner_column", ["site", None])
def test_a_table_names_the_lines_that_are_drawn(owner_column, root, load):
    rows = [(10 * line, "xyz"[line % 3], "" if line == 4 else "ab"[line % 2]) for line in range(2, 32)]
    write_rows(root / "rows.csv", "size,site,label", rows)
    data = load("table", owner_column=owner_column)
    lines = [value // 10 for value in get_first_values(data)]
    assert data.test_sources == tuple(f"rows.csv, line {line}" for line in lines)
    assert data.test_owners == (tuple("xyz"[line % 3] for line in lines) if owner_column else ())


def test_an_owner_of_a_table_may_have_test_rows_only(root, load):
    write_rows(root / "train.csv", "size,site,label", [(100 + 10 * i, "yz"[i // 3], "ab"[i % 2]) for i in range(6)])
    write_rows(root / "test.csv", "size,site,label", [(20, "z", "a"), (30, "x", "b"), (40, "y", ""), (50, "", "a")])
    data = load("table", owner_column="site")
    assert data.test_sources == tuple(f"test.csv, line {value // 10}" for value in get_first_values(data))
    assert data.test_owners == ("z", "x", "")
    assert data.owners.names == ("y", "z") and data.owners.test_owner_m is None


def test_a_table_of_pixels_names_the_lines(root, load):
    write_rows(root / "faces.csv", "label,pixels", [("ab"[line % 2], f"{line} 0 0 0") for line in range(2, 22)])
    data = load("imagefolder")
    assert data.test_sources == tuple(f"faces.csv, line {line}" for line in get_first_values(data))


def test_a_table_of_texts_names_lines_and_owners(root, load):
    authors = {line: "cleo" if line == 6 else ("ben", "anna")[line % 2] for line in range(2, 14)}
    rows = [(f"line {k} by {who}", "ab"[k % 2], who, "train" if k % 3 else "test") for k, who in authors.items()]
    write_rows(root / "texts.csv", "text,label,author,split", rows)
    data = load("text")
    named = zip(data.test_sources, data.test_owners, strict=True)
    assert [f"{source.removeprefix('texts.csv, ')} by {who}" for source, who in named] == decode_texts(data)
    assert "cleo" in data.test_owners and "cleo" not in data.owners.names and data.owners.test_owner_m is None


def test_pieces_of_texts_name_their_part_and_owner(root, load):
    for who in ("anna", "ben"):
        (root / f"{who}.txt").write_text("".join(f"{who:<4}{part:>3}." for part in range(1, 11))[:-1])
    data = load("text", language=True, context=8)
    told = [re.search(r"([a-z]+) +(\d+)", text).groups() for text in decode_texts(data)]
    assert data.test_sources == tuple(f"{who}.txt, part {part} of 10" for who, part in told)
    assert data.test_owners == tuple(who for who, _ in told) and set(data.test_owners) == {"anna", "ben"}


def test_windows_name_their_site_and_last_day(root, load):
    days, sites = pd.date_range("2020-01-01", periods=40).strftime("%Y-%m-%d"), ("north", "east")
    for s, site in enumerate(sites):
        write_rows(root / f"{site}.csv", "date,level", [(day, 100 * s + d) for d, day in enumerate(days)])
    data = load("timeseries", history=3, horizon=1)
    told = [divmod(value, 100) for value in data.test_inputs_m[:, -1, 0].long().tolist()]
    assert data.test_sources == tuple(f"{sites[s]} {days[d]}" for s, d in told)
    assert data.test_owners == tuple(sites[s] for s, _ in told)


# --------------------------------------------------------------- data of a program

X = pd.DataFrame({"number": np.arange(30.0)}, index=[f"p{number}" for number in range(30)])
Y = np.arange(30) % 2


@pytest.mark.parametrize(
    "passed, label, source",
    [
        ((X, Y), "p{}".format, "row {}"),
        (X.assign(label=Y), "p{}".format, "row {}"),
        ((X.to_numpy(), Y), int, "row {}"),
        ((X[:20], Y[:20], X[20:], Y[20:]), "p{}".format, "test row {}"),
        ((X[:20], Y[:20], X[20:].to_numpy(), Y[20:]), lambda number: number - 20, "test row {}"),
    ],
)
def test_rows_of_a_program_keep_their_labels(passed, label, source, register):
    given = register(passed)
    data = load_dataset(given.name)
    labels = [label(number) for number in get_first_values(data)]
    assert given.test_index.tolist() == labels
    assert data.test_sources == tuple(map(source.format, labels)) and data.test_owners == ()


def test_arrays_of_a_program_are_numbered(register):
    inputs = X.to_numpy(copy=True)
    given = register(Arrays(inputs[:27], Y[:27], inputs[27:], Y[27:], Classification("ab")))
    assert given.test_index.equals(pd.RangeIndex(3))
    assert load_dataset(given.name).test_sources == ("test 0", "test 1", "test 2")
    assert GivenData(given.name, given.arrays, given.index, given.rows).test_index.empty


@pytest.mark.parametrize(
    "numbers, names", [([1, 0, 1], ("y", "x", "y")), ([1, -1, 2], ("y", "", "")), ([1], ("",) * 3), (None, ("",) * 3)]
)
def test_owners_are_named_by_their_numbers(numbers, names, load_own):
    owners = Owners(torch.arange(4) % 2, ("x", "y"), test_owner_m=numbers and torch.tensor(numbers))
    assert load_own(owners=owners).test_owners == names


def test_names_of_a_reader_are_kept_and_are_no_part_of_the_fingerprint(load_own):
    owners = Owners(torch.arange(4) % 2, ("x", "y"))
    data = load_own(owners=owners, test_sources=["a", "b", "c"], test_owners=np.array(["z", "", "x"]))
    assert data.test_sources == ("a", "b", "c") and data.test_owners == ("z", "", "x")
    assert data.fingerprint == load_own(owners=owners).fingerprint


def test_a_program_may_shorten_the_test_set_of_another_reader(load_own):
    data = load_own(test_sources=("a", "b", "c", "d"), test_owners=("x", "x", "y", "y"))
    assert data.test_sources == ("test 0", "test 1", "test 2") and data.test_owners == ()
