"""Graphs as R, pandas and spreadsheets save them."""

import pytest

from decentralized.extras.tables.graph_files import read_topology_file
from decentralized.utils.errors import UsageError

ROWS = ["0.5,0.375,0,0.125", "0.25,0.5,0.25,0", "0,0.25,0.5,0.25", "0.25,0,0.25,0.5"]
CITIES = ['"New York"', '"Rome, Italy"', "San Jose", "Oslo"]
MATRICES = {
    "names of columns": ["V1,V2,V3,V4", *ROWS],
    "numbered columns": ["0,1,2,3", *ROWS],
    "names with blanks": [",".join(["city", *CITIES]), *map(",".join, zip(CITIES, ROWS, strict=True))],
    "write.table": ['"V1" "V2" "V3" "V4"', *(f'"{k}" {row.replace(",", " ")}' for k, row in enumerate(ROWS, start=1))],
    "tabs and decimal commas": [row.replace(",", "\t").replace(".", ",") + "\t" for row in ROWS],
}


def read(folder, lines, **options):
    (folder / "graph.csv").write_text("\n".join(lines))
    return read_topology_file(folder / "graph.csv", 4, **options)[0].toarray().tolist()


@pytest.mark.parametrize("what", MATRICES)
def test_matrices(tmp_path, what):
    assert read(tmp_path, MATRICES[what]) == [list(map(float, row.split(","))) for row in ROWS]


@pytest.mark.parametrize("lines", [
    [",source,target", "0,0,1", "1,1,2", "2,2,3"], ["node a;node b", "0.0;1.0", "1;2", "2;3"],
])  # fmt: skip
def test_edges(tmp_path, lines):
    assert read(tmp_path, lines) == [[0, 1, 0, 0], [1, 0, 1, 0], [0, 1, 0, 1], [0, 0, 1, 0]]


def test_a_title_is_left_out_and_said(tmp_path):
    with pytest.warns(UserWarning, match="the lines above line 3 are left out"):
        assert read(tmp_path, ["Ring of 4,,,", ",,,", *ROWS])[0] == [0.5, 0.375, 0, 0.125]


def test_a_mistyped_row_is_no_header(tmp_path):
    with pytest.raises(UsageError, match="line 1: 'o' is not a number"):
        read(tmp_path, ["0.5,0.375,o,0.125", *ROWS[1:]])


def test_rows_in_another_order_are_refused(tmp_path):
    with pytest.raises(UsageError, match="differ in their names or their order"):
        read(tmp_path, [",a,b,c,d", *map(",".join, zip("bacd", ROWS, strict=True))])
