"""Tables as people save them: each way gives the same series, and real doubt is a line that names the flag."""

from __future__ import annotations

import gzip
import sys

import numpy as np
import pandas as pd
import pytest
from PIL import Image

from decentralized.data.core.arrays import Arrays, ReadOptions
from decentralized.data.readers.image_folders import imagefolder
from decentralized.extras.tables.files.cell_values import decimal_mark, numbers, times
from decentralized.extras.tables.files.table_files import read_table
from decentralized.extras.tables.graph_files import read_topology_file
from decentralized.extras.texts.text_files import read_texts
from decentralized.extras.time_series.windows import timeseries
from decentralized.utils.errors import UsageError

DAYS = np.datetime64("2003-12-24") + np.arange(60)
VALUES = 1000 + np.random.default_rng(0).normal(0, 30, (60, 2)).round(1)
HEAD, ROWS = ["day", "load", "wind"], [[str(d), *map(str, v)] for d, v in zip(DAYS, VALUES, strict=True)]


def text(rows: list[list[str]], separator: str = ",") -> str:
    return "".join(f"{separator.join(row)}\n" for row in rows)


def read(folder, content: dict[str, str | bytes], **asked) -> Arrays:
    folder.mkdir(exist_ok=True)
    for name, data in content.items():
        (folder / name).write_bytes(data if isinstance(data, bytes) else data.encode())
    return timeseries(folder, ReadOptions(history=3, horizon=1, **asked))


def respelled(pattern: str) -> list[list[str]]:
    return [[pd.Timestamp(row[0]).strftime(pattern), *row[1:]] for row in ROWS]


COMMAS = [[row[0], *(cell.replace(".", ",") for cell in row[1:])] for row in ROWS]
PLAIN = text([HEAD, *ROWS])
WRITTEN = {
    "byte-order mark": "\ufeff" + PLAIN,
    "UTF-16": PLAIN.encode("utf-16"),
    "UTF-16 without mark": PLAIN.encode("utf-16-le"),
    "Windows-1252": PLAIN.replace("wind", "Wind (größte Böe)").encode("cp1252"),
    "old Mac line ends": PLAIN.replace("\n", "\r"),
    "tabs": text([HEAD, *ROWS], "\t"),
    "blanks": text([HEAD, *ROWS], "  "),
    "semicolons and decimal commas": text([HEAD, *COMMAS], ";"),
    "decimal commas in quotes": text([HEAD, *([row[0], *(f'"{cell}"' for cell in row[1:])] for row in COMMAS)]),
    "thousands": text([HEAD, *([row[0], f'"{float(row[1]):,.1f}"', row[2]] for row in ROWS)]),
    "thousands with points": text(
        [HEAD, *([day, *(f"{float(v):,}".translate({44: 46, 46: 44}) for v in row)] for day, *row in ROWS)], ";"
    ),
    "separator named": "sep=;\n" + text([HEAD, *ROWS], ";"),
    "title, names, units": text([["Station 7", "", ""], ["", "", ""], HEAD, ["", "MW", "m/s"], *ROWS]),
    "trailing separators, empty rows": text([[*row, "", ""] for row in [HEAD, *ROWS, [""] * 3]]),
    "an empty column before it": text([["", *row] for row in [HEAD, *ROWS]]),
    "total": text([HEAD, *ROWS, ["Total", "60000", "60000"]]),
    "a column of texts": text([[*row, "checked"] for row in [HEAD, *ROWS]]),
    "reordered": text([row[::-1] for row in [HEAD, *ROWS]]),
    "day first": text([HEAD, *respelled("%d/%m/%Y")]),
    "month first": text([HEAD, *respelled("%m/%d/%y")]),
    "dots": text([HEAD, *respelled("%d.%m.%Y 00:00")]),
    "names of months": text([HEAD, *respelled("%d %b %Y")]),
    "American words": text([HEAD, *([f'"{r[0]}"', *r[1:]] for r in respelled("%B %d, %Y"))]),
    "spreadsheet numbers": text([HEAD, *([str(37979 + d), *row[1:]] for d, row in enumerate(ROWS))]),
    "parts of dates": text([["year", "month", "day", *HEAD[1:]], *([*row[0].split("-"), *row[1:]] for row in ROWS)]),
    "time in a column": text([["Date", "Time", *HEAD[1:]], *([row[0], "00.00.00", *row[1:]] for row in ROWS)]),
    "packed": gzip.compress(PLAIN.encode()),
}  # fmt: skip


