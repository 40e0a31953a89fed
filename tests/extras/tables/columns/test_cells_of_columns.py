"""Each column is read by its own cells, and new rows by the description of the training."""

import numpy as np
import pandas as pd
import pytest

from decentralized.data.core.arrays import ReadOptions
from decentralized.extras.tables.feature_table import encode_table, table
from decentralized.utils.errors import UsageError
from tests.extras.tables.columns.made_up import ROWS, get_features, get_kinds, has_note, make_people, read, read_new

NAN = np.nan
MANY = [str(number) for number in range(100, 130)]


@pytest.mark.fast_cases(3)
@pytest.mark.parametrize(("sep", "cells", "values"), [
    (",", ["2.345", "2.34", "4.792"], [2.345, 2.34, 4.792]),
    (",", ["2.345", "1.125"], [2.345, 1.125]),
    (";", ["3.570", "1,5", "1.234,5"], [3570, 1.5, 1234.5]),
    (",", ["1,234", "12.5", "1,23,456"], [1234, 12.5, 123456]),
    (",", ["-$80.00", "(837.66)", "$1,234.50", "$-3", "12"], [-80, -837.66, 1234.5, -3, 12]),
    (";", ["1 000,25 €", "\u22123,5 €", "7,5-"], [1000.25, -3.5, -7.5]),
    (",", ["1 year", "2 years", "?", "None", "-"], [1, 2, NAN, NAN, NAN]),
    (",", ["<0.5", "unknown", *MANY], [0.5, NAN, 100]),
    (",", ["5 lb", *(f"{number} kg" for number in MANY)], [NAN, 100]),
    (",", ["36-month", "60-month"], [36, 60]),
    (",", ["41 m²", "52 m2", "63 m²"], [41, 52, 63]),
    (",", ["41 kg", "52 Kg", "63 KG"], [41, 52, 63]),
    (",", ["2,5", *(f"{1.001 + k / 7:.3f}" for k in range(60))], [2.5, 1.001]),
    (",", ["TRUE", "false", ""], [1, 0, NAN]),
    (",", ["13:30", "1:15 pm", "00:45:00"], [13.5, 13.25, 0.75]),
])  # fmt: skip
def test_numbers_are_read_whatever_other_columns_hold(tmp_path, sep, cells, values):
    people = make_people(host=["192.168.101.200", "10.0.0.1", "10.0.0.2"], answers=["1,3", "2", "4"], x=cells)
    found = get_features(read(tmp_path, people, sep))["x"]
    np.testing.assert_allclose(found[: len(values)], values, rtol=1e-6)


def test_a_number_in_doubt_is_named_and_can_be_decided(tmp_path):
    people = make_people(income=["850", "3.570", "1.200"])
    data = read(tmp_path, people, ";")
    assert get_features(data).income[1] == 3570 and has_note(data, "'3.570' in income", "--decimal_mark point")
    data = read(tmp_path, people, ";", decimal_mark="point")
    assert get_features(data).income[1] == pytest.approx(3.57) and not has_note(data, "--decimal_mark")


def count_days(dates):
    return (pd.DatetimeIndex(dates).tz_localize(None).normalize() - pd.Timestamp("1970-01-01")).days.to_numpy()


@pytest.mark.fast_cases(3)
@pytest.mark.parametrize("form", ["%d/%m/%y", "%d.%m.%y", "%m/%d/%y", "%y-%m-%d", "%d %b %Y", "%m/%d/%Y", "%Y-%m-%d"])
def test_dates_are_read_in_their_order(tmp_path, form):
    dates = pd.Timestamp("2020-01-01") + pd.to_timedelta(np.random.default_rng(0).integers(0, 1000, ROWS), "D")
    found = get_features(read(tmp_path, make_people(seen=dates.strftime(form))))
    assert (found["seen: days"] == count_days(dates)).all() and (found["seen: month"] == dates.month).all()


def test_dates_in_doubt_are_refused_until_the_order_is_said(tmp_path):
    people = make_people(seen=["03/04/2021", "05/06/2021", "11/02/2022"])
    with pytest.raises(UsageError, match="'03/04/2021' in seen .* --date_order to dmy or mdy"):
        read(tmp_path, people)
    assert get_features(read(tmp_path, people, date_order="mdy"))["seen: month"][0] == 3
    assert get_features(read(tmp_path, people.assign(born=np.resize(["24/12/1980", "01/02/1990"], ROWS))))[
        "seen: month"
    ][0] == 4  # fmt: skip


@pytest.mark.parametrize("name", ["rows.csv", "rows.parquet"])
def test_weekdays_and_hours_are_those_of_the_place(tmp_path, name):
    dates = pd.date_range("2024-01-01 19:00", periods=ROWS, freq="D", tz="America/Los_Angeles")
    found = get_features(read(tmp_path, make_people().assign(seen=dates), name=name))
    assert (found["seen: weekday"] == dates.weekday).all() and (found["seen: hour"] == 19).all()


