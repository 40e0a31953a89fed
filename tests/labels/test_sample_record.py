"""One record serves all commands: it is computed once, and all counts agree."""

import dataclasses
import re
from unittest.mock import Mock

import numpy as np
import pandas as pd
import pytest

from decentralized import main_pruned
from decentralized.attribution import harm
from decentralized.labels import model_outputs, record_store
from decentralized.labels.label_check import check_labels
from decentralized.labels.misfiled_batches import Batch
from decentralized.labels.record_store import load_record, read_record
from decentralized.labels.returned.given_back import UserData, tabulate_sheet, write_user_files
from decentralized.labels.sample_record import TEST, Rule
from decentralized.scoring.stage1 import open_stage1
from decentralized.utils import influence
from decentralized.utils.config.parser import make_config
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.registry import get_selection_entry
from decentralized.visualization.report import write_report
from tests.command import prune
from tests.extras.checked.cheap_tables import FLAGS, NAMES, check_rows, make_animals


@pytest.fixture
def run_command(tmp_path, monkeypatch):
    """Return main_pruned.py on a table with confused and random labels. Its folder is run/."""
    monkeypatch.chdir(tmp_path)
    table, true = make_animals(600)
    table.loc[::8, "label"] = np.random.default_rng(1).choice(NAMES, 75)
    check_rows(table, true, 300).to_csv("checked.csv", index=False)
    table.to_csv("plain.csv", index=False)

    def run(flags):
        assert main_pruned.main([*FLAGS, *f"--results_dir . --run_name run --no-control {flags}".split()]) == 0

    return run


def open_run(folder):
    return open_stage1(make_config(PruningConfig, {"stage1_dir": str(folder), "quiet": True}))


CHECKED, PLAIN = "--dataset_path checked.csv --checked_labels expert", "--dataset_path plain.csv"


@pytest.mark.slow
@pytest.mark.ci_every(2)
@pytest.mark.parametrize("data", [CHECKED, PLAIN])
def test_a_run_that_is_pruned_and_corrected_is_checked_once_and_has_one_count(run_command, data, tmp_path, capsys):
    run_command(f"{data} --pruning_algorithm if --train_ratio auto")
    of_pruning = "".join(capsys.readouterr())
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(model_outputs, "collect_outputs", None)
        patch.setattr(harm, "examine_influences", None)
        run_command(f"{data} --pruning_algorithm if --train_ratio 0.5")
        pruned = pd.read_csv("run/cleaned.csv")
        capsys.readouterr()
        run_command(f"{data} --wrong_labels relabel")
    of_correction = capsys.readouterr().out
    report = write_report(tmp_path / "run", tmp_path / "run/stage1").read_text()

    scores, cleaned, ranking = (pd.read_csv(f"run/{name}.csv") for name in ("scores", "cleaned", "label_check"))
    wrong = ranking.query("label != suggested")
    trained = (wrong.part == "train").sum()
    assert cleaned.is_called_wrong.sum() == len(wrong) > 10 and scores.is_wrong_if.sum() == trained
    assert (pruned.removal_reason == "harmful").sum() == (scores.is_harmful_if & ~scores["kept_if_0.5"]).sum()
    expected = [f"label check finds {len(wrong)} probably wrong labels"]
    if data == CHECKED:
        both = (scores.is_harmful_if & scores.is_wrong_if).sum()
        expected += [f"IF finds {scores.is_harmful_if.sum()} harmful samples", f"({both} "]
    else:
        expected[0] += f" ({trained} in training)"
        assert f"removes the {trained} training samples whose label seems wrong" in of_pruning
    for text in of_pruning, of_correction, report:
        assert all(words in text for words in expected)
    assert re.search(f"rule that decided: {'counted mistakes' if data == CHECKED else 'noise rates'}", report)
    stored = {path.name.split("-")[0] for path in tmp_path.glob("run/influence/*.safetensors")}
    assert stored == {"record", "cover", "table"}


def test_the_stored_record_is_the_computed_one_and_a_damaged_one_is_replaced(run_command, tmp_path, monkeypatch):
    run_command(f"{CHECKED} --pruning_algorithm random --train_ratio 0.5")
    run = open_run("run")
    assert not read_record(run).has_check  # no command has needed it
    check = check_labels(run)
    assert (check.judgement.rule_m == np.where(check.is_train_m, Rule.COUNTED_MISTAKES, Rule.CHECKED)).all()
    batch = Batch(0, 1, np.arange(3), 0.9, np.True_)
    judgement = dataclasses.replace(check.judgement, batches=(batch,), unknown=(2,))
    check = dataclasses.replace(check, judgement=judgement, conflicts=(np.array([4, 7]),))
    monkeypatch.setattr(record_store, "check_labels", lambda run, has_test: check)
    next(tmp_path.glob("run/influence/record-*")).write_bytes(b"damaged")
    load_record(run)
    stored = read_record(run)
    np.testing.assert_equal(dataclasses.asdict(stored.judgement), dataclasses.asdict(judgement))
    for name in ("conflicts", "margin_m", "wrong_counts", "order_m"):
        np.testing.assert_equal(getattr(stored, name), getattr(check, name))

    np.testing.assert_equal(stored.margin_n[run.job.train_ids], check.margin_m[check.is_train_m])  # no test sample's

    write_user_files(stored)
    assert pd.read_csv("run/cleaned.csv").is_called_wrong.sum() == judgement.is_wrong_m.sum()
    assert tabulate_sheet(UserData(run.job), stored)[0][:2] == ["source", "checked"]


@pytest.mark.slow
def test_test_labels_change_no_margin_of_a_ridge_regression(run_command):
    words = f"{PLAIN} --model linear --num_workers 2 --protocol ridge --stage 1 --results_dir . --run_name run"
    assert main_pruned.main(f"{words} --quiet --no-plots") == 0
    run = open_run("run")
    np.testing.assert_equal(load_record(run).margin_n, check_labels(run, has_test=False).margin_n)


def test_a_pruning_of_the_digits_fits_one_curvature_and_leaves_the_test_labels_for_later(tmp_path, monkeypatch):
    monkeypatch.setattr(influence, "sum_factors", Mock(wraps=influence.sum_factors))
    run = open_run(prune(tmp_path, "--pruning_algorithm", "if", "--train_ratio", "0.8", "--no-control"))
    assert influence.sum_factors.call_count == 1
    assert read_record(run).has_check and TEST not in read_record(run).part_m
    completed = load_record(run)
    np.testing.assert_equal(dataclasses.asdict(completed.judgement), dataclasses.asdict(check_labels(run).judgement))
    assert "if" in completed.harm and TEST in read_record(run).part_m


def test_only_a_harmful_sample_is_removed_as_harmful(pruned_run):
    record = read_record(open_run(pruned_run))
    ids = record.ids_m[:3]
    marks = harm.Harm(is_harmful_m=np.array([True, False, False]), is_helpful_m=np.array([False, True, False]))
    record = record.add_harm("if", ids, marks).add_removals(ids, "if", get_selection_entry("triage"))
    assert list(record.removals.values()) == ["harmful", "beyond the share", "beyond the share"]
