"""The codebook: its file, its checks, and the draft."""

import dataclasses
import json
import math
import subprocess
import sys

import pytest

from decentralized.peers.private.codebook import Codebook, CodedColumn, check_codebook, read_codebook
from decentralized.peers.private.codebook_draft import draft_codebook, round_range
from decentralized.storage.checked_json import Record
from decentralized.utils.errors import UsageError

FILE = """column,kind,low,high,values,notation,unit,missing
patient,group,,,,,,
weight,number,0.5,250,,comma,KG,-999|unknown
pain,category,,,'-|mild| severe ,,,
note,left out,,,,,,
disease,classes,,,no|yes,,,
"""
WEIGHT = CodedColumn("weight", "number", 0.5, 250, mark=",", unit="kg", missing=["-999", "unknown"])
PAIN = CodedColumn("pain", "category", values=["-", "mild", "severe"])
CODEBOOK = Codebook([WEIGHT, PAIN], "disease", ["no", "yes"], "patient")
HEART = """id,age,sex,pain,cholesterol,fasting,depression,seen,disease
1,63,Male,typical angina,233,True,2.3,03/04/21,no
2,41,Female,asymptomatic,,False,0,05/06/21,yes
3,55,male,non-anginal,286,False,1.5,01/02/21,no
"""


def write_file(folder, text, name="codebook.csv", encoding="utf-8"):
    (folder / name).write_bytes(text.encode(encoding))
    return folder / name


def draft(folder, text, label="disease", group=None, ignored=(), categories=(), encoding="utf-8"):
    table = write_file(folder, text, "rows.csv", encoding)
    return draft_codebook(table, folder / "codebook.csv", label, group, ignored, categories)


def test_a_codebook_is_read_and_survives_the_team_file(tmp_path):
    assert read_codebook(write_file(tmp_path, FILE)) == CODEBOOK
    stored = json.loads(json.dumps(dataclasses.asdict(CODEBOOK)))
    assert Record("team.json", stored).convert(Codebook) == CODEBOOK


def test_a_codebook_is_read_as_a_german_spreadsheet_saves_it(tmp_path):
    text = FILE.replace(",", ";").replace("0.5", "0,5").replace("low", "Low").replace("\n", "\r\n")
    assert read_codebook(write_file(tmp_path, text, encoding="utf-16")) == CODEBOOK
    with pytest.raises(UsageError, match="high can be read in two ways: write 1250 or 1.2500"):
        read_codebook(write_file(tmp_path, text.replace("250", "1.250")))


@pytest.mark.parametrize(("old", "new", "message"), [
    ("disease,classes", "disease,value", "line 6 .*not regression targets"),
    ("disease,classes", "disease,finding", "not multi-label targets"),
    ("note,left out", "note,date", "reads no dates"),
    ("note,left out", "note,", "the kind is empty"),
    ("note,left out", "note,numbr", "Did you mean 'number'"),
    ("note,left out", "note,classes", "exactly one row of the kind classes, but has 2"),
    ("note,left out", "note,group", "2 rows of the kind group"),
    ("0.5,250", ",250", r"line 3 \(weight\): a number needs a range: fill in low"),
    ("0.5,250", "0.5,much", "high is 'much', which is not a number"),
    ("comma", "dmy", "unknown notation"),
    ("KG", "10^9/l", "cannot be read as a unit"),
    ("column,kind", "name,kind", "has no column 'column'"),
])  # fmt: skip
def test_a_wrong_file_is_refused_in_a_line(tmp_path, old, new, message):
    with pytest.raises(UsageError, match=message):
        read_codebook(write_file(tmp_path, FILE.replace(old, new)))


def change_weight(**changes):
    return {"columns": [dataclasses.replace(WEIGHT, **changes)]}


