"""The description of a table: made from sums, shown, overridden, and its leaks named."""

import csv
import io

import numpy as np
import pandas as pd
import pytest
import torch
from hypothesis import given, settings, strategies as st

from decentralized import main
from decentralized.data.dataset_loader import load_dataset
from decentralized.extras.tables.columns.cell_counts import add_summaries, summarize_table
from decentralized.extras.tables.columns.column_file import format_file, format_rows
from decentralized.extras.tables.columns.description import FEATURES, Choice
from decentralized.extras.tables.columns.encoding import fit_column, read_values
from decentralized.extras.tables.columns.guesses import LABEL, describe_columns
from decentralized.extras.tables.columns.quantiles import measure_scale
from decentralized.extras.tables.files.headers import name_table
from decentralized.extras.tables.files.table_files import read_table
from decentralized.training import predict
from decentralized.utils.errors import UsageError
from tests.command import load
from tests.extras.tables.columns.made_up import ROWS, get_features, get_kinds, has_note, make_people, read, save
from tests.extras.tables.columns.test_persons import WHO, list_parts, make_visits

QUICK = ["--epochs", "2", "--num_workers", "2", "--partition", "iid", "--no-plots", "--no-compare_alone"]


def make_mixed(rows=ROWS):
    draw = np.random.default_rng(2)
    return make_people(rows, country=["NA", "DE", "FR"], zip=["10115", "80331"], drug=["-", "=x", "?"]).assign(
        id=range(rows), fee=[f"{value:.2f} €".replace(".", ",") for value in draw.normal(900, 200, rows)],
        seen=pd.date_range("2021-01-01", periods=rows, freq="3D").strftime("%d/%m/%y"),
    )  # fmt: skip


# ---- from sums


@settings(max_examples=40)
@given(st.integers(0, 999), st.sampled_from([0, 48.13, -2020, 1e-9, 3e7]), st.sampled_from([1e-3, 1, 1e3]))
def test_quantiles_are_those_of_the_pooled_values(seed, middle, width):
    draw = np.random.default_rng(seed)
    values = (middle + width * (abs(middle) or 1) * draw.standard_t(2, 301)).astype(np.float32).astype(float)
    scale = measure_scale(np.split(values, np.sort(draw.integers(0, 301, 3))))
    first, median, third = np.quantile(values, [0.25, 0.5, 0.75])
    assert scale == measure_scale([values]) and scale.median == median
    assert scale.spread == pytest.approx(third - first, rel=0.02)
    assert scale.high - median == pytest.approx(values.max() - median, rel=0.02)


def test_the_spread_of_mostly_equal_values_is_that_of_the_others():
    assert measure_scale([np.array([0.0] * 20 + [4, 5, 99999, np.nan])])[:2] == (0, 5)
    assert measure_scale([np.full(3, 7.0)]) == (7, 1, 7, 7)


@pytest.mark.slow
def test_the_summaries_of_owners_give_the_description_of_their_pooled_rows(tmp_path):
    def describe(frames):
        tables = [name_table(read_table(save(tmp_path / "t.csv", frame, ";"))) for frame in frames]
        choices = {"outcome": Choice(LABEL)}
        columns, _ = describe_columns(add_summaries(summarize_table(one, choices) for one in tables), choices)
        features = [column for column in columns if column.kind in FEATURES]
        values = [read_values(one, features)[0] for one in tables]
        return columns, [fit_column(column, [own[column.name] for own in values]) for column in features]

    rows = make_mixed(300)
    assert describe([rows[:200], rows[200:290], rows[290:]]) == describe([rows])
    assert "identifier" in describe([rows])[0][5].remark


def test_a_table_is_scaled_by_median_and_quartiles(tmp_path):
    people = make_people(sex=["f", "m"])
    people.loc[[3, 50], "age"] = 9999
    data = load_dataset("table", save(tmp_path / "t.csv", people), cache_dir=tmp_path / "cache")
    assert 50 < data.mean_C[0] < 65 and 20 < data.std_C[0] < 50


# ---- shown and overridden


@pytest.mark.slow
def test_columns_are_shown_as_they_are_read(tmp_path):
    assert format_rows(read(tmp_path, make_mixed(), ";").description) == [
        "  column   kind      notation       unit  missing  example                 remark",
        "  age      number                                  79",
        "  outcome  classes                                 ill",
        "  country  category                       NA       DE                      2 values",
        "  zip      number                                  10115",
        "  drug     category                       ?        -                       2 values",
        "  id       left out                                0                       an identifier",
        "  fee      number    decimal comma  €              937,81 € is 937.81",
        "  seen     date      dmy                           01/01/21 is 2021-01-01",
    ]


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:.* is not Unicode")
def test_the_file_reads_as_the_guesses_until_it_is_edited(tmp_path):
    first = read(tmp_path, make_mixed(), ";")
    path = tmp_path / "columns.csv"
    path.write_bytes(format_file(first.description))
    again = read(tmp_path, make_mixed(), ";", columns=str(path))
    assert get_features(again).equals(get_features(first)) and torch.equal(again.targets_n, first.targets_n)

    edited = pd.read_csv(path, keep_default_na=False, index_col=0)
    edited.loc[["zip", "fee", "id"], "kind"] = "category", "left out", "number"
    edited.loc["country", "missing"], edited.loc["seen", "notation"] = "FR", "dmy"
    edited.to_csv(path, sep=";", encoding="cp1252")  # as a spreadsheet saves it
    names = set(get_features(read(tmp_path, make_mixed(), ";", columns=str(path))))
    assert {"zip = 10115", "id", "country = na"} <= names and not {"fee", "country = fr"} & names


