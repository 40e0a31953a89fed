"""The cells of files: ARFF, quotation marks, single columns and limits."""

from pathlib import Path

import pytest

from decentralized.data.core.arrays import ReadOptions
from decentralized.extras.tables import feature_table
from decentralized.extras.tables.files import table_files
from decentralized.extras.tables.files.headers import name_table
from decentralized.extras.tables.files.table_files import choose_tables, read_table
from decentralized.utils.errors import UsageError

ARFF = r"""% about it
@RELATION 'some visits'
@attribute 'body weight' REAL % in kg
@attribute ward{'north, old',south}
@attribute note string
@attribute seen date "dd/MM/yy HH:mm"

@DATA
1.234, 'north, old', 'it\'s 5 % "fine"', "03/04/21 18:30"
% between rows
?,south,None,? % a remark
7,	south,'?','04/04/21 00:00'
"""


def read(folder, content, name="a.csv", **options):
    (folder / name).write_text(content, encoding="utf-8")
    return read_table(folder / name, **options)


def list_cells(table):
    return table.cells.to_numpy().tolist()


def test_arff_has_names_types_and_dates(tmp_path):
    table = name_table(read(tmp_path, ARFF, "a.arff"))
    assert table.types == {"body weight": "number", "ward": "category", "note": "text", "seen": "text"}
    assert list(table.cells) == list(table.types) and table.line_R.tolist() == [9, 11, 12]
    assert list_cells(table) == [
        ["1.234", "north, old", 'it\'s 5 % "fine"', "2021-04-03T18:30:00"],
        ["", "south", "None", ""],
        ["7", "south", "?", "2021-04-04"],
    ]


@pytest.mark.parametrize(("content", "said"), [
    (ARFF + "{0 1, 1 south}", "line 13: sparse ARFF is not read"),
    (ARFF + "1,south", "line 13 has 2 values, but there are 4 attributes"),
    (ARFF.replace("string", "relational"), "line 5: expected @data, or an @attribute"),
    (ARFF.partition("@DATA")[0], "is not a complete ARFF file"),
], ids=["sparse", "short row", "relational", "no data"])  # fmt: skip
def test_other_arff_is_refused(tmp_path, content, said):
    with pytest.raises(UsageError, match=said):
        read(tmp_path, content, "a.arff")


def test_rare_endings_count_where_there_are_no_other_tables():
    csv, arff, data, names = map(Path, ("a.csv", "a.arff.gz", "a.data", "a.names"))
    assert choose_tables([csv, arff, data, names]) == [csv]
    assert choose_tables([arff, data, names]) == [arff]
    assert choose_tables([data, names]) == [data] and choose_tables([names]) == []


def test_a_folder_with_arff_is_a_table_with_its_types(tmp_path):
    rows = "".join(f"{k % 7}.125,{k % 3},{'ab'[k % 2]}\n" for k in range(30))
    read(tmp_path, f"@attribute x real\n@attribute ward {{0,1,2}}\n@attribute class {{a,b}}\n@data\n{rows}", "a.arff")
    (tmp_path / "README.txt").write_text("about it")
    data = feature_table.table(tmp_path, ReadOptions())
    assert [one["kind"] for one in data.reading["columns"]] == ["number", "category"]
    assert data.inputs_n[:, 0, 0].max() == 6.125


QUOTED = {
    "backslashes": 'size,name\n1,"a 5\\" disk, \\"new\\""\n2,"C:\\\\"\n',
    "every row in quotes": '"size,name"\n"1,""a 5"""" disk, """"new"""""""\n"2,C:\\"\n',
    "one row in quotes": 'size,name\n"1,""a 5"""" disk, """"new"""""""\n2,C:\\\n',
    "a backslash at the end of a cell": 'size,name\n1,"a 5"" disk, ""new"""\n2,"C:\\"\n',
}


@pytest.mark.parametrize("what", QUOTED)
def test_quotation_marks(tmp_path, what):
    assert list_cells(read(tmp_path, QUOTED[what])) == [["size", "name"], ["1", 'a 5" disk, "new"'], ["2", "C:\\"]]


@pytest.mark.parametrize("cells", [
    ["city", "New York", "San Jose", "Rome"], ["full name", "Ann Lee", "Bo Wu"], ["weight", "5 kg", "6 kg", "7 kg"],
    ["text", "film 1 is fine", "film 2 is poor"], ['"text"', '"fine, really"', '"poor, sadly"'],
])  # fmt: skip
def test_one_column_stays_one(tmp_path, cells):
    assert list_cells(read(tmp_path, "\n".join(cells))) == [[cell.strip('"')] for cell in cells]


def test_blanks_still_separate_numbers(tmp_path):
    assert list_cells(read(tmp_path, "day  load\n1  2.5\n2  3.5\n")) == [["day", "load"], ["1", "2.5"], ["2", "3.5"]]


def test_limits_name_their_remedy(tmp_path, monkeypatch):
    monkeypatch.setattr(table_files, "MOST_ROWS", 50)
    monkeypatch.setattr(table_files, "free_memory", lambda: 1000)
    with pytest.raises(UsageError, match="has 60 rows.*: keep fewer rows, or split it"):
        read(tmp_path, "1,2\n" * 60)
    with pytest.raises(UsageError, match="about 80 cells.*: keep fewer rows or columns"):
        read(tmp_path, "1,2\n" * 40)
    monkeypatch.setattr(table_files, "split_cells", lambda *_: bytearray(2**60))
    with pytest.raises(UsageError, match="does not fit into memory: keep fewer rows or columns"):
        read(tmp_path, "1,2\n" * 9)
