"""Headers of several rows are joined, in training and in prediction; tables that only look so keep their rows."""

import csv
import io

import numpy as np
import pandas as pd
import pytest
import torch

from decentralized import main
from decentralized.data.core.arrays import ReadOptions
from decentralized.extras.tables.feature_table import encode_table, table
from decentralized.extras.tables.files.headers import name_table
from decentralized.extras.tables.files.table_files import read_table
from decentralized.extras.texts.text_files import read_texts
from decentralized.training import predict
from decentralized.utils.errors import UsageError

MEALS = ["Breakfast", "Lunch", "Dinner"]
COOKS = [
    ["RespondentID", "Do you cook?", "Which meals do you cook?", "", "", "Gender", "Age"],
    ["", "Response", *MEALS, "Response", "Response"],
]
# The first row is less than half full, so it looks like a title.
MANY_OPTIONS = [
    ["RespondentID", "Cooks", "", "", "Orders", "", "", "Skips", "", "", "Gender"],
    ["", *MEALS, *MEALS, *MEALS, "Response"],
]


def write_rows(file, rows):
    with open(file, "w", newline="") as opened:
        csv.writer(opened).writerows(rows)
    return file


def make_answers(header, count=40):
    draw = np.random.default_rng(0)
    options = {"Gender": ["Male", "Female"], "Do you cook?": ["Yes", "No"], "Age": ["18-29", "30-44"]}
    columns = [options.get(title, [subtitle, ""]) for title, subtitle in zip(*header, strict=True)][1:]
    return [[3292000000 + 977 * k, *(draw.choice(cells) for cells in columns)] for k in range(count)]


def name_rows(folder, rows, wanted=(), **options):
    return name_table(read_table(write_rows(folder / "rows.csv", rows)), wanted, **options)


@pytest.mark.parametrize(("header", "features"), [
    (COOKS, ["Do you cook?", *MEALS, "Age"]),
    (MANY_OPTIONS, [f"{title}: {meal}" for title in ("Cooks", "Orders", "Skips") for meal in MEALS]),
], ids=["full", "sparse"])  # fmt: skip
def test_a_survey_is_read_without_its_second_row(tmp_path, header, features):
    answers = make_answers(header)
    data = table(write_rows(tmp_path / "survey.csv", header + answers), ReadOptions(label_column="Gender"))
    assert data.task.names == ("Female", "Male")
    assert [column["name"] for column in data.reading["columns"]] == features
    assert len(data.sources) + len(data.test_sources) == 40
    assert "survey.csv: the header has 2 rows, from line 1 on, which are joined" in data.notes

    line = int(data.sources[0].rpartition(" ")[2])
    new_file = write_rows(tmp_path / "new.csv", [*header, answers[line - 3]])
    new, inputs, _ = encode_table(new_file, data.reading)
    assert new.line_R.tolist() == [3]
    assert torch.equal(inputs[0], data.inputs_n[0])


@pytest.mark.slow
def test_predict_answers_each_respondent(tmp_path, capsys):
    file = write_rows(tmp_path / "survey.csv", MANY_OPTIONS + make_answers(MANY_OPTIONS, 80))
    flags = ["--epochs", "1", "--num_workers", "2", "--partition", "iid", "--no-plots", "--no-compare_alone"]
    flags += ["--dataset_path", str(file), "--label_column", "Gender", "--results_dir", str(tmp_path)]
    assert main.main([*flags, "--run_name", "run"]) == 0
    capsys.readouterr()
    assert predict.main([str(tmp_path / "run"), str(file)]) == 0
    predictions = pd.read_csv(io.StringIO(capsys.readouterr().out))
    assert predictions["RespondentID"].tolist() == [3292000000 + 977 * k for k in range(80)]
    assert set(predictions["predicted Gender"]) <= {"Female", "Male"}


QUALTRICS = [["StartDate", "Progress", "Q1"], ["Start Date", "Progress", "Do you smoke?"]]
IMPORT_IDS = ['{"ImportId":"startDate","timeZone":"UTC"}', '{"ImportId":"progress"}', '{"ImportId":"QID1"}']
SMOKERS = [[f"2024-03-{1 + k:02} 10:00:00", 100 - k, ["yes", "no"][k % 2]] for k in range(20)]
NUMBERS = [[f"P{k}", 120 + k, 80 - k, 3 * k, 7 * k % 5] for k in range(20)]