@pytest.mark.fast_cases(4)
@pytest.mark.parametrize("what", WRITTEN)
@pytest.mark.filterwarnings("ignore:.* is not Unicode")
def test_a_table_is_the_same_however_it_is_written(tmp_path, what):
    plain = read(tmp_path / "plain", {"a.csv": PLAIN}, target_column="LOAD")
    other = read(tmp_path / "other", {"a.csv.gz" if what == "packed" else "a.csv": WRITTEN[what]}, target_column="load")
    assert other.task.target == "load" and other.sources == plain.sources
    np.testing.assert_array_equal(other.inputs_n.numpy(), plain.inputs_n.numpy())
    np.testing.assert_array_equal(other.targets_n.numpy(), plain.targets_n.numpy())
    assert plain.inputs_n[0, :, 0].tolist() == VALUES[:3, 0].astype(np.float32).tolist()


@pytest.mark.parametrize("package", ["pyarrow", "openpyxl"])
def test_files_with_types_are_read_and_a_missing_package_named(tmp_path, monkeypatch, package):
    pytest.importorskip(package)
    frame = pd.DataFrame(VALUES, columns=HEAD[1:], index=pd.DatetimeIndex(DAYS, name="day"))
    folder = tmp_path / "typed"
    folder.mkdir()
    frame.to_parquet(folder / "a.parquet") if package == "pyarrow" else frame.to_excel(folder / "a.xlsx", startrow=2)
    typed = timeseries(folder, ReadOptions(history=3, horizon=1))
    np.testing.assert_array_equal(typed.inputs_n, read(tmp_path / "plain", {"a.csv": PLAIN}).inputs_n)
    monkeypatch.setitem(sys.modules, package, None)
    with pytest.raises(UsageError, match=rf"reading this file needs a package: pip install {package}"):
        timeseries(folder, ReadOptions())


def test_sheets_and_rows_that_are_left_out_are_said(tmp_path):
    pytest.importorskip("openpyxl")
    frame = pd.DataFrame({"day": [*DAYS, *DAYS], "station": ["a"] * len(DAYS) + ["b"] * len(DAYS)})
    frame["load"] = VALUES[:, :2].T.ravel()
    frame.loc[len(DAYS), "station"] = None
    with pd.ExcelWriter(tmp_path / "a.xlsx") as book:
        for name, rows in {"2002": frame[:9], "2003": frame, "empty": frame[:0].iloc[:, :0]}.items():
            rows.to_excel(book, sheet_name=name, index=False)
    arrays = timeseries(tmp_path, ReadOptions(history=3, horizon=1))
    assert arrays.owners.names == ("a", "b")
    assert arrays.notes[0] == "tables: only the sheet '2003' is read, not '2002'"
    assert "rows with an empty 'station' are left out (1)" in arrays.notes


def test_lines_are_counted_behind_empty_ones_and_breaks_in_quotes(tmp_path):
    (tmp_path / "a.csv").write_text('day,about\n\n2003-12-24,"dry,\ncold"\n2003-12-25,wet\n')
    table = read_table(tmp_path / "a.csv")
    assert [table.where(row).rpartition(" ")[2] for row in range(3)] == ["1", "3", "5"]


DOUBT = {
    "March or April": ("day,load\n" + "".join(f"0{d}/04/2003,{d}.5\n" for d in range(1, 9)), "date_order", "dmy"),
    "thousands or fractions": (
        "day;load\n" + "".join(f"{d};1.{100 + k}\n" for k, d in enumerate(DAYS)), "decimal_mark", "point"
    ),
}  # fmt: skip


@pytest.mark.parametrize("what", DOUBT)
def test_real_doubt_names_the_flag(tmp_path, what):
    content, flag, answer = DOUBT[what]
    with pytest.raises(UsageError, match=rf"a\.csv.*: set --{flag}"):
        read(tmp_path, {"a.csv": content})
    try:
        read(tmp_path, {"a.csv": content}, **{flag: answer})
    except UsageError as error:
        assert "too few for windows" in str(error)  # for windows, not for its dates


