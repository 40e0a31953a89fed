"""Rules that hold for every table with checked labels, on generated ones."""

import itertools
from dataclasses import dataclass

import numpy as np
import pandas as pd
import pytest
import torch

from decentralized.labels.returned.given_back import choose_uncertain_samples, draw_random_samples
from decentralized.main_pruned import main as prune
from decentralized.peers.agreement.own_samples import read_own_table
from decentralized.training.core.data_split import load_data
from decentralized.utils.args import Config
from decentralized.utils.config.parser import parse
from tests.extras.checked.cheap_tables import FLAGS, find_rows, read_csv

CLASSES = np.array(["ant", "bee", "fly", "moth"])  # no moth is checked
COUNT = 300


@dataclass(frozen=True)
class Layout:
    seed: int
    has_groups: bool
    has_owners: bool
    has_split: bool
    has_sheet: bool

    def __str__(self):
        return "-".join(name[4:] for name, value in vars(self).items() if value is True) or "plain"

    def make_table(self):
        """Return rows in uneven groups, which neither the checks nor the split respect. Some have no cheap label."""
        rng = np.random.default_rng(self.seed)
        true = rng.integers(4, size=COUNT)
        table = pd.DataFrame((rng.normal(size=(COUNT, 4)) + 4 * np.eye(4)[true]).round(3), columns=list("abcd"))
        cheap = CLASSES[np.where(rng.random(COUNT) < 0.15, rng.integers(3, size=COUNT), true)]
        table["label"] = np.where(rng.random(COUNT) < 0.1, rng.choice(["", "NA"], COUNT), cheap)
        is_checked = (rng.random(COUNT) < rng.uniform(0.3, 0.5 if self.has_groups else 1)) & (true < 3)
        table["expert"] = np.where(is_checked, CLASSES[true], "")
        if self.has_groups:
            table["patient"] = [f"p{k}" for k in rng.integers(COUNT // 2, size=COUNT)]
        if self.has_owners:
            table["site"] = rng.choice(["north", "south"], COUNT)
        if self.has_split:
            of_checked = rng.choice(["val", "test", "train", ""], COUNT)
            table["split"] = np.where(is_checked, of_checked, rng.choice(["train"] * 9 + ["test"], COUNT))
        return table

    def save(self, table):
        """Write the table and its sheet, and return the flags that read them."""
        table.to_csv("t.csv", index=False)
        sheet = pd.DataFrame({"source": [f"t.csv, line {row + 2}" for row in table.index], "checked": table.expert})
        sheet.to_csv("sheet.csv", index=False)
        flags = ["--dataset_name", "table", "--dataset_path", "t.csv"]
        flags += ["--checked_labels", "sheet.csv" if self.has_sheet else "expert"]
        flags += ["--group_column", "patient"] if self.has_groups else []
        return flags + (["--owner_column", "site"] if self.has_owners else [])

    def configure(self, table):
        return parse(Config, [*self.save(table), "--quiet"], "")


LAYOUTS = [Layout(seed, *choices) for seed, choices in enumerate(itertools.product([False, True], repeat=4))]


@pytest.fixture(autouse=True)
def work_in_own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.mark.ci_every(3)
@pytest.mark.fast_cases(3)
@pytest.mark.parametrize("layout", [layout for layout in LAYOUTS if layout.has_groups], ids=str)
@pytest.mark.parametrize("read", [load_data, lambda config: read_own_table(config)[0]], ids=["simulated", "real"])
def test_no_group_is_in_two_parts(layout, read):
    table = layout.make_table()
    data = read(layout.configure(table))
    rows = find_rows(data.sources)
    parts = rows[~data.val_n], rows[data.val_n], find_rows(data.test_sources)
    train, val, test = (set(table.patient[part]) for part in parts)
    assert train and val and test and not (train & val or train & test or val & test)
    would_train = table.label.isin(CLASSES) & (table.expert == "") & (table.get("split", "train") == "train")
    leaves = would_train & table.patient.isin(val | test)
    assert set(table.index[would_train & ~leaves]) <= set(parts[0])
    assert any(f"the training loses {leaves.sum()} untrusted rows" in note for note in data.notes)


@pytest.mark.ci_every(3)
@pytest.mark.fast_cases(3)
@pytest.mark.parametrize("layout", LAYOUTS, ids=str)
def test_test_labels_change_no_input_and_no_training_label(layout):
    table = layout.make_table()
    before = load_data(layout.configure(table))
    assert [column["name"] for column in before.reading["columns"]] == list("abcd")
    tested = find_rows(before.test_sources)
    table.loc[tested, "expert"] = np.random.default_rng(0).choice(CLASSES, len(tested))
    table.loc[tested[0], "expert"] = "0 unsure"
    after = load_data(layout.configure(table))
    assert after.task.names == before.task.names and after.sources == before.sources
    for name in ("inputs_n", "targets_n", "val_n", "mean_C", "std_C"):
        assert torch.equal(getattr(after, name), getattr(before, name)), name
    assert torch.equal(after.test_inputs_m, before.test_inputs_m[1:])
    assert any("only test samples have the class 0 unsure" in note for note in after.notes)


def correct_labels(layout, table, name):
    assert (
        prune([*layout.save(table), *FLAGS, "--wrong_labels", "relabel", "--results_dir", ".", "--run_name", name]) == 0
    )
    return read_csv(f"{name}/cleaned.csv")


@pytest.mark.ci_every(5)
@pytest.mark.fast_cases(1)
@pytest.mark.parametrize("layout", [LAYOUTS[5 * k % 16] for k in range(16)], ids=str)
def test_every_class_survives_a_correction(layout):
    cleaned = correct_labels(layout, layout.make_table(), "run")
    unchecked = cleaned[cleaned.expert == ""]
    for name in CLASSES:
        assert (unchecked.corrected_label[unchecked.label == name] == name).mean() > (0.99 if name == "moth" else 0.3)
    checked = cleaned[cleaned.expert != ""]
    assert (checked.corrected_label == checked.expert).all() and set(checked.is_checked) == {"True"}


@pytest.mark.ci_every(3)
@pytest.mark.fast_cases(1)
@pytest.mark.parametrize("layout", [LAYOUTS[k] for k in (0, 5, 8, 6)], ids=str)
def test_a_fallback_class_is_corrected_beside_one_that_is_spared(layout, capsys):
    table = layout.make_table()
    is_fallback = (table.c > 3) & (table.label == "fly") & (table.index % 5 > 0)
    cleaned = correct_labels(layout, table.assign(label=table.label.mask(is_fallback, "other")), "run")
    trained = cleaned.loc[find_rows(read_csv("run/label_check.csv").query("part == 'train'").source)]
    assert (trained.query("label == 'other' and expert == ''").corrected_label == "fly").mean() > 0.8
    assert set(trained.query("label == 'moth'").corrected_label) == {"moth"}
    assert set(trained.query("label == 'moth'").corrected_probability) == {""}
    assert "refute the class other" in capsys.readouterr().out


@pytest.mark.ci_every(3)
@pytest.mark.fast_cases(3)
@pytest.mark.parametrize("layout", LAYOUTS, ids=str)
def test_beside_a_rare_class_inputs_with_gaps_stay_and_copies_of_the_checks_go(layout):
    rng = np.random.default_rng(layout.seed)
    table = pd.concat([layout.make_table()] * 4, ignore_index=True)
    words = np.array([["0", "1"], ["no", "yes"], ["negative", "positive"]][layout.seed % 3])

    def draw(share):
        return rng.random(len(table)) < share

    signs = {name: draw(0.025) for name in ("fever", "rash", "cough", "noise")}
    is_ill = signs["fever"] | signs["rash"] | signs["cough"]
    signs["screening"] = is_ill ^ draw(0.03)
    for (name, has_sign), gaps in zip(signs.items(), (0.15, 0.5, 0, 0.3, 0.15), strict=True):
        table[name] = np.where(draw(gaps), "", words[has_sign.astype(int)])
    is_checked = table.expert != ""
    table["label"] = words[(is_ill ^ draw(0.02)).astype(int)]
    table["expert"] = np.where(is_checked, words[is_ill.astype(int)], "")
    table["draft"] = np.where(is_checked | draw(0.5), words[(is_ill ^ draw(0.02)).astype(int)], "")
    table["second_expert"] = np.where(draw(0.3), words[is_ill.astype(int)], "")
    table["hasty_expert"] = np.where(is_checked & draw(0.5), words[(is_ill ^ draw(0.25)).astype(int)], "")
    table["truth"] = np.where(draw(0.7), words[(is_ill ^ (table.index == is_checked.argmax())).astype(int)], "")
    columns = load_data(layout.configure(table)).reading["columns"]
    assert {column["name"] for column in columns} == {*"abcd", *signs}


def test_an_input_stays_beside_a_class_with_two_checks():
    rows = np.arange(1000)
    table = pd.DataFrame({"a": np.sin(rows), "label": (rows % 100 == 0).astype(int).astype(str)})
    table["expert"] = table.label.where(rows < 200, "")
    table["rash"] = np.where(rows % 2, "", np.where(rows % 70 == 2, "1", "0"))
    assert [column["name"] for column in load_data(LAYOUTS[0].configure(table)).reading["columns"]] == ["a", "rash"]


@pytest.mark.slow
def test_an_unseen_test_class_changes_no_correction():
    layout = LAYOUTS[-1]
    table = layout.make_table()
    row = find_rows(load_data(layout.configure(table)).test_sources)[0]
    before = correct_labels(layout, table, "before")
    table.loc[row, "expert"] = "unsure"
    after = correct_labels(layout, table, "after")
    assert after.drop(index=row).equals(before.drop(index=row))
    assert (read_csv("after/to_check.csv").checked != "").sum() == (table.expert != "").sum()


@pytest.mark.parametrize("group_count", [4, 30, 900])
def test_sheets_draw_whole_groups(group_count):
    rng = np.random.default_rng(group_count)
    group_s = rng.integers(group_count, size=2000)
    random_sheet = draw_random_samples(group_s, np.ones(2000, bool))
    assert set(random_sheet[1]) == {"val", "test"}
    for places, parts in (random_sheet, choose_uncertain_samples(group_s, rng.random(2000))):
        assert 200 <= len(places) == np.isin(group_s, group_s[places]).sum() < 1200
        assert (pd.Series(parts).groupby(group_s[places]).nunique() == 1).all()