@pytest.mark.parametrize(("header", "body", "names"), [
    ([*QUALTRICS, IMPORT_IDS], SMOKERS, QUALTRICS[0]),
    (QUALTRICS, SMOKERS, QUALTRICS[0]),
    ([["id", "Left", "", "Right", ""], ["", "min", "max", "min", "max"]], NUMBERS,
     ["id", "Left: min", "Left: max", "Right: min", "Right: max"]),
    ([["Study 7"], ["id", "Pressure", "", "Blood", ""], ["", "upper", "lower", "iron", "sugar"]], NUMBERS,
     ["id", "upper", "lower", "iron", "sugar"]),
    ([["shop", "Sales", "", "Costs", ""], ["", 2019, 2020, 2019, 2020]], NUMBERS,
     ["shop", "Sales: 2019", "Sales: 2020", "Costs: 2019", "Costs: 2020"]),
    ([["", "a", "a", "b", "b"], ["", "mean", "max", "mean", "max"], ["id", "", "", "", ""]], NUMBERS,
     ["id", "a: mean", "a: max", "b: mean", "b: max"]),
], ids=["qualtrics", "qualtrics without ids", "merged", "title", "years", "pandas"])  # fmt: skip
@pytest.mark.parametrize(("count", "is_new"), [(20, False), (1, True)])
@pytest.mark.fast_cases(4)
def test_other_exports_are_joined(tmp_path, header, body, names, count, is_new):
    found = name_rows(tmp_path, header + body[:count], names if is_new else (), is_new=is_new)
    assert list(found.cells) == names
    assert found.cells.iloc[:, 1].tolist() == [str(row[1]) for row in body[:count]]


@pytest.mark.slow
def test_merged_cells_of_a_sheet_are_joined(tmp_path):
    pytest.importorskip("openpyxl")
    columns = pd.MultiIndex.from_product([["Left", "Right"], ["min", "max"]])
    frame = pd.DataFrame([row[1:] for row in NUMBERS], pd.Index([row[0] for row in NUMBERS], name="id"), columns)
    frame.to_excel(tmp_path / "eyes.xlsx")
    found = name_table(read_table(tmp_path / "eyes.xlsx"))
    assert list(found.cells) == ["id", "Left: min", "Left: max", "Right: min", "Right: max"]
    assert found.cells["Left: min"].tolist() == [str(120 + k) for k in range(20)]
    assert found.types["Left: min"] == "number"


@pytest.mark.parametrize("label", ["sugar", "Blood: sugar"])
def test_a_label_may_be_called_by_its_short_or_its_full_name(tmp_path, label):
    header = [["id", "Pressure", "", "Blood", ""], ["", "upper", "lower", "iron", "sugar"]]
    assert list(name_rows(tmp_path, header + NUMBERS, [label]).cells)[-1] == label


def test_texts_of_a_survey_have_no_class_response(tmp_path):
    header = [["RespondentID", "Why?", "Happy"], ["", "Open-Ended Response", "Response"]]
    answers = [[k, f"because of reason number {k}", ["yes", "no"][k % 2]] for k in range(30)]
    file = write_rows(tmp_path / "survey.csv", header + answers)
    found = read_texts(file, ReadOptions(text_column="Why?", label_column="Happy"))
    assert sorted(sample.label for sample in found.samples) == ["no"] * 15 + ["yes"] * 15


TRIAL = [[["Response", "No response"][k % 2], ["a", "b"][k % 3 == 0], 30 + k] for k in range(20)]


@pytest.mark.parametrize("rows", [
    [["effect", "arm", "age"], *TRIAL],
    [["effect", "", "age"], *TRIAL],
    [["effect", "arm", "age"], ["Relapse", "c", 77], *TRIAL],
    [["id", "a", "b", "c", "d"], ["P99", "refused", "refused", "refused", "refused"], *NUMBERS],
    [["id", "a", "b", "c", "d"], ["", "mmHg", "kg", "cm", "years"], *NUMBERS],
    [["", "Pressure", "", "Blood", ""], ["id", "a", "b", "c", "d"], *NUMBERS],
    [["Author:", "Smith"], ["", "a", "b", "c", "d"], *NUMBERS],
    [["Site", "Bonn", "Ward"], [], ["", "a", "b", "c", "d"], *NUMBERS],
    NUMBERS,
], ids=["response", "no name", "rare", "refused", "units", "groups", "author", "apart", "no header"])  # fmt: skip
@pytest.mark.parametrize("is_new", [False, True])
@pytest.mark.fast_cases(3)
def test_tables_that_only_look_so_keep_one_row_of_names(tmp_path, rows, is_new):
    table, unjoined = (name_rows(tmp_path, rows, is_new=is_new, may_join=may_join) for may_join in (True, False))
    assert table.cells.equals(unjoined.cells)
    assert table.notes == unjoined.notes


def test_a_question_that_is_asked_twice_is_refused(tmp_path):
    rows = [["Why?", "Age", "Why?"], ["Response"] * 3, *TRIAL[1::2]]
    with pytest.raises(UsageError, match=r"header has several rows: the column 'Why\?' is duplicated"):
        name_rows(tmp_path, rows)