@pytest.mark.slow
def test_none_and_dashes_are_classes_and_categories(tmp_path):
    people = make_people(outcome=["None", "-", "mild", "NA", "?"], drug=["None", "insulin", "n/a"], smoker=["x", ""])
    data = read(tmp_path, people)
    assert list(data.task.names) == ["-", "None", "mild"] and has_note(data, "'NA' (24)", "--missing_values")
    assert list(get_features(data))[1:] == ["drug = insulin", "drug = none", "smoker = x"]
    data = read(tmp_path, people, missing_values=("?", "-"))
    assert list(data.task.names) == ["NA", "None", "mild"] and "drug = n/a" in get_features(data)


def test_a_number_can_stand_for_missing(tmp_path):
    data = read(tmp_path, make_people(sugar=["-999", "5.5", "-999.0", "7"]), missing_values=("-999",))
    np.testing.assert_array_equal(get_features(data).sugar[:4], [NAN, 5.5, NAN, 7])
    assert np.isnan(read_new(tmp_path, data, pd.DataFrame({"age": [30], "sugar": [-999]}))[0].sugar[0])


@pytest.mark.parametrize(("cells", "names"), [
    (["1.0", "1", "0", "10", "None", "2,0"], ["0", "1", "2", "10"]),
    (["TRUE", "True", "false"], ["False", "True"]),
    (["<=50K", ">50K"], ["<=50K", ">50K"]),
    (["1", "2", "3+"], ["1", "2", "3+"]),
    (["mu\u0308de", "müde", "wach"], ["müde", "wach"]),
    (["-1", "1"], ["-1", "1"]),
])  # fmt: skip
def test_labels_compare_as_values(tmp_path, cells, names):
    assert list(read(tmp_path, make_people(outcome=cells)).task.names) == names


def test_words_among_values_to_predict_are_said(tmp_path):
    data = read(tmp_path, make_people(outcome=["90+", "pending", *MANY]))
    assert data.task.kind == "regression" and has_note(data, "'90+'") and has_note(data, "'pending' (4)")
    assert min(part[:, 0].min() for part in (data.targets_n, data.test_targets_m)) == 90
    assert data.test_targets_m[0, 1, 0] == pytest.approx(float(data.targets_n[:, 0].mean()))  # the mean to beat


@pytest.mark.parametrize("name", ["rows.parquet", "rows.xlsx"])
def test_declared_types_are_believed(tmp_path, name):
    people = make_people(answers=["1,3", "2,5"], diagnosis=["401.9", "250.0", "428"])
    people["ratio"] = np.resize([4.792, 850.0, 3.281], ROWS)
    data = read(tmp_path, people, name=name, label_column="outcome")
    assert get_kinds(data)["diagnosis"] == "category" and get_features(data).ratio[0] == pytest.approx(4.792)


def test_identifiers_are_left_out_and_measurements_are_not(tmp_path):
    draw = np.random.default_rng(1)
    people = make_people(zip=["01234", "04109"]).assign(**{
        "": np.sort(draw.choice(2 * ROWS, ROWS, replace=False)), "PatientID": draw.integers(10**6, 10**7, ROWS),
        "name": [f"name {k}" for k in range(ROWS)], "body mass index": draw.normal(25, 3, ROWS),
        "NO": draw.normal(9, 1, ROWS), "reynolds_number": draw.integers(10**4, 10**7, ROWS),
        "year": np.arange(1900, 1900 + ROWS), "dose": 5 * np.arange(ROWS),
    })  # fmt: skip
    kinds = get_kinds(read(tmp_path, people))
    assert [name for name, kind in kinds.items() if kind == "left out"] == ["column 4", "PatientID", "name"]
    assert kinds["zip"] == "category"


def test_many_categories_have_features_and_rare_ones_are_said(tmp_path):
    districts = [f"D{k % 150}x" for k in range(1490)] + [f"R{k}" for k in range(10)]
    data = read(tmp_path, make_people(1500, district=districts))
    assert data.inputs_n.shape[2] == 1 + 150 and has_note(data, "district:", "rare values")


def test_owners_compare_as_values(tmp_path):
    people = make_people(site=["Zürich", "ZÜRICH", "Zu\u0308rich", "1", "1.0", "NA"])
    data = read(tmp_path, people, owner_column="site")
    assert data.owners.names == ("1", "Zürich", "unknown") and has_note(data, "ZÜRICH is Zürich")
    assert [data.owners.names[g] for g in data.owners.test_owner_m] == list(data.test_owners)


# ---- rows and files


