"""A small owner costs the team nothing, and names only the categories that five persons have."""

import numpy as np
import pandas as pd
import pytest

from decentralized.peers.team_file import read_team
from decentralized.utils.errors import UsageError
from decentralized.visualization.report import write_report
from tests.peers.teams import SmallTeam, make_patients

pytestmark = pytest.mark.filterwarnings("ignore:the model always gives the same prediction")
DIAGNOSES = np.array("angina asthma burn colitis eczema fracture gout hernia otitis sepsis stroke ulcer".split())


def agree(folder, tables, flags=""):
    return SmallTeam(folder, tables, f"--model mlp --epochs 1 {flags}", has_scores=False).simulate().job


def list_columns(job):
    return {column["name"]: column for column in job.dataset.reading["columns"]}


@pytest.mark.slow
@pytest.mark.parametrize("rows, is_kept", [(12, True), (110, False)])
def test_a_column_is_an_identifier_only_by_the_guess_of_a_large_owner(tmp_path, rows, is_kept):
    bonn = make_patients(0, 120).assign(diagnosis=np.resize(DIAGNOSES, 120))
    graz = make_patients(1, rows).assign(diagnosis=[*DIAGNOSES, *(f"rare {k}" for k in range(rows - 12))])
    job = agree(tmp_path, [bonn, graz])
    assert ("diagnosis" in list_columns(job)) == is_kept
    assert any("identifier at graz: to keep it" in note for note in job.dataset.notes) != is_kept


@pytest.mark.slow
@pytest.mark.parametrize("rows, sizes", [(20, (14, 2, 4)), (6, (4, 1, 1)), (3, (1, 1, 1))])
def test_a_few_whole_prices_are_regression_targets_as_at_the_others(tmp_path, rows, sizes):
    tables = [make_patients(0, 100), make_patients(1, rows)]
    job = agree(tmp_path, [table.assign(label=(100 * table.pulse).round().astype(int)) for table in tables])
    outline = job.outlines[1]
    assert job.dataset.task.kind == "regression"
    assert (outline.train, outline.val, outline.test) == sizes


@pytest.mark.slow
def test_an_owner_whose_rows_all_have_different_classes_holds_out_only_its_shares(tmp_path):
    tables = [make_patients(k, rows).assign(label=np.resize(DIAGNOSES, rows)) for k, rows in enumerate((120, 10))]
    outline = agree(tmp_path, tables).outlines[1]
    assert (outline.train, outline.val, outline.test) == (7, 1, 2)


@pytest.mark.slow
def test_two_rows_are_refused_with_the_number_that_is_needed(tmp_path):
    with pytest.raises(UsageError, match="graz: .*needs three at least"):
        agree(tmp_path, [make_patients(0), make_patients(1, 2)])


@pytest.mark.slow
def test_findings_that_an_owner_never_has_are_known_to_be_absent(tmp_path):
    bonn = make_patients(0).drop(columns="label")
    bonn = bonn.assign(old=(bonn.age > 50).astype(int), fast=(bonn.pulse > 70).astype(int))
    graz = make_patients(1, 15).drop(columns="label").assign(old=0, fast=0)
    job = agree(tmp_path, [bonn, graz], "--label_column old,fast")
    assert job.dataset.targets_n[job.shares[1].train_ids].unique().tolist() == [0]


@pytest.mark.slow
def test_a_category_is_named_only_if_five_persons_have_it(tmp_path):
    def make_visits(k):
        person = np.arange(240) // 6
        town = np.where(person < 30, np.where(person % 2, "Ulm", "Jena"), pd.Series(person).map("Hamlet {}".format))
        return make_patients(k, 240).assign(patient=[f"p{one}" for one in person], town=town)

    job = agree(tmp_path, [make_visits(0), make_visits(1)], "--group_column patient")
    assert list_columns(job)["town"]["values"] == ["jena", "ulm"]


@pytest.mark.parametrize(
    "right, wrong, line_offset",
    [('"epochs": 3', '"epochs": three', 0), ('"epochs"', '"epohcs"', 0), ('"has_scores": true', '"has_scores": 7', 0),
     ('"skip_after": null,', '"skip_after": null', 1), ('"address"', '"adress"', 0)],
)  # fmt: skip
def test_a_typing_error_in_a_team_file_names_its_line(tmp_path, right, wrong, line_offset):
    path = SmallTeam(tmp_path, [tmp_path, tmp_path], "--epochs 3").team.path
    text = path.read_text().replace('"epochs": 3.0', '"epochs": 3')
    line = text[: text.index(right)].count("\n") + 1 + line_offset
    path.write_text(text.replace(right, wrong, 1))
    with pytest.raises(UsageError, match=rf"line {line}\b"):
        read_team(path)


@pytest.mark.slow
@pytest.mark.parametrize("rows", [3, 15])
def test_a_real_owner_with_few_rows_of_one_class_trains_and_is_scored(tmp_path, rows):
    tables = [make_patients(0, 100), make_patients(1, rows).assign(label="well")]
    team = SmallTeam(tmp_path, tables, "--model mlp --epochs 3")
    team.finish("train", "score", flags={"compare_alone": True})
    assert len(team.read_models()) == 1
    assert np.isfinite(team.read_scores()).all()
    assert (team.runs[1].read_label_check() is not None) == (rows == 15)
    assert "graz is one of the owners" in write_report(team.runs[1].path).read_text()


@pytest.mark.slow
def test_corrected_and_left_out_values_do_not_count_in_the_scaling(tmp_path):
    tables = [make_patients(k).assign(label=lambda table: table.pulse / 2) for k in range(2)]
    tables[0].loc[:5, "label"] = 90000.0
    rows = [f'"bonn.csv, line {i + 2}",90000,35,{"yes" if i % 2 else ""}' for i in range(6)]
    (tmp_path / "corrections.csv").write_text("\n".join(["source,label,suggested,leave_out", *rows]))
    team = SmallTeam(tmp_path, tables, "--model mlp --epochs 2")
    team.own_flags = {0: {"corrections": str(tmp_path / "corrections.csv")}}
    task = team.finish("train")[1].job.dataset.task
    assert task.mean_C[0] == pytest.approx(35, abs=2)
    assert len(team.read_models()) == 1


@pytest.mark.slow
def test_tiny_labels_are_learned_like_usual_ones(tmp_path):
    errors = []
    for unit in (1, 1e-16):
        tables = [make_patients(k).assign(label=lambda table, unit=unit: unit * table.age / 9) for k in range(2)]
        team = SmallTeam(tmp_path / str(unit), tables, "--epochs 3 --label_kind value", has_scores=False)
        errors.append(team.simulate().ending.team_value / unit)
    assert errors[1] == pytest.approx(errors[0], rel=0.01)
