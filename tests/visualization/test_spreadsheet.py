"""Names that a spreadsheet would compute: text where people open a table, as they are where a program reads it."""

from __future__ import annotations

import csv
import math

import pytest

from decentralized.data import index, resize
from decentralized.data.dataset_loader import load_dataset
from decentralized.storage.run_files import MetricsLog, write_json
from decentralized.visualization import runs, samples
from decentralized.visualization.spreadsheet import write_table
from tests.data.medical_files import picture

FORMULAS = ["=1+1", "+1+1", "-1+1", "@SUM(1)", "\t=1+1", "\r=1+1", " -a", "\uff1d1+1", "=HYPERLINK(0)"]
NUMBERS = [-0.1, -3, 1e-300, -math.inf, 5, "-7", "+2.5", "-1e5", ""]
PLAIN = ["+", "-", "a=1", "train/-1.png", "'=1"]


def read(path) -> list[list[str]]:
    with open(path, newline="", encoding="utf-8-sig") as file:
        return list(csv.reader(file))


def test_formulas_become_text_and_numbers_stay(tmp_path):
    write_table(tmp_path / "x.csv", [FORMULAS, NUMBERS, PLAIN])
    formulas, numbers, plain = read(tmp_path / "x.csv")
    assert formulas == [f"'{text}".replace("\r", " ") for text in FORMULAS]
    assert numbers == [str(value) for value in NUMBERS] and plain == PLAIN


def test_tables_for_people(tmp_path):
    rows = [samples.Row(3, -0.25, "0 Kiel", "-cat", "=1+1.png"), samples.Row(4, 0.5, "1", "dog", "b.png")]
    samples.write_csv(tmp_path / "samples.csv", rows)
    assert read(tmp_path / "samples.csv")[1:] == [
        ["3", "-0.25", "0 Kiel", "'-cat", "'=1+1.png"], ["4", "0.5", "1", "dog", "b.png"]
    ]  # fmt: skip
    stage = tmp_path / "results" / "=1+1" / "stage1"
    MetricsLog(stage / "metrics.jsonl").append({"round": 0})
    write_json(stage / "config.json", {"config": {"dataset_path": "@SUM(1)", "momentum": -0.5, "@flag": 1}})
    assert runs.main([str(tmp_path / "results"), "--csv", str(tmp_path / "runs.csv")]) == 0
    header, line = read(tmp_path / "runs.csv")
    found = dict(zip(header, line, strict=True))
    assert found["run"] == "'=1+1" and found["dataset_path"] == "'@SUM(1)"
    assert found["momentum"] == "-0.5" and found["'@flag"] == "1"


@pytest.mark.parametrize("smaller", [False, True])
def test_tables_for_programs(tmp_path, smaller):
    """manifest.csv keeps names as they are: the files are called so."""
    root = tmp_path / "pictures"
    for part in ("train", "test"):
        for name in ("=1+1", "-cat", "+", "@a"):
            picture(root / part / name / "-1+1.png")
    assert index.main([str(root), "--quiet"]) == 0
    if smaller:
        assert resize.main([str(root), str(tmp_path / "small"), "--side", "4", "--quiet"]) == 0
        root = tmp_path / "small"
    data = load_dataset("imagefolder", root, cache_dir=tmp_path / "cache", progress=False)
    assert data.task.names == ("+", "-cat", "=1+1", "@a")
    assert sorted(data.sources) == [f"train/{name}/-1+1.png" for name in data.task.names]