@pytest.mark.slow
def test_the_cache_follows_the_file(tmp_path):
    rows, path = save(tmp_path / "t.csv", make_mixed()), tmp_path / "columns.csv"
    for kind in ("number", "category"):
        path.write_text(f"column,kind\nzip,{kind}\n")
        for _ in range(2):
            assert (
                get_kinds(load_dataset("table", rows, cache_dir=tmp_path / "cache", columns=str(path)))["zip"] == kind
            )


@pytest.mark.parametrize(("text", "message"), [
    ("column,kind\nage,numeric", "line 2: unknown kind 'numeric'"),
    ("column,kind,notation\nage,number,dot", "line 2: unknown notation 'dot'"),
    ("column,kind\nagee,number", "'agee'. Did you mean 'age'"),
    ("name,type\nage,number", "has no column 'column'"),
    ("column,kind\nzip,owner\nfee,owner", "zip and fee are both the owner"),
])  # fmt: skip
def test_a_wrong_file_is_one_line(tmp_path, text, message):
    (tmp_path / "columns.csv").write_text(text)
    with pytest.raises(UsageError, match=message):
        read(tmp_path, make_mixed(), columns=str(tmp_path / "columns.csv"))


@pytest.mark.slow
def test_flags_override_the_guesses(tmp_path):
    data = read(tmp_path, make_mixed(), ignore_columns=("Fee,seen",), category_columns=("zip",), label_column="age")
    assert [get_kinds(data)[name] for name in ("fee", "seen", "zip", "age")] == ["left out"] * 2 + ["category", "value"]
    assert read(tmp_path, make_people(outcome=range(26)), label_kind="classes").task.num_outputs == 26
    assert read(tmp_path, make_people(outcome=range(5)), label_kind="value").task.kind == "regression"
    with pytest.raises(UsageError, match="unknown --ignore_columns 'fees'. Did you mean 'fee'"):
        read(tmp_path, make_mixed(), ignore_columns=("fees",))
    with pytest.raises(UsageError, match="'outcome' cannot be both the label and"):
        read(tmp_path, make_mixed(), ignore_columns=("outcome",))


@pytest.mark.slow
def test_a_run_writes_the_file_and_takes_it_back(tmp_path, capsys):
    rows = save(tmp_path / "t.csv", make_people(site=["north", "south", "west"], zip=["10115", "80331"]))
    words = [
        "--dataset_path",
        str(rows),
        "--results_dir",
        str(tmp_path),
        "--run_name",
        "a",
        "--epochs",
        "2",
        "--no-plots",
    ]
    assert main.main([*words, "--owner_column", "site"]) == 0
    assert "  site     owner" in capsys.readouterr().err
    path = tmp_path / "a" / "columns.csv"
    path.write_text(edited := path.read_text().replace("zip,number", "zip,category"))
    assert main.main([*words, "--columns", str(path), "--overwrite"]) == 0
    assert "  zip      category" in capsys.readouterr().err and path.read_text() == edited
    assert load(tmp_path / "a" / "stage1" / "config.json")["owners"] == ["north", "south", "west"]


@pytest.mark.slow
def test_predict_returns_the_cells_as_they_were(tmp_path, capsys):
    rows = save(tmp_path / "t.csv", make_people(outcome=["=1+1", "+ve", "other"], dose=["1,5", "-2,5"]), ";")
    words = ["--dataset_path", str(rows), "--results_dir", str(tmp_path), "--run_name", "a"]
    assert main.main([*words, *QUICK, "--quiet"]) == 0
    new = {"case": "1001.10", "phone": "+4930123456", "dose": "-2,50", "age": "050", "@note": "=SUM(A1)"}
    capsys.readouterr()
    assert predict.main([str(tmp_path / "a"), str(save(tmp_path / "new.csv", pd.DataFrame([new] * 2), ";"))]) == 0
    header, row, _ = csv.reader(io.StringIO(capsys.readouterr().out))
    assert row[:5] == ["1001.10", "+4930123456", "-2,50", "050", "'=SUM(A1)"] and header[4] == "'@note"
    assert header[5:] == [
        "predicted outcome",
        "probability",
        *(f"probability of {one}" for one in ("+ve", "=1+1", "other")),
    ]
    assert row[5] in ("'+ve", "'=1+1", "other") and sum(map(float, row[7:])) == pytest.approx(1, abs=1e-3)
    assert row[6] == max(row[7:])


