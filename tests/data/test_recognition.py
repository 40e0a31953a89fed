"""What a folder or a file holds, where --dataset_path comes without --dataset_name."""

from __future__ import annotations

import json

import pytest
from PIL import Image

from decentralized import main
from decentralized.data.recognition import recognize
from decentralized.experiments.training_grid import plan_grid
from decentralized.homogeneous.args import WalkConfig
from decentralized.utils.args import Config
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.errors import UsageError
from decentralized.utils.process.command import restore_settings
from decentralized.utils.registry import RECOGNITION
from decentralized.valuation.args import ValuationConfig
from tests.command import arguments, load, refused
from tests.data.sound_files import wav_bytes

SERIES = "time,pm10\n" + "".join(f"2020-01-{d:02},{20 + d}\n" for d in range(1, 31))
TEXTS = "text,label\n" + "".join(f"so many words in {i},{i % 2}\n" for i in range(30))


def fill(folder, *names, content=None):
    """Files of these names; images are small ones."""
    for name in names:
        path = folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        if path.suffix == ".png":
            Image.new("L", (8, 8), len(list(path.parent.iterdir()))).save(path)
        elif path.suffix == ".wav":
            path.write_bytes(wav_bytes([0.1] * 400))
        else:
            path.write_text("some words" if content is None else content)
    return folder


def classes(suffix, each=4):
    return [f"{label}/{i}{suffix}" for label in "ab" for i in range(each)]


HELD = {  # files -> the data set that reads them
    "images": (lambda f: fill(f, *classes(".png"), "README.txt"), "imagefolder"),
    "images that a table labels": (
        lambda f: fill(fill(f, *(f"{i}.png" for i in range(9))), "all.csv",
                       content="id,label\n" + "".join(f"{i},{i % 2}\n" for i in range(9))), "imagefolder"),
    "a manifest": (lambda f: fill(fill(f, "0.png"), "manifest.csv", content="file,labels,split\n"), "imagefolder"),
    "music with its covers": (lambda f: fill(f, *classes(".wav", 12), "a/cover.png", "b/cover.png"), "audiofolder"),
    "texts": (lambda f: fill(f, *classes(".txt")), "text"),
    "a book": (lambda f: fill(f, "book.txt", content="1 In the beginning\n2 And the earth\n" * 9), "text"),
    "a table of texts": (lambda f: fill(f, "all.csv", content=TEXTS), "text"),
    "lines of texts": (lambda f: fill(f, "a.jsonl", content='{"text": "one", "label": 1}\n' * 3), "text"),
    "series": (lambda f: fill(f, "a.csv", "b.csv", "positions.csv", content=SERIES), "timeseries"),
    "series with remarks": (
        lambda f: fill(f, "a.csv", content=SERIES.replace("pm10", "pm10,comment").replace("\n2", ",\n2")),
        "timeseries"),
    "numbers in a text file": (lambda f: fill(f, "a.txt", content=SERIES.replace(",", "\t")), "timeseries"),
    "series with a plot": (lambda f: fill(fill(f, "plot.png"), "a.csv", content=SERIES), "timeseries"),
    "CIFAR-10": (lambda f: fill(f, "cifar-10-batches-py/data_batch_1"), "cifar10"),
    "images with a list of them": (
        lambda f: fill(fill(f, *classes(".png")), "metadata.csv", content="file,taken,width\n" + "".join(
            f"{file},2020-01-{i + 1:02},8\n" for i, file in enumerate(classes(".png")))), "imagefolder"),
    "images with a log": (
        lambda f: fill(fill(f, *classes(".png", 8)), "log.csv", content=SERIES), "imagefolder"),
    "numbered texts": (
        lambda f: fill(f, "a.csv", content="id,text,label\n" + "".join(
            f"{i},so many words,{i % 2}\n" for i in range(30))), "text"),
    "texts that pandas numbered": (
        lambda f: fill(f, "a.csv", content=",text,label\n" + "".join(
            f"{i},so many words,{i % 2}\n" for i in range(30))), "text"),
    "dated rows with a label below a title": (
        lambda f: fill(f, "a.csv", content="Visits\n\nday,age,label\n" + "".join(
            f"2020-01-{d:02},{20 + d},{d % 2}\n" for d in range(1, 31))), "table"),
    "a competition": (
        lambda f: fill(fill(fill(f, "data_description.txt"), "gender_submission.csv", content="no,y\n1,0\n2,1\n3,0\n"),
                       "train.csv", "test.csv", content="Id,Name,a,b,c,d\n" + "".join(
            f"{i},Mr Owen Braund,{i % 3},1,2,3\n" for i in range(30))), "table"),
    "texts with a description": (
        lambda f: fill(fill(f, "description.txt"), "train.csv", content=TEXTS), "text"),
    "ARFF": (lambda f: fill(f, "a.arff", content="@relation a\n@attribute x real\n@attribute c {a,b}\n@data\n"
                            + "5,a\n3,b\n" * 9), "table"),
    "a table of UCI": (lambda f: fill(fill(f, "a.names"), "a.data", content="5.1,2,a\n4.9,3,b\n" * 9), "table"),
    "images beside other data": (lambda f: fill(fill(f, *classes(".png")), "a.data", content=SERIES), "imagefolder"),
    "series of amounts": (
        lambda f: fill(f, "a.csv", content=SERIES.replace(",2", ",-$2").replace(",3", ",-$3").replace(",4", ",-$4")),
        "timeseries"),
    "solar cells": (lambda f: fill(fill(f, "images/cell0001.png"), "labels.csv",
                                   content="images/cell0001.png  1.0  mono\n"), "elpv"),
}  # fmt: skip


