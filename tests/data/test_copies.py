"""Test samples that are training samples too are counted, whatever they are."""

from __future__ import annotations

import shutil

import numpy as np
import pytest
import torch

from decentralized import main
from decentralized.data.core.arrays import Arrays
from decentralized.data.dataset_loader import load_dataset
from decentralized.data.duplicates import say_copies
from decentralized.data.tasks.classification import Classification
from tests.command import arguments
from tests.data.picture_files import picture_folder
from tests.data.sound_files import sound_folder


@pytest.fixture(autouse=True)
def cache(monkeypatch, tmp_path):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))


def said(name, path, **asked):
    """What is said of copies, at the first reading and from the cache."""
    first, again = (load_dataset(name, path, progress=False, **asked).notes for _ in range(2))
    assert first == again
    return [note for note in first if "too good" in note]


def test_images_that_are_on_both_sides_are_counted_in_the_run(tmp_path, capsys):
    root = picture_folder(tmp_path / "images", sizes=((8, 8),), per_class=9)
    assert said("imagefolder", root) == []
    shutil.copy(root / "train" / "ant" / "0.png", root / "test" / "ant" / "again.png")
    shutil.copy(root / "train" / "bee" / "1.png", root / "test" / "ant" / "0.png")  # as another class
    assert main.main(arguments(tmp_path, "--dataset_path", root, "--max_rounds", "1", "--num_workers", "1")) == 0
    note = "copies of test or validation images are not trained on (--no-separate_tests keeps them): 2"
    assert f"{note} (train/ant/0.png; train/bee/1.png)" in capsys.readouterr().err


@pytest.mark.slow
def test_sounds_and_texts_that_are_on_both_sides_are_counted(tmp_path):
    root = sound_folder(tmp_path / "sounds")
    assert said("audiofolder", root) == []
    shutil.copy(root / "train" / "low" / "0.wav", root / "test" / "low" / "0.wav")
    assert said("audiofolder", root)[0].startswith("1 of 6 test samples is also in the training set")
    for part, words in (("train", "abcdef"), ("test", "efgh")):
        rows = "".join(f"{word * 9},{i % 2}\n" for i, word in enumerate(words))
        (tmp_path / f"{part}.csv").write_text(f"text,label\n{rows}")
    assert said("text", tmp_path)[0].startswith("2 of 4 test texts are also in the training set")


def test_pieces_of_texts_that_end_alike_are_no_copies(tmp_path):
    """A book that is there twice is; the last letters of two books are not."""
    rng = np.random.default_rng(0)
    one, two = ("".join(rng.choice(list("abcdefgh"), 200)) + "x" for _ in range(2))
    for part, texts in (("train", [one]), ("test", [two, one])):
        (tmp_path / part).mkdir()
        for i, text in enumerate(texts):
            (tmp_path / part / f"{i}.txt").write_text(text)
    [note] = said("text", tmp_path, language=True, context=20)
    assert note.startswith("10 of 22 test texts are also in the training set")


def test_rows_and_validation_samples_are_compared(tmp_path):
    rows = torch.arange(60.0).reshape(20, 1, 3)
    labels = torch.tensor([0, 1] * 10)
    held = torch.arange(20) >= 16
    rows[17] = rows[3]
    arrays = Arrays(rows, labels, torch.cat([rows[:2], -rows[2:4], rows[18:19]]), labels[:5], Classification("ab"),
                    val_n=held)  # fmt: skip
    test, validation = say_copies(arrays)
    assert test.startswith("2 of 5 test samples") and validation.startswith("1 of 4 validation samples")
    assert say_copies(Arrays(rows, labels, rows[:2], labels[:2], Classification("ab"), order_n=labels)) == ()