# ---- leaks


def test_groups_stay_together_also_in_the_cache_and_are_named_across_a_given_split(tmp_path):
    visits = make_visits("city")
    save(tmp_path / "rows.csv", visits)
    for _ in range(2):
        data = load_dataset("table", tmp_path / "rows.csv", cache_dir=tmp_path / "cache", group_column="city")
    assert [len(set(WHO[rows])) for rows in list_parts(data)] == [43, 5, 12] and data.inputs_n.shape[2] == 4
    data = read(tmp_path, visits.assign(split=np.resize(["train", "train", "test"], 300)), group_column="city")
    assert has_note(data, "100 test rows have the same city") and get_kinds(data)["split"] == "split"


@pytest.mark.parametrize("make_copy", [
    lambda ill: ill * 1, lambda ill: np.where(ill, "yes", ""), lambda ill: ill.map({True: "krank", False: "gut"})[9:],
    lambda ill: 1 * (ill ^ (ill.index == 7)),
], ids=["flag", "tick", "gaps", "slip"])  # fmt: skip
def test_a_copy_of_the_label_is_no_input_and_does_not_move_the_split(tmp_path, make_copy):
    people = make_people(300)
    people["later"] = make_copy(people.outcome == "ill")
    data = read(tmp_path, people)
    assert get_kinds(data)["later"] == "left out" and has_note(data, "copy the label") and not has_note(data, "alone")
    declared = read(tmp_path, people, category_columns=("later",))
    assert get_kinds(declared)["later"] == "category" and declared.test_sources == data.test_sources


def test_a_copy_of_a_regression_target_is_no_input_but_a_close_measurement_is(tmp_path):
    cost = np.random.default_rng(0).lognormal(7, 0.5, ROWS).round(2)
    offer = cost * np.random.default_rng(1).normal(1, 0.02, ROWS)
    people = make_people(cost=cost, cents=100 * cost, log=np.log1p(cost).round(3), offer=offer)
    data = read(tmp_path, people, label_column="cost")
    assert [one["name"] for one in data.reading["columns"]] == ["age", "outcome", "offer"]


@pytest.mark.parametrize("usage", [300, 20])
def test_an_earlier_value_is_an_input_but_a_rounded_copy_is_not(tmp_path, usage):
    draw = np.random.default_rng(0)
    earlier = draw.uniform(1000, 90000, ROWS).round()
    meter = (earlier + draw.uniform(0, usage, ROWS)).round()
    people = make_people(meter=meter, earlier=earlier, joules=[f"{3.6e6 * one:.4g}" for one in meter])
    people["tons"] = (meter * 0.00038).round(2)
    people.loc[5, "tons"] += 0.05
    data = read(tmp_path, people, label_column="meter")
    assert [one["name"] for one in data.reading["columns"]] == ["age", "outcome", "earlier"]


def test_a_strong_predictor_and_the_only_input_stay(tmp_path):
    people = make_people(300)
    people["test"] = (people.outcome == "ill") ^ (people.index % 25 == 0)
    assert get_kinds(read(tmp_path, people))["test"] == "number"
    assert has_note(read(tmp_path, people[["outcome"]].assign(later=people.outcome)), "later alone tells outcome")


@pytest.mark.parametrize("make_copy", [
    lambda ill: 9 * ill + np.random.default_rng(0).random(ROWS),
    lambda ill: np.where(ill, np.random.default_rng(0).choice(["A", "B", "C"], ROWS), "home"),
    lambda ill: np.where(ill, np.random.default_rng(0).random(ROWS), np.nan),
], ids=["measurement", "ward", "gaps"])  # fmt: skip
def test_a_column_that_gives_the_class_away_is_named(tmp_path, make_copy):
    people = make_people()
    assert has_note(
        read(tmp_path, people.assign(later=make_copy(people.outcome == "ill"))), "later alone tells outcome"
    )


@pytest.mark.slow
def test_a_column_that_gives_the_value_away_is_named_and_good_ones_are_not(tmp_path):
    draw = np.random.default_rng(0)
    people = make_people(600, sex=["f", "m"], city=[f"city {k}" for k in range(37)])
    people["cost"] = (100 * people.age + draw.normal(0, 400, 600)).round(2)
    for label in ("cost", "outcome"):
        data = read(tmp_path, people, label_column=label)
        assert not has_note(data, "alone") and data.group_n is None
    assert has_note(read(tmp_path, people.assign(tax=-np.sqrt(people.cost).round(3)), label_column="cost"), "tax alone")