@pytest.mark.parametrize(
    ("content", "said"),
    [
        (f"day,load\n2003-12-24,1.5\n2003-12-25,2.5\n2003-12-26,{'(' * 99_999}\n", r"line 4: '\(+...\(+' is not"),
        (PLAIN + "1," * 99_999, "row 62 has 100,000 cells, far more than the other rows"),
        ("day,load\n" * 5_000_002, "has 5,000,002 rows, more than the 5,000,000 that can be read"),
    ],
    ids=["a long cell", "a long row", "many rows"],
)
def test_what_is_far_too_large_is_refused_at_once(tmp_path, content, said):
    with pytest.raises(UsageError, match=said) as error:
        read(tmp_path, {"a.csv": content})
    assert len(str(error.value)) < 400


# ---- who is a site -----------------------------------------------------------------------------------------------


def test_sites_in_a_column_in_columns_and_in_files_are_the_same(tmp_path):
    """And tables that are cut by years."""
    sites = {name: [[str(day), str(v)] for day, v in zip(DAYS, VALUES[:, k], strict=True)]
             for k, name in enumerate(("east", "west"))}  # fmt: skip
    long = [["day", "station", "load"], *([day, name, v] for name, rows in sites.items() for day, v in rows)]
    wide = [["day", *sites], *([day, *map(str, v)] for (day, _), v in zip(sites["east"], VALUES, strict=True))]
    years = {f"load-{y}.csv": text([wide[0], *(r for r in wide[1:] if r[0][:4] == y)]) for y in ("2003", "2004")}
    expected = read(tmp_path / "files", {f"{name}.csv": text([["day", "load"], *sites[name]]) for name in sites})
    for name, found in {
        "long": read(tmp_path / "long", {"all.csv": text(long)}),
        "wide": read(tmp_path / "wide", {"all.csv": text(wide)}, sites="columns"),
        "years": read(tmp_path / "years", years, sites="columns"),
    }.items():
        assert found.owners.names == ("east", "west"), name
        np.testing.assert_array_equal(found.inputs_n, expected.inputs_n)


def test_the_air_quality_data_of_uci_are_read_as_they_are(tmp_path):
    """Date and time apart, a decimal comma, -200 where nothing was measured, and empty columns and rows at the end."""
    hours = pd.date_range("2004-03-10 18:00", periods=60, freq="h")
    rows = [["Date", "Time", "CO(GT)", "NOx(GT)", "", ""]]
    for k, hour in enumerate(hours):
        value = "-200" if k in (7, 30, 31) else f"2,{k % 10}"
        rows.append([f"{hour:%d/%m/%Y}", f"{hour:%H.%M.%S}", value, f"{100 + k}", "", ""])
    arrays = read(tmp_path, {"a.csv": text([*rows, [""] * 6], ";")})
    assert arrays.sources[0] == "a 2004-03-10T20:00:00" and arrays.task.target == "CO(GT)" and not arrays.task.unit
    values = arrays.inputs_n[:, :, 0]
    assert arrays.inputs_n.shape[2] == 2 + 1 + 4 and values.nanmean() == pytest.approx(2.45, abs=0.1)
    assert values.isnan().any() and any("3 times in CO(GT)" in note for note in arrays.notes)


def test_several_values_in_one_column_are_refused_with_their_cause(tmp_path):
    rows = [[str(day), site, what, "5.5"] for day in DAYS for site in "ab" for what in ("no2", "pm10")]
    with pytest.raises(UsageError, match="none of the columns site, parameter distinguishes them"):
        read(tmp_path, {"a.csv": text([["day", "site", "parameter", "value"], *rows])})


def test_numbers_of_rows_are_no_measurements(tmp_path):
    rows = [[str(k + 1), *row] for k, row in enumerate(ROWS)]
    assert read(tmp_path, {"a.csv": text([["No", *HEAD], *rows])}).task.target == "load"


# ---- calendars ---------------------------------------------------------------------------------------------------


def dated(stamps: pd.DatetimeIndex, pattern: str = "%Y-%m-%d") -> str:
    return text([["day", "load"], *([day, f"{k}.5"] for k, day in enumerate(stamps.strftime(pattern)))])


