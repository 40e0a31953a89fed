"""Each column of a series has its own notation, which a model keeps; so have positions."""

import numpy as np
import pandas as pd
import pytest

from decentralized.data.core.arrays import ReadOptions
from decentralized.extras.tables.files.table_files import read_table
from decentralized.extras.time_series.forecast import choose_options
from decentralized.extras.time_series.series_files import read_series
from decentralized.extras.time_series.site_positions import read_places
from decentralized.extras.time_series.windows import series_files
from decentralized.networks.model_upgrade import upgrade_reading
from decentralized.utils.errors import UsageError

DAYS = pd.date_range("2023-01-16", periods=12).strftime("%Y-%m-%d").tolist()


def read_new_series(file, reading):
    return read_series([file], choose_options(reading), reading)


def write(folder, header, *columns, name="s.csv", separator=";"):
    """Write a table with the days and these columns, each of which repeats its cells."""
    rows = [[day, *(cells[k % len(cells)] for cells in columns)] for k, day in enumerate(DAYS)]
    (folder / name).write_text("\n".join([header, *map(separator.join, rows)]), encoding="utf-8")
    return folder / name


def read(*files, **options):
    return read_series(files, ReadOptions(**{"find_missing": False} | options))


def list_first(series, count=2):
    """Return the first values of each column of the first site."""
    return series.values_DSF[:count, 0].T.astype(np.float64).round(3).tolist()


def test_each_column_has_its_own_mark(tmp_path):
    file = write(tmp_path, "date;price;rate;host", ["20,5", "3,125"], ["2.345", "0.5"], ["10.0.0.1"])
    found = read(file)
    assert list_first(found) == [[20.5, 3.125], [2.345, 0.5]]
    assert {name: one["mark"] for name, one in found.read["notation"].items()} == {"price": ",", "rate": "."}


def test_doubt_names_the_column(tmp_path):
    file = write(tmp_path, "date;price;sold", ["20,5", "3,25"], ["2.345", "1.500"])
    found = read(file)
    assert list_first(found)[1] == [2345, 1500] and any("2.345 in the column 'sold' can be" in n for n in found.notes)
    assert list_first(read(file, decimal_mark="point")) == [[20.5, 3.25], [2.345, 1.5]]
    with pytest.raises(UsageError, match="2.345 in the column 'sold' can be a fraction or thousands: set --decimal"):
        read(write(tmp_path, "date;sold", ["2.345", "1.500"]))


def test_amounts_as_accountants_write_them(tmp_path):
    found = read(write(tmp_path, "date;profit", ["\u2212€1.234,50", "(€80,25)", "€7", "<NA>"]))
    np.testing.assert_array_equal(list_first(found, 4), [[-1234.5, -80.25, 7, np.nan]])
    assert found.unit == "€"


def test_a_model_keeps_the_notation_of_each_column(tmp_path):
    reading = read(write(tmp_path, "date;sold;rate", ["3.570", "1.200,5"], ["0.5 %", "2.25 %"])).read
    new = write(tmp_path, "date;rate;sold", ["1.125 %", "2.250 %"], ["3.570", "1.200"], name="new.csv")
    with pytest.warns(UserWarning, match="column 'sold': 3.570 is read as thousands"):
        assert list_first(read_new_series(new, reading)) == [[3570, 1200], [1.125, 2.25]]
    other = write(tmp_path, "date,sold,rate", ["3.570", "1.200"], ["1", "2"], name="new.csv", separator=",")
    assert list_first(read_new_series(other, reading))[0] == [3.57, 1.2]
    with pytest.raises(UsageError, match="'rate' is in ppm, but the model was trained on %"):
        read_new_series(write(tmp_path, "date;sold;rate", ["1", "2"], ["1 ppm", "2 ppm"]), reading)


def test_an_older_model_reads_as_it_did(tmp_path):
    file = write(tmp_path, "date;price;rate", ["20,5", "3,25"], ["2.345", "1.500"])
    stored = {key: value for key, value in read(file).read.items() if key not in ("notation", "missing_by_column")}
    reading = upgrade_reading({"kind": "series", **stored})
    with pytest.warns(UserWarning, match="2.345 is read as thousands"):
        assert list_first(read_new_series(file, reading))[1] == [2345, 1500]


