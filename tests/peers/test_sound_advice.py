"""What an owner is told is true, and can be followed."""

import re
import warnings

import numpy as np
import pytest

from decentralized.data import cache_command
from decentralized.extras.export.model_notes import describe_outputs
from decentralized.extras.personal.personal_files import personalize_model
from decentralized.peers.officer_page import write_officer_page
from decentralized.peers.owner_folder import keep_warnings
from decentralized.peers.owner_run import Choices, read_owner
from decentralized.peers.page import describe_result
from decentralized.peers.private.codebook import read_codebook
from decentralized.peers.private.codebook_draft import draft_codebook
from decentralized.storage.run_files import read_summary, write_json
from decentralized.storage.run_result import Metric
from decentralized.training.prediction.trained_model import open_model
from decentralized.training.storage.checkpoint import count_bytes, snapshot
from decentralized.visualization.reading.own_table import MODELS, advise_owner, measure_row
from decentralized.visualization.report import write_report
from tests import ROOT
from tests.peers.private.private_teams import make_table_team
from tests.peers.teams import SmallTeam, make_patients, write_images

pytestmark = pytest.mark.filterwarnings("ignore:the model always gives the same prediction")


@pytest.mark.slow
def test_a_team_leaves_out_its_names_and_shares_its_codes(tmp_path):
    tables = [make_patients(k).assign(city="AB"[k], beds=120 + k, scanner="XY"[k]) for k in range(2)]
    tables[0].loc[3, "city"] = ""
    tables[0].loc[0, "pulse"] = -1  # too rare to be found here
    tables[1].loc[:5, "pulse"] = -1
    team = SmallTeam(tmp_path, tables, "--model mlp --category_columns scanner --protocol scaffold")
    owner = team.finish()[0]
    data = owner.job.dataset
    columns = {column["name"]: column for column in data.reading["columns"]}
    assert list(columns) == ["age", "pain", "pulse", "scanner"] and columns["pulse"]["absent"] == ["-1"]
    assert data.inputs_n.isnan().sum() + data.test_inputs_m.isnan().sum() == 1
    assert re.search("constant at each owner.*left out: city, beds", "\n".join(data.notes))
    assert owner.fleet.extra
    assert count_bytes(owner.fleet) == sum(tensor.nbytes for tensor in snapshot(owner.fleet).values())


@pytest.mark.parametrize("counts, is_constant, words", [
    ([30, 10], False, "use the personal model"), ([36, 4], False, "a class has fewer than 5"),
    ([40], False, "a class has fewer than 5"), ([20, 19, 1], False, "a class has fewer than 5"),
    ([10, 30], True, "no model is recommended"),
])  # fmt: skip
def test_a_recommendation_needs_each_class_and_different_answers(counts, is_constant, words):
    labels_m = np.repeat(range(len(counts)), counts)
    tests = {"label": labels_m, "known": np.ones(40)}
    for model in MODELS:
        tests[f"{model}_loss"] = np.linspace(0.1, 0.5, 40) + (model != "personal")
        tests[f"{model}_score"] = 1.0 * (labels_m == 1) if is_constant else np.ones(40)
    assert words in advise_owner(measure_row("a", "network", tests, np.arange(40), Metric("accuracy"))).sentence


@pytest.mark.slow
@pytest.mark.personal_models
def test_the_report_and_the_exports_of_a_private_owner(tmp_path):
    team = make_table_team(tmp_path, [make_patients(k, 150).assign(patient=range(150), pain="mild") for k in range(2)])
    run = team.runs[0]
    run.path.mkdir(parents=True)
    with pytest.warns(UserWarning), keep_warnings(run.path):
        warnings.warn("an early warning", stacklevel=1)
    team.finish(flags={"personal": True})
    write_json(run.stage1.summary_path, read_summary(run.stage1) | {"constant_answer": "sick"})
    page = write_report(run.path).read_text(encoding="utf-8")
    assert "An early warning" in page and "do not differ in pain" in page
    assert "same prediction (sick)" in page and "--epochs" not in page
    assert len(describe_result(run)[0]) <= 12

    model = open_model(run.path)
    assert describe_outputs(model)["privacy"].startswith("private: epsilon 3")
    assert describe_outputs(personalize_model(model, run.path, "bonn"))["privacy"].startswith("not private")


def test_the_officer_reads_both_epsilons(tmp_path):
    page = write_officer_page(make_table_team(tmp_path).team, None, None, tmp_path / "page.html").read_text("utf-8")
    assert "adding or removing one person" in page and "counts as both, and has epsilon 6.71" in page


@pytest.mark.slow
def test_the_command_of_the_manual_erases_decoded_data(tmp_path, monkeypatch, capsys):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    folder = write_images(tmp_path / "images", "ab")
    read_owner(SmallTeam(tmp_path, [folder, folder]).team, Choices(str(folder)))
    assert cache_command.main(["--clear"]) == 0 and "decoded data sets remain" in capsys.readouterr().out
    [flags] = set(re.findall("decentralized cache (.*?)`", (ROOT / "docs/manual/peers-it.md").read_text("utf-8")))
    assert cache_command.main(flags) == 0
    assert not any(path.is_file() for path in (tmp_path / "cache").rglob("*"))


def test_the_lists_of_a_codebook_need_no_bars(tmp_path):
    rows = ['pain,category,,,"no; yes, mild",', 'ward,category,,,"a, b|c",', 'age,number,0,90,,"-9, -99"']
    path = tmp_path / "codebook.csv"
    path.write_text("\n".join(["column,kind,low,high,values,missing", *rows, 'y,classes,,,"0,1",']))
    with pytest.warns(UserWarning, match="is read as"):
        codebook = read_codebook(path)
    lists = [column.values + column.missing for column in codebook.columns]
    assert lists == [["no", "yes, mild"], ["a, b", "c"], ["-9", "-99"]] and codebook.classes == ["0", "1"]


def test_a_drafted_codebook_lists_a_code_as_missing(tmp_path):
    (tmp_path / "rows.csv").write_text("pulse,label\n61,no\n-999,yes\n85,no\n72,yes\n")
    draft_codebook(tmp_path / "rows.csv", tmp_path / "codebook.csv", None, None, (), ())
    [pulse] = read_codebook(tmp_path / "codebook.csv").columns
    assert pulse.missing == ["-999"] and pulse.low >= 0


@pytest.mark.slow
def test_one_owners_code_does_not_erase_the_values_of_another(tmp_path):
    adults, children = make_patients(0), make_patients(1)
    adults["weight"] = 90 + np.arange(len(adults)) % 20
    children["weight"] = 5 + np.arange(len(children)) % 30
    children.loc[:5, "weight"] = 99
    owners = SmallTeam(tmp_path, [adults, children], "--model mlp").finish()
    data = [owner.job.dataset for owner in owners]
    assert [int(one.inputs_n.isnan().sum() + one.test_inputs_m.isnan().sum()) for one in data] == [0, 6]