@pytest.mark.parametrize(("changes", "message"), [
    (change_weight(low=math.nan), "must be numbers"),
    (change_weight(high=1e30), "must be numbers"),
    (change_weight(low=250), "must be less than high"),
    (change_weight(low=249.9999999), "too close together"),
    (change_weight(kind="date"), "must be number or category"),
    (change_weight(mark=";"), "a point or a comma"),
    (change_weight(values=["a"]), "no values"),
    (change_weight(kind="category"), "needs its values"),
    (change_weight(kind="category", values=["1", "1.0"]), "'1.0' is listed twice"),
    (change_weight(kind="category", values=["Unknown"]), "both as a value and as missing"),
    (change_weight(kind="category", values=list(map(str, range(2001)))), "more than the limit of 2,000"),
    (change_weight(name="Disease"), "'Disease' is listed twice"),
    (change_weight(name=" "), "a column has no name"),
    (change_weight(name="a\x1b[2J"), "control character"),
    ({"columns": []}, "has no feature"),
    ({"classes": ["yes"]}, "list from 2 to 1,000 classes"),
    ({"classes": ["yes", "YES"]}, "listed twice"),
    ({"group": "pain"}, "listed twice"),
])  # fmt: skip
def test_an_edited_team_file_is_refused_in_a_line(changes, message):
    with pytest.raises(UsageError, match=message):
        check_codebook(dataclasses.replace(CODEBOOK, **changes))


@pytest.mark.slow
def test_the_codebook_loads_no_pytorch():
    program = "import sys, decentralized.peers.private.codebook; print('torch' in sys.modules)"
    assert subprocess.run([sys.executable, "-c", program], capture_output=True, text=True).stdout == "False\n"


def test_three_rows_give_a_usable_draft(tmp_path):
    lines = draft(tmp_path, HEART)
    assert read_codebook(tmp_path / "codebook.csv") == Codebook([
        CodedColumn("age", "number", 10, 90),
        CodedColumn("sex", "category", values=["Female", "Male"]),
        CodedColumn("pain", "category", values=["asymptomatic", "non-anginal", "typical angina"]),
        CodedColumn("cholesterol", "number", 180, 340),
        CodedColumn("fasting", "number", 0, 1),
        CodedColumn("depression", "number", 0, 5),
    ], "disease", ["no", "yes"])  # fmt: skip
    assert lines[2].split() == ["age", "number", "10", "to", "90"]
    assert "dates are not supported" in lines[8]
    assert "Never draft a codebook from real rows" in lines[-1]


@pytest.mark.filterwarnings("ignore:the codebook lists only one value")
@pytest.mark.filterwarnings("ignore:.* is not Unicode")
def test_messy_rows_give_a_usable_draft(tmp_path):
    text = (
        "Made-up rows;;;;;;;\r\n\r\nPatient;Last name;Größe;Price;Zip;Sign;Ward;Outcome\r\n"
        "A1;Meier;1,85 m;1.200,50 €;53111;=a;x;1,0\r\nA1;Meier;n/a;80 €;10115;b|c;y;1\r\nB2;Öz;1,6 m;?;53111;=a;x;1\r\n"
    )
    draft(tmp_path, text, label=None, group="patient", ignored=["ward"], categories=["zip"], encoding="cp1252")
    assert read_codebook(tmp_path / "codebook.csv") == Codebook([
        CodedColumn("Größe", "number", 1.3, 2.1, unit="m"),
        CodedColumn("Price", "number", 0, 3000, unit="€"),
        CodedColumn("Zip", "category", values=["10115", "53111"]),
        CodedColumn("Sign", "category", values=["=a"]),
    ], "Outcome", ["0", "1"], "Patient")  # fmt: skip
    assert ",'=a," in (tmp_path / "codebook.csv").read_text(encoding="utf-8")


def test_a_draft_says_what_it_still_lacks(tmp_path):
    lines = draft(tmp_path, "age,disease\n30,flu\n47,flu\n")
    assert "not usable yet" in lines[-3] and "classes, not 1" in lines[-3]


def test_a_draft_overwrites_nothing_and_refuses_regression(tmp_path):
    with pytest.raises(UsageError, match="not regression targets"):
        draft(tmp_path, HEART, label="depression")
    edited = write_file(tmp_path, FILE)
    with pytest.raises(UsageError, match="exists already"):
        draft(tmp_path, HEART)
    assert edited.read_text(encoding="utf-8") == FILE


@pytest.mark.parametrize(("least", "largest", "expected"), [
    (29, 77, (20, 90)), (0, 1, (0, 1)), (0, 0, (0, 1)), (5, 5, (4, 6)), (-2.6, 6.2, (-4, 8)), (3, 900, (0, 1000)),
])  # fmt: skip
def test_ranges_are_rounded_outwards(least, largest, expected):
    assert round_range(least, largest, margin=0.1) == pytest.approx(expected)
