"""Owners agree on classes, columns and scaling as if their data were pooled, or learn who differs and what to do."""

import multiprocessing
import re

import numpy as np
import pandas as pd
import pytest
import torch

from decentralized.data.core.kinds import Images
from decentralized.extras.tables.columns.quantiles import measure_scale
from decentralized.peers.agreement import joint_counts
from decentralized.peers.exchange.pools import Disagreement
from decentralized.peers.links.owner_keys import make_key
from decentralized.peers.team_file import make_team
from decentralized.utils.errors import UsageError
from tests.peers.teams import SmallTeam, make_patients, write_images
from tests.peers.test_typed_commands import run_processes
from tests.released.interrupted_team import find_free_address

pytestmark = [
    pytest.mark.usefixtures("bare_results"),
    pytest.mark.filterwarnings("ignore:the model always gives the same prediction"),  # after so few rounds
]
FLAGS = "--model mlp --epochs 1"


def agree(folder, data, flags=FLAGS, **terms):
    """Return the job of a simulation, whose agreement is that of real owners (test_same_bits.py)."""
    return SmallTeam(folder, data, flags, has_scores=False, **terms).simulate().job


@pytest.mark.slow
def test_each_owner_writes_its_table_in_its_own_way(tmp_path):
    bonn, graz, lyon = (make_patients(k) for k in range(3))
    bonn.insert(0, "patient_id", range(1000, 1000 + len(bonn)))
    graz, lyon["pulse"] = graz[graz.label == "sick"], np.nan
    lyon.loc[:1, "pain"] = "stabbing"
    graz.rename(columns=str.upper).iloc[:, ::-1].to_csv(tmp_path / "commas.csv", sep=";", decimal=",", index=False)
    team = SmallTeam(tmp_path, [bonn, tmp_path / "commas.csv", lyon], f"{FLAGS} --dataset_name table")
    owners = team.finish("train")
    assert len(team.read_models()) == 1 and owners[1].job.dataset.task.names == ("sick", "well")
    age, pain, pulse = owners[0].job.dataset.reading["columns"]
    assert pain["values"] == ["mild", "none at all", "severe"] and pulse["missing"] and not age["missing"]
    ages = [owner.job.dataset.inputs_n[:, 0, 0].numpy() for owner in owners]
    assert set(ages[1]) <= set(graz.age.astype("float32")) and age["scales"] == [
        list(measure_scale([np.concatenate(ages)]))
    ]
    notes = owners[2].job.dataset.notes
    assert any("no owner has at least 5 times get no feature, in the columns pain" in note for note in notes)


@pytest.mark.fast_cases(1)
@pytest.mark.parametrize("change, line", [
    (lambda table: table.drop(columns="pulse"), "the column pulse is at bonn, lyon, but not at graz.*--ignore_columns"),
    (lambda table: table.assign(age=np.where(table.age > 50, "old", "young")),
     r"kind of the column age \(bonn, lyon: number; graz: category\).*--category_columns"),
    (lambda table: table.assign(label=table.pulse),
     r"kind of the labels \(bonn, lyon: classes; graz: regression targets\).*--label_kind"),
    (lambda table: table.rename(columns={"label": "outcome"}),
     r"column to predict \(bonn, lyon: label; graz: outcome\)"),
])  # fmt: skip
def test_a_disagreement_names_the_owners_and_what_settles_it(tmp_path, change, line):
    with pytest.raises(Disagreement, match=line):
        agree(tmp_path, [make_patients(0), change(make_patients(1)), make_patients(2)])


@pytest.mark.slow
def test_all_owners_learn_of_a_disagreement_and_go_on_when_it_is_mended(tmp_path):
    weighed = [
        make_patients(k).assign(weight=lambda table, unit=unit: table.pulse.astype(str) + unit)
        for k, unit in enumerate((" kg", " lb"))
    ]
    team = SmallTeam(tmp_path, weighed, FLAGS)
    assert all("unit of the column weight (bonn: kg; graz: lb)" in str(error) for error in team.run("train"))
    team.write(1, weighed[1].assign(weight=weighed[1].weight.str.replace("lb", "kg")))
    team.finish("train")
    assert len(team.read_models()) == 1


def test_another_version_is_a_disagreement(tmp_path, monkeypatch):
    def switch_version(k, moment, place, messages, senders):
        monkeypatch.setattr("decentralized.__version__", f"0.{k}")

    found = SmallTeam(tmp_path, [make_patients(0), make_patients(1)], FLAGS).run(watch=switch_version)
    assert all("the version (bonn: 0.0; graz: 0.1): install the same" in str(error) for error in found)