@pytest.mark.fast_cases(4)
@pytest.mark.parametrize(("above", "below", "said"), [
    ("Patients of 2024\nexported by,Anna\n\n", "", "lines above"),
    ("", "Total,{age},{cost},\n", "a total"),
    ("", ",{age},{cost},\n", "a total"),
    ("", "Mean,55,3.5,\nSource: the ward's own records,,,\n", "a footnote"),
    ("", "Mean,55,3.5,\nSD,19,0.5,\n", "a total"),
    ("", "All,{age},{cost},ill\n", "a total"),
    ("", ",,{cost},\n", "a total"),
    ("", "ward,age,cost,outcome\n", "the names again"),
])  # fmt: skip
def test_rows_that_are_no_data_are_left_out_and_said(tmp_path, above, below, said):
    people = make_people(ward=["total", "partial", "none"], cost=[3, 4])[["ward", "age", "cost", "outcome"]]
    text = above + people.to_csv(index=False) + below.format(age=people.age.sum(), cost=people.cost.sum())
    (tmp_path / "t.csv").write_text(text)
    data = table(tmp_path / "t.csv", ReadOptions())
    assert get_features(data).age.tolist() == people.age.tolist() and has_note(data, said) and not data.skipped


def test_subtotals_and_units_are_left_out(tmp_path):
    people = make_people(ward=["A"] * 60 + ["B"] * 60, cost=[3, 4])
    parts = [pd.DataFrame([{"age": "years", "cost": "EUR"}])]
    for ward, part in people.groupby("ward"):
        parts += [part, pd.DataFrame([{"ward": f"{ward} Total", "age": part.age.sum(), "outcome": "ill"}])]
    data = read(tmp_path, pd.concat(parts)[["ward", "age", "cost", "outcome"]])
    assert get_features(data).age.tolist() == people.age.tolist() and has_note(data, "as units")


def test_wavelengths_name_columns(tmp_path):
    spectra = pd.DataFrame(np.random.default_rng(0).random((40, 12)).round(2), columns=np.arange(400, 424, 2))
    assert len(get_features(read(tmp_path, spectra, label_column="422"))) == 40


def test_a_table_without_names_predicts_rows_without_the_label(tmp_path):
    people = make_people(sex=["f", "m"], weight=["?", "70.5", "81"])[["outcome", "age", "sex", "weight"]]
    people.to_csv(tmp_path / "t.csv", index=False, header=False)
    data = table(tmp_path / "t.csv", ReadOptions(label_column="column 1"))
    people.iloc[1:2, 1:].to_csv(tmp_path / "new.csv", index=False, header=False)
    _, inputs, _ = encode_table(tmp_path / "new.csv", data.reading)
    assert inputs.flatten().tolist() == get_features(data).iloc[1].tolist() == [people.age[1], 0, 1, 70.5, 0]


def test_files_of_a_folder_have_their_own_spelling_and_notation(tmp_path):
    people = make_people().assign(weight=np.resize([70.5, 1.125, 81], ROWS))
    people[:60].to_csv(tmp_path / "north.csv", index=False)
    people[60:].rename(columns=str.title).to_csv(tmp_path / "south.csv", index=False, sep=";", decimal=",")
    people[["outcome"]].assign(id=range(ROWS)).to_csv(tmp_path / "answers.csv", index=False)
    (tmp_path / "data_description.txt").write_text("age: in years\nweight: in kg, as the nurse says\n")
    data = table(tmp_path, ReadOptions())
    assert len(data.targets_n) + len(data.test_targets_m) == ROWS and has_note(data, "answers.csv")
    assert set(data.inputs_n[:, 0, 1].tolist()) == {70.5, 1.125, 81}


# ---- new rows


@pytest.mark.fast_cases(4)
@pytest.mark.parametrize(("trained", "new", "values", "is_said"), [
    (["850", "3.570", "1,5"], ["3.570", "1.200"], [3570, 1200], False),
    (["850", "3.570", "1,5"], ["3570.0", "1.125"], [3570, 1.125], True),
    (["2.345", "2.5", "4"], ["2,345"], [2.345], True),
    (["850", "3570"], ["3.570"], [3570], True),
    (["15%", "80%"], ["0.15"], [15], True),
    (["15%", "80%"], ["15", "16 %"], [15, 16], False),
    (["0.15", "0.8"], ["15%"], [0.15], True),
    (["TRUE", "FALSE"], ["1", "0"], [1, 0], False),
    (["80.5", "1200"], ["$1,200.50"], [1200.5], True),
    (["5 kg", "7 kg"], ["6", "6 lb"], [6, NAN], True),
])  # fmt: skip
def test_new_numbers_are_read_as_those_of_the_training(tmp_path, trained, new, values, is_said):
    data = read(tmp_path, make_people(x=trained), ";")
    found, notes = read_new(tmp_path, data, pd.DataFrame({"X": new, "age": 50}), ";")
    np.testing.assert_allclose(found.x, values, rtol=1e-6)
    assert any("x" in note.replace(":", "").split() for note in notes) == is_said, notes


