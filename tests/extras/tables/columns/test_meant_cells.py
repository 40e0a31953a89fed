"""Cells are read as they are meant: abbreviated numbers, codes, numbered classes, births, and gaps in some files."""

import numpy as np
import pandas as pd
import pytest

from decentralized.data.core.arrays import ReadOptions
from decentralized.extras.tables.feature_table import table
from decentralized.extras.tables.files.multipliers import has_multipliers
from tests.extras.tables.columns.made_up import get_features, get_kinds, has_note, make_people, read, read_new


def forget(data, key):
    """Make the data's description that of a model which has not recorded this key."""
    for column in data.reading["columns"]:
        column.pop(key, None)
    return data


def count_years(days):
    return [1970 + int(day // 365.25) for day in days]


@pytest.mark.parametrize(("cells", "expected"), [
    (["950", "1.2K", "12", "35k"], [950, 1200, 12, 35_000]),
    (["$1.5M", "$900", "($20K)"], [1_500_000, 900, -20_000]),
    (["1,2 Mio.", "300K", "2,5 Mrd"], [1_200_000, 300_000, 2_500_000_000]),
    (["45000", "52K", "61000"], [45_000, 52_000, 61_000]),
    (["295K", "301", "280.5K"], [295, 301, 280.5]),
])  # fmt: skip
def test_k_and_m_multiply_unless_they_are_units(tmp_path, cells, expected):
    data = read(tmp_path, make_people(amount=cells))
    assert get_features(data)["amount"][: len(cells)].tolist() == pytest.approx(expected)
    assert has_note(data, "in amount are read as thousands") == (cells[0] != "295K")


@pytest.mark.parametrize(("name", "cells"), [
    ("Temp", "950 4.2K"), ("light", "2700K 6500 3000K"), ("probe", "4.2K 77 20K 4.2"), ("seat", "12A 12B 14K 3C"),
    ("size", "512B 4K 2M"), ("race", "1500m 5k"), ("height", "1.8m 1.75"), ("all", "1.2K 35K"),
])  # fmt: skip
def test_units_are_no_multipliers(name, cells):
    assert not has_multipliers(name, cells.split())


def test_a_model_multiplies_as_it_has_recorded_and_a_given_unit_wins(tmp_path):
    frame = make_people(views=["950", "1.2K", "3.4K"])
    data = read(tmp_path, frame)
    assert read_new(tmp_path, data, frame[1:2])[0]["views"][0] == 1200
    assert read_new(tmp_path, forget(data, "has_multipliers"), frame[1:2])[0]["views"][0] == pytest.approx(1.2)
    (tmp_path / "own.csv").write_text("column,kind,unit\nviews,number,K\n")
    assert get_features(read(tmp_path, frame, columns=str(tmp_path / "own.csv")))["views"][1] == pytest.approx(1.2)


def test_repeated_codes_are_categories(tmp_path):
    codes, amounts = ["zipcode", "PLZ", "Area Code", "store_id"], ["zip_income", "lines of code", "phone calls"]
    frame = make_people(**dict.fromkeys(codes + amounts, (98178, 98125, 98028, 98136)), zip=range(10_000, 90_000, 613))
    kinds = get_kinds(read(tmp_path, frame))
    assert {kinds[name] for name in codes} == {"category"}
    assert {kinds[name] for name in (*amounts, "zip")} == {"number"}


@pytest.mark.parametrize(("name", "labels", "kind"), [
    ("class", range(26), "classes"), ("ClassId", range(100, 130), "classes"), ("target", range(26), "value"),
    ("class size", range(26), "value"), ("class", range(0, 700, 7), "value"), ("class", np.arange(26) / 4, "value"),
])  # fmt: skip
def test_the_name_class_makes_repeated_whole_numbers_classes(tmp_path, name, labels, kind):
    assert get_kinds(read(tmp_path, make_people(**{name: labels}), label_column=name))[name] == kind


@pytest.mark.parametrize(("name", "years", "expected"), [
    ("Geburtsdatum", ["55", "48", "03"], [1955, 1948, 2003]),
    ("DateOfBirth", ["55", "2055", "80"], [1955, 2055, 1980]),
    ("hired", ["66", "71", "99"], [1966, 1971, 1999]),
    ("due", ["55", "30", "99"], [2055, 2030, 1999]),
])  # fmt: skip
def test_short_years_of_births_lie_in_the_past(tmp_path, name, years, expected):
    frame = make_people(**{name: [f"28.06.{year}" for year in years]})
    data = read(tmp_path, frame, date_order="dmy")
    assert count_years(get_features(data)[f"{name}: days"][:3]) == expected
    assert count_years(read_new(tmp_path, data, frame[:1])[0][f"{name}: days"]) == expected[:1]
    as_before, _ = read_new(tmp_path, forget(data, "is_past"), frame[:1])
    assert count_years(as_before[f"{name}: days"]) == [2000 + int(years[0])]


def read_files(folder, **frames):
    for name, frame in frames.items():
        frame.to_csv(folder / f"{name}.csv", index=False)
    return table(folder, ReadOptions())


def test_a_column_that_one_file_lacks_has_gaps(tmp_path):
    people = make_people(dose=[1.5, 2.5, 4], weight=range(50, 90, 3), line=range(120))
    small = people[110:].drop(columns=["dose", "line"]).assign(a=1, b=2, c=3)
    data = read_files(tmp_path, large=people[:110], small=small[["age", "outcome", "weight", "a", "b"]])
    assert get_kinds(data) == dict(age="number", outcome="classes", weight="number", dose="number", line="left out")
    assert int(data.inputs_n.isnan().sum() + data.test_inputs_m.isnan().sum()) == 10
    assert has_note(data, "missing values there: dose") and has_note(data, "not in all tables are left out: a, b")


@pytest.mark.parametrize("lacking", ["most", "test", "split", "class"])
def test_a_column_stays_out_if_its_gaps_would_mislead(tmp_path, lacking):
    people = make_people(dose=[1.5, 2.5, 4], weight=range(50, 90, 3))
    rows = {"most": people.index >= 40, "class": people.outcome == people.outcome.value_counts().idxmin()}
    is_lacking = rows.get(lacking, people.index >= 100)
    if lacking == "split":
        people["split"] = pd.Series(is_lacking).map({True: "test", False: "train"})
    name = "test" if lacking == "test" else "second"
    frames = {"first": people[~is_lacking], name: people[is_lacking].drop(columns="dose")}
    assert "dose" not in get_kinds(read_files(tmp_path, **frames))


@pytest.mark.parametrize(("others", "flags", "owner"), [
    (["EU", "AS"], {}, "NA"), (["Bonn", "Graz"], {}, "unknown"), (["EU", "AS"], {"missing_values": ("NA",)}, "unknown"),
])  # fmt: skip
def test_na_is_an_owner_only_beside_codes(tmp_path, others, flags, owner):
    data = read(tmp_path, make_people(region=[*others, "NA"]), owner_column="region", **flags)
    assert set(data.owners.names) == {*others, owner}
    assert ("NA" in data.description[-1][4]) == (owner == "unknown")  # what columns.csv lists as missing
