"""Names of persons never leave an owner, and all owners agree on which columns copy the label."""

import numpy as np
import pandas as pd
import pytest

from decentralized.peers.__main__ import main
from decentralized.peers.exchange.pools import Disagreement, LocalPool
from decentralized.utils.errors import UsageError
from tests.extras.tables.columns.test_persons import DRINKS, UNKNOWN_NAMES
from tests.peers.teams import SmallTeam, make_patients

pytestmark = [
    pytest.mark.usefixtures("bare_results"),
    pytest.mark.filterwarnings("ignore:the model always gives the same prediction"),  # after so few rounds
]
FLAGS = "--model mlp --epochs 1"


def make_visits(k, names, header="name"):
    """Return eight visits of each of these patients."""
    patients = make_patients(k, len(names)).assign(**{header: names})
    visits = patients.loc[patients.index.repeat(8)].reset_index(drop=True)
    return visits.assign(pulse=make_patients(k, len(visits)).pulse, ward=np.resize(["east", "west"], len(visits)))


def list_inputs(job):
    return [column["name"] for column in job.dataset.reading["columns"]]


def agree(folder, tables, flags=""):
    return SmallTeam(folder, tables, f"{FLAGS} {flags}", has_scores=False).simulate().job


@pytest.mark.slow
def test_no_message_and_no_model_has_a_name_even_if_only_one_owner_recognizes_the_column(tmp_path):
    team = SmallTeam(tmp_path, [make_visits(0, UNKNOWN_NAMES[:25]), make_visits(1, UNKNOWN_NAMES[25:29])], FLAGS)
    sent = []
    bonn, _ = team.finish("train", watch=lambda k, moment, place, messages, senders: sent.extend(messages.values()))
    content = b"".join([*sent, *team.read_models()]).lower()
    assert b"east" in b"".join(sent) and not any(name.lower().encode() in content for name in UNKNOWN_NAMES)
    data = bonn.job.dataset
    ages = [data.inputs_n[bonn.job.train_ids], data.inputs_n[bonn.job.val_ids], data.test_inputs_m]
    assert sum(len(part[:, 0, 0].unique()) for part in ages) <= 25  # each patient is in one part


def test_a_declared_column_of_names_stays(tmp_path):
    tables = [make_visits(k, UNKNOWN_NAMES[k:12:2]) for k in range(2)]
    assert "name" in list_inputs(agree(tmp_path, tables, "--category_columns name"))


@pytest.mark.parametrize(("header", "names"), [("mom", UNKNOWN_NAMES[:6]), ("case_file_id", list(range(6)))])
def test_all_stop_before_values_are_sent_if_one_owner_is_unsure(tmp_path, monkeypatch, header, names):
    shared = []
    monkeypatch.setattr(LocalPool, "share", lambda _, records: shared.extend(records) or dict(enumerate(records)))
    with pytest.raises(Disagreement, match=f"{header} may name persons"):
        agree(tmp_path, [make_visits(0, names, header), make_visits(1, names[:3], header)])
    assert "ward" in repr(shared) and "east" not in repr(shared)


def test_an_owner_with_rare_full_names_is_asked(tmp_path):
    tables = [make_visits(k, UNKNOWN_NAMES[k::2]).drop(columns="age") for k in range(2)]
    with pytest.raises(UsageError, match="'name' may name persons.*new team file"):
        agree(tmp_path, tables)


@pytest.mark.parametrize(("flags", "code"), [("", 2), ("--category_columns mom", 0)])
def test_an_offline_check_announces_only_names_that_would_leave(tmp_path, capsys, flags, code):
    team = SmallTeam(tmp_path, [make_visits(k, UNKNOWN_NAMES[:6], "mom") for k in range(2)], f"{FLAGS} {flags}")
    assert main(["check", team.team.path, "--offline", "--dataset_path", team.paths[0]]) == code
    output = capsys.readouterr().err
    assert "categories of ward" in output
    assert ("categories of mom" not in output) == ("error: mom may name persons" in output) == bool(code)


def test_a_header_that_names_things_stops_no_team(tmp_path):
    assert "product" in list_inputs(agree(tmp_path, [make_visits(k, DRINKS, header="product") for k in range(2)]))


def test_a_category_of_one_person_is_not_sent_and_one_of_several_is(tmp_path):
    tables = [make_visits(k, UNKNOWN_NAMES[k:20:2]) for k in range(2)]
    for table in tables:
        table["contact"] = np.where(table.index < 8, table.name + " junior", table.ward)
    columns = {column["name"]: column for column in agree(tmp_path, tables).dataset.reading["columns"]}
    assert columns["contact"]["values"] == ["east", "west"] and "name" not in columns


def test_a_copy_of_the_label_is_left_out_by_all_unless_the_rows_of_another_owner_refute_it(tmp_path):
    tables = [make_patients(k).assign(alive=lambda rows: rows.label == "well") for k in range(3)]
    tables[0]["flag"] = tables[0].alive
    tables[1]["flag"] = tables[1].pulse > 70
    tables[2] = tables[2][tables[2].alive].assign(flag=True)  # with one class, this owner cannot tell
    assert list_inputs(agree(tmp_path, tables)) == ["age", "pain", "pulse", "flag"]


def test_copied_rows_stay_together_at_an_owner_that_draws_without_classes(tmp_path):
    small = make_patients(0, 24).assign(label=[f"class {k % 12}" for k in range(24)])
    job = agree(tmp_path, [pd.concat([small, small]), make_patients(1)])
    pulses = [job.dataset.inputs_n[job.train_ids], job.dataset.inputs_n[job.val_ids], job.dataset.test_inputs_m]
    parts = [set(part[:, 0, -1].tolist()) & set(small.pulse.astype("float32")) for part in pulses]
    assert sum(map(len, parts)) == len(set.union(*parts)) and all(parts)