def test_what_looks_like_a_slip_is_said(tmp_path):
    graz = make_patients(1).assign(age=lambda table: 12 * table.age)
    graz = graz.replace({"mild": "leicht", "severe": "stark", "none at all": "ohne", "sick": "krank", "well": "gesund"})
    team = SmallTeam(tmp_path, [make_patients(0), graz], f"{FLAGS} --ignore_columns name,pulse")
    notes = "\n".join(team.finish()[1].job.dataset.notes)
    assert "pain is leicht, ohne, stark at graz" in notes and "the label is gesund, krank at graz" in notes
    assert re.search(r"the median of age is about 6\d\d here and \d\d at the other owners", notes)


@pytest.mark.slow
def test_another_unit_is_noticed_by_two_owners_of_one_size_and_no_slip_by_none(tmp_path):
    bonn, graz = (make_patients(k, 60).assign(label=lambda table: 2 * table.pulse) for k in range(2))
    assert not [note for note in agree(tmp_path / "same", [bonn, graz]).dataset.notes if "warning" in note]
    notes = agree(tmp_path / "other", [bonn, graz.assign(label=graz.label / 60, age=12 * graz.age)]).dataset.notes
    slips = {re.sub(r": warning: the median of (\w+) .*", r" \1", note) for note in notes if "warning" in note}
    assert slips == {"bonn age", "graz age", "bonn label", "graz label"}


def test_values_are_standardized_by_those_of_all_owners(tmp_path):
    tables = [
        make_patients(k).assign(label=lambda table, k=k: 1e6 * (k + table.pulse.rank(pct=True))) for k in range(3)
    ]
    data = agree(tmp_path, tables, f"{FLAGS} --lr 0.001").dataset
    values_n = data.targets_n[:, 0, 0].double()
    assert data.task.mean_C == pytest.approx([values_n.mean().item()]) and data.task.is_nonnegative
    assert (
        data.task.std_C == pytest.approx([values_n.std(correction=0).item()])
        and len(data.targets_n[:, 1].unique()) == 1
    )


@pytest.mark.slow
def test_images_get_the_classes_colours_and_scaling_of_all(tmp_path):
    folders = [
        write_images(tmp_path / name, name, seed=k, is_coloured=k == 1) for k, name in enumerate(("bc", "ab", "d"))
    ]
    data = agree(tmp_path, folders).dataset
    assert data.task.names == tuple("abcd") and data.channels == 3
    assert [data.task.names[label] for label in data.targets_n] == [source[0] for source in data.sources]
    assert all(map(torch.equal, (data.mean_C, data.std_C), Images.measure_scaling(data.inputs_n)))

    folders[2] = write_images(tmp_path / "large", "ab", size=9)
    with pytest.raises(Disagreement, match=r"size of images \(bonn, graz: 8x8; lyon: 9x9\).*--image_size"):
        agree(tmp_path / "sizes", folders)
    assert agree(tmp_path / "resized", folders, f"{FLAGS} --image_size 8").samples.shape == (3, 8, 8)
    with pytest.raises(UsageError, match="does not list the class c"):
        agree(tmp_path / "fixed", folders[:2], classes=["b", "a"])
    with pytest.raises(Disagreement, match=r"kind of data \(bonn: images; graz: a table\)"):
        agree(tmp_path / "mixed", [folders[0], make_patients(0)])


@pytest.mark.slow
def test_texts_of_any_length_with_a_tokenizer_from_a_file(tmp_path):
    from decentralized.extras.texts.tokens import Tokenizer

    words = {"good": "fine and lovely", "bad": "awful and broken"}
    (tmp_path / "tokenizer.json").write_text(Tokenizer.learned(words.values(), 300).rules)
    for k in range(2):
        rows = [
            (f"this thing is {words[label]} {'really ' * (k + i % 3)}{i}", label) for i in range(20) for label in words
        ]
        pd.DataFrame(rows, columns=["text", "label"]).to_csv(tmp_path / f"{k}.csv", index=False)
    flags = f"--tokenizer {tmp_path}/tokenizer.json --epochs 2 --layers 1 --width 16 --heads 1"
    team = SmallTeam(tmp_path, [tmp_path / "0.csv", tmp_path / "1.csv"], flags)
    owners, simulated = team.finish("train", "score"), team.simulate()
    assert owners[0].job.samples.shape == owners[1].job.samples.shape and len(team.read_models()) == 1
    assert np.array_equal(team.read_scores(), simulated.scores_n[simulated.job.train_ids].numpy())