@pytest.mark.parametrize(
    ("stamps", "pattern", "note"),
    [
        (pd.date_range("2003-01-31", periods=60, freq="ME"), "%Y-%m-%d", "steps: months"),
        (pd.date_range("2003-01-01", periods=60, freq="MS"), "%b %Y", "steps: months"),
        (pd.date_range("2003-01-01", periods=60, freq="MS"), "%d/%m/%Y", "steps: months"),
        (pd.date_range("1950-01-01", periods=60, freq="YS"), "%Y-%m-%d", "steps: years"),
        (pd.bdate_range("2003-01-01", periods=60), "%Y-%m-%d", "steps: days without Saturdays and Sundays"),
    ],
)
def test_months_years_and_working_days_are_steps(tmp_path, stamps, pattern, note):
    arrays = read(tmp_path, {"a.csv": dated(stamps, pattern)})
    assert arrays.inputs_n[:, :, 0].tolist() == [[k + 0.5 + t for t in range(3)] for k in range(42)]
    assert any(note in said for said in arrays.notes)
    assert arrays.inputs_n.isfinite().all() and len(arrays.test_inputs_m) == 12


@pytest.mark.parametrize("pattern", ["%Y%m%d%H", "%Y%m%d%H%M", "%Y%m%d%H%M%S"])
def test_dates_and_hours_may_be_run_together(tmp_path, pattern):
    """As weather services write them."""
    stamps = pd.date_range("2003-12-24", periods=60, freq="h")
    found = read(tmp_path / "a", {"a.csv": dated(stamps, pattern)})
    plain = read(tmp_path / "b", {"a.csv": dated(stamps, "%Y-%m-%dT%H:%M")})
    assert any("the numbers in 'day' are dates with hours" in note for note in found.notes)
    assert found.sources == plain.sources and found.inputs_n.equal(plain.inputs_n)


def test_clocks_that_are_set_back_have_an_hour_twice(tmp_path):
    stamps = pd.date_range("2021-10-29", periods=90, freq="h", tz="Europe/Berlin").tz_localize(None)
    arrays = read(tmp_path, {"a.csv": dated(stamps, "%Y-%m-%d %H:%M")})
    at = int(np.flatnonzero(stamps == pd.Timestamp("2021-10-31 02:00"))[0])
    row = arrays.sources.index("a 2021-10-31T02:00:00")
    assert arrays.inputs_n[row, -1, 0] == at + 1  # the mean of two that follow each other
    assert any("2021-10-31" in note for note in arrays.notes)


# ---- what stands for missing values ------------------------------------------------------------------------------


@pytest.mark.parametrize("value", ["-200", "9999", "-99.9"])
def test_a_value_far_from_all_others_is_missing(tmp_path, value):
    rows = [[day, value if k in (5, 21, 22, 44) else f"{float(v) / 100:.2f}"] for k, (day, v, _) in enumerate(ROWS)]
    table = text([["day", "CO"], *rows])
    marked, emptied = read(tmp_path / "m", {"a.csv": table}), read(tmp_path / "e", {"a.csv": table.replace(value, "")})
    np.testing.assert_array_equal(marked.inputs_n, emptied.inputs_n)
    assert [note for note in marked.notes if value in note and "4 times in CO" in note] and not emptied.notes
    assert float(np.float32(value)) in read(tmp_path / "m", {}, find_missing=False).inputs_n[..., 0].unique().tolist()


# ---- cells -------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("cell", "mark", "value"),
    [("1,234.5", ".", 1234.5), ("−3", ".", -3), ("1.234,5", ",", 1234.5), ("1 234,5", ",", 1234.5),
     ("1.5", ",", np.inf), ("n/a", ".", np.nan), ("-", ".", np.nan), ("#DIV/0!", ",", np.nan), ("5 kg", ".", np.inf),
     ("1e39", ".", np.inf)],
)  # fmt: skip
def test_numbers(cell, mark, value):
    np.testing.assert_array_equal(numbers(pd.Series([cell], dtype=object), mark), [value])


@pytest.mark.parametrize(
    ("cells", "separator", "expected"),
    [(["1,5"], ";", (",", "")), (["1.234"], ";", (".", "1.234")), (["1.234"], ",", (".", "")),
     (["1.234", "0,5"], ";", (",", "")), (["1.234.567"], ";", (",", "")), (["0.123"], ";", (".", ""))],
)  # fmt: skip
def test_decimal_marks(cells, separator, expected):
    assert decimal_mark([pd.Series(cells, dtype=object)], separator) == expected