def test_new_dates_and_categories_are_read_as_those_of_the_training(tmp_path):
    contracts = ["2 year", "monthly", "weekly"]
    data = read(tmp_path, make_people(seen=["12/24/21", "03/04/21"], contract=contracts, pays=["yes", "no"]))
    found, notes = read_new(
        tmp_path, data, pd.DataFrame([{"age": 50, "seen": "05/06/21", "contract": "2 Year", "pays": 1}])
    )
    assert found.loc[0, ["seen: month", "contract = 2 year", "pays = yes"]].tolist() == [5, 1, 1] and not notes
    new = pd.DataFrame({"age": 50, "seen": ["24/12/21", "05/06/21"], "contract": "daily", "pays": "?"})
    found, notes = read_new(tmp_path, data, new)
    assert found["seen: month"].tolist() == [12, 6] and len(notes) == 2 and "'daily'" in notes[1]


def test_values_far_outside_are_said(tmp_path):
    data = read(tmp_path, make_people())
    assert read_new(tmp_path, data, pd.DataFrame({"age": [18, 95]}))[1] == []
    [note] = read_new(tmp_path, data, pd.DataFrame({"age": [50, 50 * 365]}))[1]
    assert "values of age far outside" in note and "1 of 2, such as 18250" in note


# ---- slips, and doubts


def test_an_impossible_date_is_missing_and_changes_no_order(tmp_path):
    dates = pd.date_range("2021-01-01", periods=ROWS, freq="5D").strftime("%d/%m/%y").tolist()
    data = read(tmp_path, make_people(seen=["31/04/21", *dates[1:]]))
    assert get_features(data)["seen: days"][1] == count_days(["2021-01-06"])[0] and has_note(data, "'31/04/21'")
    found, _ = read_new(tmp_path, data, pd.DataFrame({"age": 50, "seen": ["03/04/21", "05/06/21", "31/04/21"]}))
    np.testing.assert_array_equal(found["seen: month"], [4, 6, NAN])


def test_dates_with_one_day_of_the_month_are_not_taken_for_one_year(tmp_path):
    months = pd.date_range("2015-01-01", periods=100, freq="MS")
    found = get_features(read(tmp_path, make_people(seen=months.strftime("%d/%m/%y"))))
    assert (found["seen: days"][:100] == count_days(months)).all()
    with pytest.raises(UsageError, match="--date_order to ymd or dmy"):
        read(tmp_path, make_people(seen=months.strftime("15/%m/%y")))


@pytest.mark.slow
def test_a_stated_mark_wins(tmp_path):
    (tmp_path / "columns.csv").write_text("column,kind,notation\nx,number,point\n")
    people = make_people(x=["6.096", "2,5"])
    assert get_features(read(tmp_path, people, ";")).x[0] == 6096
    assert get_features(read(tmp_path, people, ";", columns=str(tmp_path / "columns.csv"))).x[0] == pytest.approx(6.096)


def test_each_file_keeps_its_mark_and_order(tmp_path):
    dates = pd.date_range("2021-01-01", periods=ROWS, freq="5D")
    make_people(x=["3,75", "4,5"], seen=dates.strftime("%d/%m/%Y")).to_csv(tmp_path / "a.csv", sep=";", index=False)
    make_people(x=["3.754", "4.125"], seen=dates.strftime("%m/%d/%Y")).to_csv(tmp_path / "b.csv", index=False)
    data = table(tmp_path, ReadOptions(date_order="dmy"))
    assert data.inputs_n[:, 0, 1].max() == 4.5 and set(data.inputs_n[:, 0, 2].tolist()) <= set(count_days(dates))


def test_texts_among_the_numbers_of_a_sheet_have_thousands(tmp_path):
    data = read(tmp_path, make_people(x=["1,234", *range(100, 9000, 100)]), name="rows.xlsx")
    assert get_features(data).x[0] == 1234 and has_note(data, "'1,234' in x")


def test_new_rows_that_look_like_summaries_are_predicted(tmp_path):
    data = read(tmp_path, make_people(rating=["good", "poor", "average"]))
    assert (
        len(read_new(tmp_path, data, pd.DataFrame({"rating": ["good", "poor", "average"], "age": [25, 29, 54]}))[0])
        == 3
    )


def test_grades_subjects_and_declared_values_are_categories(tmp_path):
    subjects = [f"subject {letter}" for letter in "abcdefghijkl"]
    people = make_people(grade=[f"{k}{end}" for k in range(1, 6) for end in ("+", "", "-")], subject=subjects)
    data = read(tmp_path, people.assign(region=pd.Categorical(np.resize(["NA", "EU"], ROWS))), name="rows.parquet")
    assert {"grade = 1-", "subject = subject a", "region = na"} <= set(get_features(data))