def test_yes_and_no_in_two_spellings_are_a_disagreement(tmp_path):
    spellings = {"sick": "yes", "well": "no"}, {"sick": "1", "well": "0"}
    tables = [make_patients(k).replace(words) for k, words in enumerate(spellings)]
    with pytest.raises(Disagreement, match=r"yes and no in different ways \(bonn: no, yes; graz: 0, 1\)"):
        agree(tmp_path, tables)


@pytest.mark.slow
def test_dates_in_two_orders_and_several_findings(tmp_path):
    tables, days = [], pd.date_range("2024-01-13", periods=45, freq="5D")
    for k, written in enumerate(("%Y-%m-%d", "%d.%m.%Y")):
        table = make_patients(k, 45).drop(columns="label").assign(seen=days.strftime(written))
        tables.append(table.assign(old=(table.age > 52).astype(int), fast=(table.pulse > 70).astype(int)))
    job = agree(tmp_path, tables, f"{FLAGS} --label_column old,fast")
    data, seen = job.dataset, job.dataset.reading["columns"][-1]
    assert data.task.kind == "multilabel" and data.task.names == ("fast", "old") and seen["kind"] == "date"
    assert seen["order"] == "dmy"  # dates that begin with their year fit any order
    assert set(data.inputs_n[:, 0, -3].tolist()) <= set((days - pd.Timestamp(0)).days)


@pytest.mark.slow
@pytest.mark.parametrize(("rows", "network"), [(100, "mlp_wide"), (400, "mlp_table")])
def test_the_rows_of_all_owners_decide_whether_a_table_is_wide(tmp_path, rows, network):
    table = pd.DataFrame(np.random.default_rng(0).normal(size=(2 * rows, 40)).round(2)).add_prefix("gene")
    table["label"] = np.where(table.gene0 > 0, "ill", "well")
    assert agree(tmp_path, [table[:rows], table[rows:]], "--epochs 1").config.model == network


def make_wide_table(k, columns):
    """Return numbers, beside a category, a date, a constant, a name of the owner and a code for missing values."""
    rng = np.random.default_rng(k)
    table = pd.DataFrame(rng.normal(k, 1, (120, columns))).add_prefix("x")
    days = pd.Timestamp("2020-01-01") + pd.to_timedelta(rng.integers(0, 900, 120), "D")
    table = table.assign(fur=rng.choice(["red", "grey"], 120), seen=days, one=1, site=k, label=["a", "b"] * 60)
    table.loc[:9, "x0"] = -999 if k else np.nan
    table["x1"] = (table.x1 + 50) * (1000 if k == 2 else 1)
    return table


@pytest.mark.parametrize("most_counts", [joint_counts.MOST_COUNTS, 25_000, 1])
def test_joint_sums_give_the_columns_and_notes_of_single_ones(tmp_path, monkeypatch, most_counts):
    tables = [make_wide_table(k, columns=5) for k in range(3)]
    monkeypatch.setattr(joint_counts, "MOST_COUNTS", most_counts)
    monkeypatch.setattr(joint_counts, "MOST_AT_ONCE", 4)
    new = agree(tmp_path / "new", tables).dataset
    monkeypatch.setattr(joint_counts, "MOST_AT_ONCE", 1)
    old = agree(tmp_path / "old", tables).dataset
    assert new.reading["columns"] == old.reading["columns"] and torch.equal(new.inputs_n.isnan(), old.inputs_n.isnan())
    assert new.notes == old.notes and any("check its unit" in note for note in new.notes)


@pytest.mark.slow
@pytest.mark.skipif("forkserver" not in multiprocessing.get_all_start_methods(), reason="processes are forked")
def test_owners_without_a_port_agree_on_384_columns_in_50_exchanges(tmp_path):
    owners = "bonn", "graz", "lyon"
    cards = [make_key(name, find_free_address() if name == "bonn" else None, tmp_path / "keys").card for name in owners]
    make_team(tmp_path / "team.json", cards, {"dataset_name": "table"})
    for k, name in enumerate(owners):
        make_wide_table(k, columns=384).to_csv(tmp_path / f"{name}.csv", index=False)
    commands = [f"check team.json --key keys/{name}.key --dataset_path {name}.csv".split() for name in owners]
    run_processes([(tmp_path, words) for words in commands])
    assert 10 < len(list(tmp_path.glob("results/*-lyon/journal/0/*"))) <= 50