@pytest.mark.parametrize(
    ("cell", "moment"),
    [("24.12.2003 24:00", "2003-12-25"), ("12/24/2003 6:30 PM", "2003-12-24T18:30"), ("3. März 2004", "2004-03-03"),
     ("Wednesday, 24 December 2003", "2003-12-24"), ("24-Dec-03", "2003-12-24"), ("12/2005", "2005-12-01"),
     ("1990Q2", "1990-04-01"), ("Q4 1990", "1990-10-01"), ("2015-W02", "2015-01-05"), ("2015-W54", None),
     ("24.12.2003 18:00 +01:00", "2003-12-24T17:00"), ("31.02.2003", None), ("03/04", None), ("12.5", None)],
)  # fmt: skip
def test_times(cell, moment):
    found = set(np.concatenate(list(times(pd.Series([cell], dtype=object)).by_order.values())).tolist())
    if moment is None:
        assert all(np.isnan(seconds) for seconds in found)
    else:
        assert found == {np.datetime64(moment, "s").astype(int)}


# ---- workbooks ---------------------------------------------------------------------------------------------------


def workbook(file, **sheets):
    """Sheets from their rows. To the last one a remark is added, far below and far to the right: its rectangle is the
    largest, and nearly all of it is empty."""
    book = pytest.importorskip("openpyxl").Workbook()
    book.remove(book.active)
    for name, rows in sheets.items():
        sheet = book.create_sheet(name)
        for row in rows:
            sheet.append(row)
    sheet["Z60"] = "checked"
    book.save(file)
    return file


@pytest.mark.slow
def test_the_fullest_sheet_is_read_and_named(tmp_path):
    rows = [["day", "pm10"], *([k, 20 + k] for k in range(40))]
    file = workbook(tmp_path / "a.xlsx", Measured=rows, About=[["Kiel"]])
    table = read_table(file)
    assert table.cells.shape == (41, 2) and table.cells.iloc[5].tolist() == ["4", "24"]
    assert table.notes == ("only the sheet 'Measured' is read, not 'About'",)
    found = timeseries(tmp_path, ReadOptions(history=3, horizon=1))
    assert found.inputs_n[0, :, 0].tolist() == [20, 21, 22]
    assert "tables: only the sheet 'Measured' is read, not 'About'" in found.notes


@pytest.mark.slow
def test_every_reader_names_the_sheet(tmp_path):
    """Tables of texts, of labels, of places and of graphs."""
    about = {"About": [["Kiel"]]}
    said = "only the sheet 'Rows' is read, not 'About'"
    texts = [["text", "label"], *([f"word {k}", k % 2] for k in range(30))]
    workbook(tmp_path / "texts.xlsx", Rows=texts, **about)
    assert f"texts.xlsx: {said}" in read_texts(tmp_path / "texts.xlsx", ReadOptions()).notes
    (tmp_path / "pictures").mkdir()
    for k in range(30):
        Image.new("L", (2, 2), k).save(tmp_path / "pictures" / f"{k}.png")
    labels = [["file", "label"], *([f"{k}.png", k % 2] for k in range(30))]
    workbook(tmp_path / "pictures" / "of.xlsx", Rows=labels, **about)
    assert f"of.xlsx: {said}" in imagefolder(tmp_path / "pictures", ReadOptions(progress=False)).notes
    (tmp_path / "series").mkdir()
    lines = "".join(f"{k},{k}.5,{k}\n" for k in range(40))
    (tmp_path / "series" / "a.csv").write_text(f"time,here,there\n{lines}")
    places = [["site", "x", "y"], ["here", 1, 2], ["there", 3, 4], *([f"site {k}", k, k] for k in range(9))]
    workbook(tmp_path / "series" / "positions.xlsx", Rows=places, **about)
    found = timeseries(tmp_path / "series", ReadOptions(history=3, horizon=1, sites="columns"))
    assert f"positions.xlsx: {said}" in found.notes and found.owners.positions_GX.tolist() == [[1, 2], [3, 4]]
    workbook(tmp_path / "graph.xlsx", Rows=[[0, 1], [1, 2], [2, 0]], **about)
    with pytest.warns(UserWarning, match=said):
        matrix, _ = read_topology_file(tmp_path / "graph.xlsx", 3)
    assert matrix.toarray().tolist() == [[0, 1, 1], [1, 0, 1], [1, 1, 0]]