@pytest.mark.fast_cases(8)
@pytest.mark.parametrize("what", HELD)
def test_what_is_there_is_recognized_and_said(tmp_path, capsys, what):
    make, name = HELD[what]
    make(tmp_path / "mine")
    assert recognize(str(tmp_path / "mine")) == name
    assert capsys.readouterr().err.endswith(f": reading it with --dataset_name {name}\n")


def test_a_table_may_be_named_itself(tmp_path):
    fill(tmp_path, "a.csv", content=SERIES)
    fill(tmp_path, "b.csv", content=TEXTS.replace("text", "recipe"))
    assert recognize(str(tmp_path / "a.csv")) == "timeseries"
    assert recognize(str(tmp_path / "b.csv"), "recipe") == "text"
    with pytest.raises(UsageError, match="neither a time column nor a column 'text'.*--text_column"):
        recognize(str(tmp_path / "b.csv"))
    with pytest.raises(UsageError, match="--text_column.*recipe"):
        recognize(str(tmp_path / "b.csv"), "recipes")
    fill(tmp_path, "about love.txt", "cat.png")
    assert recognize(str(tmp_path / "about love.txt")) == "text"
    with pytest.raises(UsageError, match="is a single image: give the folder"):
        recognize(str(tmp_path / "cat.png"))


@pytest.mark.slow
def test_other_tables_have_a_column_to_predict(tmp_path):
    """Whatever their columns are called, and also beside times where the column is named."""
    fill(tmp_path / "a", "a.csv", content="length,width\n" + "5.1,2\n4.9,3\n5.1,4\n" * 9)
    fill(tmp_path / "b", "a.csv", content="PassengerId,age\n" + "".join(f"{i},{i % 7}\n" for i in range(30)))
    fill(tmp_path / "c", "a.csv", content=SERIES)
    assert recognize(str(tmp_path / "a")) == recognize(str(tmp_path / "b")) == "table"
    assert recognize(str(tmp_path / "c")) == "timeseries"
    assert recognize(str(tmp_path / "c"), None, "load") == "table"


def test_a_text_on_one_line_is_not_taken_for_a_wide_table(tmp_path, monkeypatch):
    """Which took minutes to read."""
    fill(tmp_path, "book.txt", content="in the beginning " * 99)
    monkeypatch.setattr("decentralized.extras.file_kinds.read_table", None)
    assert recognize(str(tmp_path)) == "text"


@pytest.mark.slow
def test_the_fullest_sheet_is_recognized_however_it_begins(tmp_path):
    openpyxl = pytest.importorskip("openpyxl")
    book = openpyxl.Workbook()
    notes = book.create_sheet("notes")
    for i in range(400):
        book.active.append([i, i % 7] if i else ["day", "pm10"])
        if i < 60:
            notes.append(["so many words"] * 9)
    book.save(tmp_path / "a.xlsx")
    assert recognize(str(tmp_path)) == "timeseries"
    for _ in range(60):
        notes.append(["so many words"] * 9)
    book.save(tmp_path / "a.xlsx")
    with pytest.raises(UsageError, match="only the sheet 'notes' is read, not 'Sheet'. has neither a time column"):
        recognize(str(tmp_path))


