"""What Parquet, Excel and ARFF files mean beyond their plain cells: partitions, durations, long ids, years, weights."""

import datetime

import numpy as np
import pandas as pd
import pytest

from decentralized.data.core.arrays import ReadOptions
from decentralized.extras.tables.feature_table import encode_table, table
from decentralized.extras.tables.files.cell_style import CellStyle
from decentralized.extras.tables.files.headers import name_table
from decentralized.extras.tables.files.table_files import read_table
from decentralized.extras.texts.text_files import read_texts
from tests.extras.tables.columns.made_up import get_features, has_note, make_people

pyarrow = pytest.importorskip("pyarrow")
parquet = pytest.importorskip("pyarrow.parquet")
openpyxl = pytest.importorskip("openpyxl")


def read_cells(file, **options):
    return name_table(read_table(file, **options)).cells


@pytest.mark.slow
def test_partitions_of_parquet_are_columns(tmp_path):
    people = make_people(40, site=["bonn", "são paulo/2"], split=["train"] * 30 + ["test"] * 10)
    people.to_parquet(tmp_path / "data", partition_cols=["split", "site"])
    data = table(tmp_path / "data", ReadOptions())
    assert data.reading["columns"][1] == {"name": "site", "kind": "category", "values": ["bonn", "são paulo/2"]}
    assert [source.startswith("split=test") for source in data.test_sources] == [True] * 10
    assert len(data.sources) == 30

    [file] = (tmp_path / "data" / "split=test" / "site=bonn").iterdir()
    new, inputs, _ = encode_table(file, data.reading)
    assert list(new.cells) == ["age", "outcome", "site"]
    assert inputs[:, 0, 1:].tolist() == [[1, 0]] * 5


def test_folders_of_csv_files_give_labels_and_gaps(tmp_path):
    for label, year in (("ill", "2020"), ("well", "2021"), ("well", "__HIVE_DEFAULT_PARTITION__")):
        folder = tmp_path / f"label={label}" / f"year={year}" / "age=0"
        folder.mkdir(parents=True)
        make_people(10)[["age"]].to_csv(folder / "part-0.csv", index=False)
    data = table(tmp_path, ReadOptions())
    features = get_features(data)
    assert data.task.names == ("ill", "well")
    assert features["year is missing"].sum() == 10
    assert features["age"].min() >= 20


def test_partitions_of_texts_are_columns(tmp_path):
    texts = pd.DataFrame({"text": [f"review number {k}" for k in range(20)], "label": ["good", "bad"] * 10})
    texts.assign(split=["train"] * 14 + ["test"] * 6).to_parquet(tmp_path / "data", partition_cols=["split", "label"])
    samples = read_texts(tmp_path / "data", ReadOptions()).samples
    tested = {sample.text: sample.label for sample in samples if sample.part == "test"}
    assert tested == dict(texts.to_numpy()[14:].tolist())


def test_durations_of_a_sheet_are_seconds(tmp_path):
    book = openpyxl.Workbook()
    book.active.append(["stay", "arrival"])
    for stay in (datetime.timedelta(hours=26), datetime.timedelta(seconds=90.5), datetime.time(2, 0)):
        book.active.append([stay, datetime.time(8, 30)])
    book.save(tmp_path / "stays.xlsx")
    found = name_table(read_table(tmp_path / "stays.xlsx"))
    assert found.cells.to_dict("list") == {"stay": ["93600", "90.5", "7200"], "arrival": ["08:30:00"] * 3}
    assert found.types["stay"] == "number"
    assert read_cells(tmp_path / "stays.xlsx", style=CellStyle(is_inexact=True))["stay"][0] == "1 day, 2:00:00"


@pytest.mark.slow
def test_a_model_reads_durations_as_its_training_did(tmp_path):
    book = openpyxl.Workbook()
    book.active.append(["stay", "label"])
    for k in range(20):
        book.active.append([datetime.timedelta(hours=k), "ab"[k % 2]])
    book.save(tmp_path / "stays.xlsx")
    data = table(tmp_path / "stays.xlsx", ReadOptions())
    inputs = encode_table(tmp_path / "stays.xlsx", data.reading)[1]
    assert inputs[:, 0, 0].tolist() == [3600 * k for k in range(20)]


@pytest.mark.parametrize(("first", "kind"), [(2**60, "int64"), (2**63 + 1, "uint64")])
def test_long_ids_beside_an_empty_cell_stay_apart(tmp_path, first, kind):
    ids = [first + k // 2 for k in range(39)]
    columns = {"who": pyarrow.array([*ids, None], kind), "x": np.arange(40) / 7, "label": ["a", "b"] * 20}
    parquet.write_table(pyarrow.table(columns), tmp_path / "visits.parquet")
    assert read_cells(tmp_path / "visits.parquet")["who"].tolist() == [*map(str, ids), ""]
    assert read_cells(tmp_path / "visits.parquet", style=CellStyle(is_inexact=True))["who"].nunique() == 2
    data = table(tmp_path / "visits.parquet", ReadOptions(group_column="who"))
    assert data.group_n.bincount().max() == 2


def test_an_index_may_also_be_a_column(tmp_path):
    frame = pd.DataFrame({"id": [7, 3, 5], "ward": ["a", "b", "a"]})
    frame.set_index("id", drop=False).to_parquet(tmp_path / "same.parquet")
    assert read_cells(tmp_path / "same.parquet").to_dict("list") == {"id": ["7", "3", "5"], "ward": ["a", "b", "a"]}
    frame.set_index(["id", "ward"]).assign(id=[1, 2, 4]).to_parquet(tmp_path / "other.parquet")
    cells = read_cells(tmp_path / "other.parquet")
    assert cells.to_dict("list") == {"id (index)": ["7", "3", "5"], "ward": ["a", "b", "a"], "id": ["1", "2", "4"]}


@pytest.mark.parametrize(("pattern", "cells", "dates"), [
    ("dd-MM-yy", ["01-04-57", "29-02-40", "?", "31-12-99"], ["1957-04-01", "2040-02-29", "", "1999-12-31"]),
    ("yy/MM/dd HH:mm", ["'68/01/02 10:30'", "'05/01/02 00:00'"], ["1968-01-02T10:30:00", "2005-01-02"]),
    ("yyyy-MM-dd", ["2057-04-01"], ["2057-04-01"]),
])  # fmt: skip
def test_short_years_of_arff_are_not_far_ahead(tmp_path, pattern, cells, dates):
    lines = ["@relation r", f'@attribute born date "{pattern}"', "@attribute x numeric", "@data"]
    (tmp_path / "a.arff").write_text("\n".join(lines + [f"{cell},1" for cell in cells]))
    found = name_table(read_table(tmp_path / "a.arff"))
    assert found.cells["born"].tolist() == dates
    assert bool(found.notes) == ("yyyy" not in pattern)
    assert read_cells(tmp_path / "a.arff", style=CellStyle(is_inexact=True))["born"][0].startswith("20")


def test_weights_of_arff_rows_are_left_out_and_named(tmp_path):
    lines = ["@relation r", "@attribute x numeric", "@attribute label {a,'b {2}'}", "@data"]
    rows = ["1.5,a,{5}", "2.5,'b {2}', { 0.5 } % rare", "3.5,a {2}", "4.5,'b {2}'"]
    (tmp_path / "a.arff").write_text("\n".join(lines + rows * 5))
    assert read_cells(tmp_path / "a.arff")["label"].tolist() == ["a", "b {2}"] * 10
    assert has_note(table(tmp_path / "a.arff", ReadOptions()), "weights of rows (15 in all) are left out")
