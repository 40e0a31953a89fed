"""The limits on columns and cells refuse in one line, and what lies below them is read."""

import json

import pandas as pd
import pytest

from decentralized.data.core.arrays import ReadOptions
from decentralized.extras.tables.columns.row_sources import tabulate_frame
from decentralized.extras.tables.feature_table import table
from decentralized.extras.tables.files import limits
from decentralized.extras.tables.files.table_files import read_table
from decentralized.utils.errors import UsageError
from tests.extras.tables.columns.made_up import get_kinds, make_people, read

NAMES = ["a", "b", "c", "d", "e", "f", "label"]


def nest(levels):
    return '{"a":[' * (levels // 2) + "1" + "]}" * (levels // 2)


def write_extras(file, cell):
    """Write a table whose third row has this JSON in the column extra."""
    extras = ["{}", "{}", cell, *["{}"] * 9]
    if file.suffix == ".csv":
        make_people(12, extra=extras).to_csv(file, index=False)
    else:
        lines = [f'{{"x": {k % 5}, "label": {k % 2}, "extra": {extra}}}\n' for k, extra in enumerate(extras)]
        file.write_text("".join(lines))
    return file


@pytest.mark.parametrize(("name", "line"), [("rows.jsonl", 3), ("rows.csv", 4)])
def test_a_cell_may_have_a_hundred_levels(tmp_path, name, line):
    assert len(table(write_extras(tmp_path / name, nest(100)), ReadOptions()).sources) > 8
    for levels in (102, 600):
        with pytest.raises(UsageError, match=f"line {line}: a cell has lists or objects .* limit of 100 levels"):
            read_table(write_extras(tmp_path / name, nest(levels)))


def test_brackets_in_texts_and_side_by_side_are_no_levels(tmp_path):
    for cell in (json.dumps({"smiley": ":[" * 300}), json.dumps([[1, 2]] * 300)):
        assert len(read_table(write_extras(tmp_path / "rows.csv", cell)).cells) == 13


def test_a_data_frame_has_the_same_limits(monkeypatch):
    endless = []
    endless += [endless, endless]
    for cell in (json.loads(nest(600)), endless):
        with pytest.raises(UsageError, match="the DataFrame, row 1 of extra: a cell has lists"):
            tabulate_frame(pd.DataFrame({"extra": pd.Series([[1], cell], dtype=object)}))
    monkeypatch.setattr(limits, "LONGEST_CELL", 50)
    with pytest.raises(UsageError, match="row 0 of text: a cell is longer"):
        tabulate_frame(pd.DataFrame({"text": ["a" * 51]}))
    monkeypatch.setattr(limits, "MOST_COLUMNS", 6)
    with pytest.raises(UsageError, match="the DataFrame has 7 columns"):
        tabulate_frame(pd.DataFrame(columns=NAMES))


@pytest.mark.parametrize(("name", "text"), [
    ("rows.csv", ",".join(NAMES) + "\n1,2,3,4,5,6,7\n"),
    ("rows.txt", "A title\n" + "1 2 3 4 5 6 7\n" * 3),
    ("rows.jsonl", json.dumps(dict.fromkeys(NAMES, 1))),
    ("rows.jsonl", '{"label": 1, "vector": [1, 2, 3, 4, 5, 6]}\n' * 3),
    ("rows.jsonl", '{"label": 1, "about": {"a": 1, "b": 1, "c": 1, "d": 1, "e": 1, "f": 1}}\n' * 3),
    ("rows.arff", "".join(f"@attribute {name} real\n" for name in NAMES) + "@data\n"),
], ids=["header", "title", "keys", "vector", "object", "arff"])  # fmt: skip
def test_too_many_columns_are_refused(tmp_path, monkeypatch, name, text):
    monkeypatch.setattr(limits, "MOST_COLUMNS", 6)
    monkeypatch.setattr("decentralized.extras.tables.files.separated_text.FEW_COLUMNS", 3)
    (tmp_path / name).write_text(text)
    with pytest.raises(UsageError, match=f"{name} has 7 columns, more than the limit of 6"):
        table(tmp_path / name, ReadOptions())


@pytest.mark.parametrize(("name", "text"), [
    ("rows.csv", "label,text\n1,a\n0,{}\n"),
    ("rows.csv", 'label,text\n1,a\n0,"one\n""two""\n{0:.40}\n{0:.40}"\n'),
    ("rows.jsonl", '{{"text": "a"}}\n\n{{"text": "{}"}}\n'),
    ("rows.json", '[{{"text": "a"}}, {{"text": "b"}}, {{"text": "{}"}}]'),
], ids=["line", "lines", "jsonl", "json"])  # fmt: skip
def test_a_cell_beyond_the_limit_is_named(tmp_path, monkeypatch, name, text):
    monkeypatch.setattr(limits, "LONGEST_CELL", 50)
    (tmp_path / name).write_text(text.format("x" * 15))
    assert len(read_table(tmp_path / name).cells) >= 3
    (tmp_path / name).write_text(text.format("x" * 51))
    with pytest.raises(UsageError, match="line 3.* is longer than the limit"):
        read_table(tmp_path / name)


def test_a_document_in_a_cell_is_read(tmp_path):
    document = 'She left; he said "no".\n' * 6000
    frame = make_people(30, letter=[document, *(f"letter {k}" for k in range(29))])
    assert get_kinds(read(tmp_path, frame)) == {"age": "number", "outcome": "classes", "letter": "left out"}
    assert read_table(tmp_path / "rows.csv").cells.iloc[1, 2] == document.strip()


def test_the_line_of_a_nul_character_is_named(tmp_path):
    (tmp_path / "rows.csv").write_text("x,label\n1,a\n2,b\0\n3,a\n")
    with pytest.raises(UsageError, match="rows.csv, line 3 has a NUL character: remove it"):
        read_table(tmp_path / "rows.csv")
