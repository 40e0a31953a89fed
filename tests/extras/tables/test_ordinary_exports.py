"""Tables of series as loggers, spreadsheets and programs write them are read as their plainest form."""

import datetime

import numpy as np
import pytest

from decentralized.data.core.arrays import ReadOptions
from decentralized.extras.tables.files.table_files import read_table
from decentralized.extras.tables.graph_files import read_topology_file
from decentralized.extras.time_series.series_files import read_series
from decentralized.extras.time_series.site_positions import read_places

DAYS = [datetime.date(2023, 1, 16) + datetime.timedelta(k) for k in range(60)]
VALUES = [20.125 + 1.5 * (k % 7) for k in range(60)]


def read(folder, files, **options):
    """Return the sites, values and times of these files."""
    for name, lines in files.items():
        (folder / name).write_text("\n".join(lines), encoding="utf-8")
    found = read_series([folder / name for name in files], ReadOptions(**options))
    return found.sites, found.values_DSF[..., 0], found.times_D


def make_lines(header, times, values=VALUES):
    return [header, *(f"{time},{value}" for time, value in zip(times, values, strict=True))]


PLAIN = make_lines("date,load", DAYS)


def write_german(value):
    return f"{value:.3f}".replace(".", ",")


FORMS = {
    "weekday and long date": make_lines("date,load", [f'"{day:%A, %B} {day.day}, {day.year}"' for day in DAYS]),
    "month first": make_lines("date,load", [f"{day:%b} {day.day} {day.year}" for day in DAYS]),
    "unit in each cell": make_lines("date,load", DAYS, [f"{value} kWh" for value in VALUES]),
    "currency": make_lines("date,load", DAYS, [f"€{value}" for value in VALUES]),
}  # fmt: skip


@pytest.mark.parametrize("form", FORMS)
def test_other_forms_are_read_as_the_plain_one(tmp_path, form):
    plain, other = (read(tmp_path, {"s.csv": lines}) for lines in (PLAIN, FORMS[form]))
    assert np.array_equal(plain[1], other[1]) and np.array_equal(plain[2], other[2])


def test_thousands_with_blanks(tmp_path):
    lines = [f"{day};{write_german(value)}" for day, value in zip(DAYS, VALUES, strict=True)]
    _, values_DS, _ = read(tmp_path, {"s.csv": ["date;load", *lines, "2023-03-17;1\u00a0000,25"]})
    assert values_DS[:60, 0].tolist() == VALUES and values_DS[-1, 0] == 1000.25


def test_each_file_has_its_own_marks_and_order_of_dates(tmp_path):
    german = ["date;load", *(f"{day:%d/%m/%Y};{write_german(v)}" for day, v in zip(DAYS, VALUES, strict=True))]
    american = make_lines("date,load", [f"{day:%m/%d/%Y}" for day in DAYS])
    sites, values_DS, times_D = read(tmp_path, {"bonn.csv": german, "austin.csv": american})
    assert sites == ["bonn", "austin"] and np.array_equal(values_DS[:, 0], values_DS[:, 1])
    assert values_DS[0, 0] == 20.125 and len(times_D) == 60


def test_hours_in_a_column_and_loggers_that_are_a_second_off(tmp_path):
    hours = [f"{DAYS[k // 24]},{k % 24},{k}" for k in range(72)]
    _, values_DS, times_D = read(tmp_path, {"a.csv": ["date,hour,load", *hours]})
    assert values_DS[:, 0].tolist() == list(range(72)) and set(np.diff(times_D)) == {3600.0}
    start = datetime.datetime(2023, 1, 16)
    moments = [start + datetime.timedelta(minutes=10 * k, seconds=k % 3) for k in range(300)]
    _, values_DS, times_D = read(tmp_path, {"b.csv": make_lines("time,load", moments, range(300))})
    assert values_DS[:, 0].tolist() == list(range(300)) and set(np.diff(times_D)) == {600.0}


def test_sites_have_one_spelling_and_may_be_named_by_two_columns(tmp_path):
    rows = [f"{day},{'Berlin' if k > 30 else 'berlin'},{k}" for k, day in enumerate(DAYS)]
    composed, decomposed = "m\u00fcnchen", "mu\u0308nchen"
    rows += [f"{day},{composed if k > 30 else decomposed},{k}" for k, day in enumerate(DAYS)]
    sites, values_DS, _ = read(tmp_path, {"a.csv": ["date,station,pm10", *rows]})
    assert len(sites) == 2 and not np.isnan(values_DS).any()
    sales = [f"{day},{shop},{family},{100 * shop + len(family) + 1000 * k},{shop % 2}"
             for k, day in enumerate(DAYS) for shop in (1, 2, 3) for family in ("bread", "milk")]  # fmt: skip
    sites, values_DS, _ = read(tmp_path, {"b.csv": ["date,store_nbr,family,sales,promotion", *sales]})
    assert sites[:2] == ["1, bread", "1, milk"] and values_DS[0, :2].tolist() == [105, 104]


def test_what_is_measured_is_forecast_and_closed_days_are_zeros(tmp_path):
    rows = [f"{day.isoweekday()},{day},{0 if day.isoweekday() == 7 else 5000 + 10 * k}" for k, day in enumerate(DAYS)]
    (tmp_path / "s.csv").write_text("\n".join(["DayOfWeek,Date,Sales", *rows]))
    found = read_series([tmp_path / "s.csv"], ReadOptions())
    assert found.columns[0] == "Sales" and any(note.startswith("forecasting Sales") for note in found.notes)
    assert (found.values_DSF[..., 0] == 0).sum() == sum(day.isoweekday() == 7 for day in DAYS)


def test_positions_with_the_index_of_a_data_frame(tmp_path):
    (tmp_path / "positions.csv").write_text(",longitude,latitude\nko\u0308ln,6.96,50.94\nberlin,13.4,52.5")
    places, degrees = read_places(read_table(tmp_path / "positions.csv"), ["k\u00f6ln", "berlin"], "timeseries")
    assert places == [(6.96, 50.94), (13.4, 52.5)] and degrees


@pytest.mark.parametrize("lines", [
    "source,target\n0,1\n0,3\n1,2\n2,3", "0 1 {}\n0 3 {}\n1 2 {}\n2 3 {}", "from;to\n0;1\n0;3\n1;2\n2;3",
    '"","a","b","c","d"\n"a",0,1,0,1\n"b",1,0,1,0\n"c",0,1,0,1\n"d",1,0,1,0',
])  # fmt: skip
def test_graphs_of_networkx_pandas_and_r(tmp_path, lines):
    (tmp_path / "graph.csv").write_text(lines if "{" not in lines else "")
    (tmp_path / "graph.txt").write_text(lines)
    matrix, weighted = read_topology_file(tmp_path / ("graph.txt" if "{" in lines else "graph.csv"), 4)
    assert not weighted and matrix.toarray().tolist() == [[0, 1, 0, 1], [1, 0, 1, 0], [0, 1, 0, 1], [1, 0, 1, 0]]