@pytest.mark.slow
def test_months_in_columns_are_one_series(tmp_path):
    names = "Januar Februar März April Mai Juni Juli August September Oktober November Dezember".split()
    rows = [[str(2000 + y), *(f"{12 * y + m},5" for m in range(12)), str(900 + y)] for y in range(4)]
    (tmp_path / "rain.csv").write_text("\n".join(map(";".join, [["Jahr", *names, "Summe"], *rows])), encoding="utf-8")
    found = read(tmp_path / "rain.csv")
    assert found.columns == ["rain"] and found.values_DSF.ravel().tolist() == [k + 0.5 for k in range(48)]
    assert found.times_D[13] == pd.Timestamp("2001-02-01").timestamp() and "without Summe" in found.notes[0]
    assert read(tmp_path / "rain.csv", sites="columns").sites[:12] == names


def test_numbers_of_stations_are_not_forecast(tmp_path):
    files = [write(tmp_path, "date;STATIONS_ID;QN;TMK", [f"{k}"], ["3"], ["1.5", "2.5"], name=f"{name}.csv")
             for k, name in enumerate("ab")]  # fmt: skip
    assert read(*files).columns == ["TMK", "STATIONS_ID"]
    assert "columns with the same value in all rows are left out: STATIONS_ID, QN" in read(files[0]).notes
    both = tmp_path / "both.csv"
    both.write_text(files[0].read_text() + "\n" + files[1].read_text())  # with the names twice
    assert read(both).sites == ["0", "1"] and read(both).columns == ["TMK"]


def test_sites_compare_as_values(tmp_path):
    rows = [f"{day},{site},{k}" for k, day in enumerate(DAYS)
            for site in ("NORTH" if k < 2 else "North", "7.0" if k < 2 else "7", "12A", "NA")]  # fmt: skip
    (tmp_path / "s.csv").write_text("\n".join(["date,site,load", *rows]))
    found = read(tmp_path / "s.csv")
    assert found.sites == ["12A", "7", "NA", "North"] and np.isfinite(found.values_DSF).all()
    assert any("NORTH is North" in note for note in found.notes)


def test_a_preamble_and_subtotals_are_left_out(tmp_path):
    rows = [f"{day},{20 + k}" for k, day in enumerate(DAYS)]
    lines = ["latitude,longitude,elevation", "52.5,13.4,38", "time,load", *rows[:3], "Subtotal,63", *rows[3:]]
    (tmp_path / "s.csv").write_text("\n".join(lines))
    found = read(tmp_path / "s.csv")
    assert found.columns == ["load"] and found.values_DSF.ravel().tolist() == list(range(20, 32))
    assert "above line 3" in found.notes[0] and "line 7 ('Subtotal') is left out as a total" in found.notes[0]


def test_a_series_of_pandas_keeps_its_name(tmp_path):
    assert read(write(tmp_path, ";load", ["1", "2"])).columns == ["load"]


def test_series_in_arff(tmp_path):
    rows = "".join(f"{k}.125,{day}\n" for k, day in enumerate(DAYS, start=1))
    (tmp_path / "a.arff").write_text(f"@relation a\n@attribute n real\n@attribute d date 'yyyy-MM-dd'\n@data\n{rows}")
    assert list_first(read(*series_files(tmp_path))) == [[1.125, 2.125]]


@pytest.mark.parametrize("content", [
    "site;lon;lat\n1.0;-3,704;40.417\nLIMA;-77,043;-12.046",
    "Our sites\n,Station,Latitude,Longitude\n0,1,40.417° N,3.704° W\n1,Lima,12.046 S,77.043 W",
])  # fmt: skip
def test_degrees_have_no_thousands_and_may_have_directions(tmp_path, content):
    (tmp_path / "positions.csv").write_text(content, encoding="utf-8")
    places, _ = read_places(read_table(tmp_path / "positions.csv"), ["1", "Lima"], "timeseries")
    assert places == [(-3.704, 40.417), (-77.043, -12.046)]
