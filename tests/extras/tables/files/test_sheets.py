"""The sheets of a workbook that share a header are one table."""

from pathlib import Path

import pandas as pd
import pytest

from decentralized.data.core.arrays import ReadOptions
from decentralized.extras.tables.feature_table import encode_table, table
from decentralized.extras.tables.files.sheets import join_sheets
from decentralized.networks.model_upgrade import upgrade_model
from tests.extras.tables.columns.made_up import has_note, make_people

HEADER = ["x", "y", "label"]
ROWS = [[k, k % 7, "ab"[k % 2]] for k in range(12)]


def join(**sheets):
    values, notes = join_sheets({name: pd.DataFrame(rows, dtype=object) for name, rows in sheets.items()}, True)
    return values.fillna("").to_numpy().tolist(), notes


def test_sheets_are_joined_whatever_their_titles_and_the_order_of_their_columns():
    turned = [["Spring"], ["Label", "Y", "X"], *(row[::-1] for row in ROWS[4:])]
    rows, notes = join(winter=[HEADER, *ROWS[:4]], about=[["by Ann"]], spring=turned)
    assert rows == [HEADER, *ROWS]
    assert notes == (
        "sheets with the same header are joined: 'winter' from line 1, 'spring' from line 6; left out: 'about'",
    )


@pytest.mark.parametrize("other", [[HEADER, *ROWS[::2]], [["x", "z", "label"], [20, 1, "a"]], [HEADER]])
def test_a_copy_and_another_table_are_not_joined(other):
    assert join(other=other, all=[HEADER, *ROWS]) == ([HEADER, *ROWS], ("only the sheet 'all' is read, not 'other'",))


def test_rows_that_repeat_by_chance_are_joined():
    rows = [[k % 2, 0, "a"] for k in range(8)]
    assert len(join(one=[HEADER, *rows], two=[HEADER, *rows])[0]) == 17


@pytest.mark.slow
def test_sheets_of_parts_stay_parts_and_an_older_model_reads_one_sheet(tmp_path):
    pytest.importorskip("openpyxl")
    people = make_people(40, height=range(150, 190, 3))
    with pd.ExcelWriter(tmp_path / "a.xlsx") as book:
        people[30:].to_excel(book, sheet_name="Test set", index=False)
        people[:30].to_excel(book, sheet_name="train", index=False)
    data = table(tmp_path / "a.xlsx", ReadOptions())
    assert data.test_sources == tuple(f"a.xlsx, line {line}" for line in range(2, 12)) and len(data.sources) == 30
    assert has_note(data, "sheets with the same header are joined")
    assert len(encode_table(tmp_path / "a.xlsx", data.reading)[1]) == 40
    stored = {"format": 18, "model": "mlp", "input_shape": [1, 2], "reading": {**data.reading, "is_described": True}}
    assert len(encode_table(tmp_path / "a.xlsx", upgrade_model(Path("old"), stored)["reading"])[1]) == 30