DOUBT = {
    "images and sounds": (lambda f: fill(f, *classes(".png"), *classes(".wav")), "imagefolder or audiofolder"),
    "dated texts with numbers": (
        lambda f: fill(f, "a.csv", content="day,likes,text\n" + "".join(
            f"2020-01-{d:02},{d},so many words\n" for d in range(1, 31))), "timeseries or text"),
    "idx files": (lambda f: fill(f, "train-images-idx3-ubyte.gz"), "mnist, kmnist or fashionmnist"),
    "texts in classes and a table of numbers": (
        lambda f: fill(fill(f, *classes(".txt")), "scores.txt", content=SERIES), "timeseries or text"),
    "images with boxes": (
        lambda f: fill(f, *(f"images/{i}.png" for i in range(9)), *(f"boxes/{i}.txt" for i in range(9)), "names.txt"),
        "imagefolder or text"),
    "series in a folder": (lambda f: fill(f, "data/a.csv", content=SERIES), "mine/data: give that folder"),
    "nothing": (lambda f: fill(f, "a.pdf"), "contains no readable images, audio, texts or tables"),
    "an archive": (lambda f: fill(f, "a.zip"), "but 1 .zip: unpack or convert"),
    "no folder": (lambda f: f, "this file or folder does not exist"),
}  # fmt: skip


@pytest.mark.parametrize("what", DOUBT)
def test_doubt_is_a_line_with_the_candidates(tmp_path, capsys, what):
    make, said = DOUBT[what]
    make(tmp_path / "mine")
    line = refused(capsys, main.main(arguments(tmp_path, "--dataset_path", tmp_path / "mine")))
    assert said in line and "--dataset_" in line and not (tmp_path / "run").exists()


def test_an_empty_path_is_refused(tmp_path, capsys):
    """A variable of the shell without a value: the digits are not what was meant."""
    assert "--dataset_path is empty" in refused(capsys, main.main(arguments(tmp_path, "--dataset_path", "")))


def test_a_run_trains_on_what_is_there(tmp_path, capsys, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    fill(tmp_path / "mine", *classes(".png", 20))
    words = arguments(tmp_path, "--dataset_path", tmp_path / "mine", "--max_rounds", "1", "--num_workers", "1")
    assert main.main(words) == 0
    assert "40 images: reading it with --dataset_name imagefolder" in capsys.readouterr().err
    record = load(tmp_path / "run" / "stage1" / "config.json")
    assert record["config"]["dataset_name"] == "imagefolder" and record["task"]["names"] == ["a", "b"]


@pytest.mark.slow
def test_the_defaults_are_those_of_what_is_there(tmp_path):
    fill(tmp_path, "mine/a.csv", content=SERIES)
    own = ["--dataset_path", str(tmp_path / "mine")]
    config = parse(Config, own, "")
    assert (config.dataset_name, config.model, config.partition) == ("timeseries", "lstm_ar", "natural")
    for room in (PruningConfig, ValuationConfig, WalkConfig):
        assert parse(room, own, "").dataset_name == "timeseries"
    assert parse(Config, [*own, "--dataset_name", "text"], "").dataset_name == "text"
    (tmp_path / "old.json").write_text(json.dumps({"config": {"dataset_name": "air"}}))
    assert parse(Config, [*own, "--config", str(tmp_path / "old.json")], "", varied=True).dataset_name == "air"


def test_a_grid_looks_once(tmp_path, monkeypatch):
    fill(tmp_path, "mine/a.csv", content=SERIES)
    looked = []
    monkeypatch.setitem(RECOGNITION, "data", lambda *asked: looked.append(asked) or "timeseries")
    words = ["--dataset_path", str(tmp_path / "mine"), "--results_dir", str(tmp_path), "--lr", "0.1", "0.2", "0.3"]
    with restore_settings():  # as in a command
        cells = plan_grid(words).cells
    assert len(looked) == 1 and {cell.config.dataset_name for cell in cells} == {"timeseries"}
