"""``--keep_best``: a table of default length ends with its best round, and so do its later trainings."""

from __future__ import annotations

import math
import shutil

import numpy as np
import pandas as pd
import pytest

import decentralized as dl
from decentralized import main, main_pruned
from decentralized.experiments.shared_defaults import share_defaults
from decentralized.extras.tables import table_defaults
from decentralized.storage.run_files import write_json
from decentralized.storage.score_files import read_scores
from decentralized.training.measuring.best_round import is_worth_returning
from decentralized.utils.args import Config
from decentralized.utils.config.parser import parse
from decentralized.utils.errors import UsageError
from tests.command import Killed, kill_in_round, load, metrics, same_tensors, summary
from tests.training.measuring.test_best_round import assert_same_end

EPOCHS, ROUNDS = 12, 24
FLAGS = "--dataset_name table --model mlp_table --num_workers 2 --partition iid --lr 0.1 --no-plots --quiet"


def make_table(wrong_share):
    """Return rows of two classes that are easy to tell apart. Only training labels are wrong."""
    rng = np.random.default_rng(0)
    split = np.repeat(["train", "val", "test"], [120, 60, 40])
    truth = np.arange(len(split)) % 2
    table = pd.DataFrame(rng.normal(truth[:, None], size=(len(split), 40)).round(2)).add_prefix("f")
    is_wrong = (split == "train") & (rng.random(len(split)) < wrong_share)
    return table.assign(split=split, label=np.where(truth ^ is_wrong, "a", "b"))


@pytest.fixture(scope="module", autouse=True)
def short_default():
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(table_defaults, "choose_table_epochs", lambda *_: EPOCHS)
        patch.setattr("decentralized.extras.simple_models.simple_comparison.compare_with_simple_models", lambda *_: {})
        yield


@pytest.fixture(scope="module")
def table(tmp_path_factory):
    make_table(0.25).to_csv(path := tmp_path_factory.mktemp("table") / "noisy.csv", index=False)
    return path


def run(folder, table, flags="", name="run", command=main):
    words = f"--dataset_path {table} {FLAGS} --results_dir {folder} --run_name {name} {flags}"
    assert command.main(words.split()) == 0
    return folder / name / "stage1"


@pytest.fixture(scope="module")
def whole(tmp_path_factory, table):
    return run(tmp_path_factory.mktemp("whole"), table)


def find_lowest_loss(stage, first=ROUNDS / 4):
    lines = [line for line in metrics(stage) if line["round"] >= first]
    return min(lines, key=lambda line: line["consensus_val_loss"])["round"]


def test_a_table_ends_with_its_best_round(whole):
    assert summary(whole)["rounds"] == find_lowest_loss(whole) < summary(whole)["rounds_trained"] == ROUNDS
    assert find_lowest_loss(whole, first=1) < ROUNDS / 4  # too early to be chosen
    assert not summary(whole)["stopped_early"]
    assert len(list(whole.glob("models/*"))) == 7  # the label check reads the whole training


@pytest.mark.parametrize("lowest, last, is_returning", [
    (1.0, 1.01, False),
    (1.13, 1.18, True),  # wrong validation labels hide most of an overfit
    (1.0, math.nan, True),
    (-1.0, -0.99, False),  # a user's loss
])  # fmt: skip
def test_the_last_round_stays_unless_it_is_clearly_worse(lowest, last, is_returning):
    assert is_worth_returning(lowest, last) == is_returning


@pytest.mark.parametrize(
    "flags", ["--epochs 100", "--patience 5", "--patience 0", "--max_rounds 9", "--dp_noise 1", "--ledger signed"]
)
def test_other_flags_decide_where_a_run_ends(flags):
    assert parse(Config, FLAGS.split(), "").ends_at_best
    assert not parse(Config, f"{FLAGS} {flags}".split(), "").keep_best


def test_the_flag_is_not_for_private_runs_nor_a_default_of_images():
    assert not parse(Config, [], "").keep_best
    with pytest.raises(UsageError, match="decide where a run ends"):
        parse(Config, ["--keep_best", "--dp_noise", "1"], "")


@pytest.mark.parametrize("flags, ends_at_best", [
    ("", True), ("--lr 0.2", True), (f"--epochs {EPOCHS}", True),
    ("--epochs 5", False), ("--patience 3", False), ("--max_rounds 9", False), ("--ledger signed", False),
])  # fmt: skip
def test_a_record_repeats_the_choice_unless_a_flag_replaces_it(whole, flags, ends_at_best):
    assert parse(Config, f"--config {whole / 'config.json'} {flags}".split(), "").ends_at_best == ends_at_best


def test_cells_that_share_a_default_length_keep_their_best_rounds(table, monkeypatch):
    monkeypatch.setattr(table_defaults, "choose_table_epochs", lambda rows, workers, batch_size: 10 * workers)
    cells = [{"dataset_name": "table", "dataset_path": str(table), "num_workers": count} for count in (2, 3)]
    assert all(flags["epochs"] == 20 and flags["keep_best"] for flags in share_defaults(Config, cells))


@pytest.mark.slow
def test_right_labels_keep_the_last_round(tmp_path):
    make_table(0.0).to_csv(clean := tmp_path / "clean.csv", index=False)
    default, given = run(tmp_path, clean, "--lr 0.02"), run(tmp_path, clean, f"--lr 0.02 --epochs {EPOCHS}", "given")
    assert summary(default)["rounds"] == ROUNDS
    assert_same_end(default, given)


@pytest.mark.slow
@pytest.mark.parametrize("count", [3, ROUNDS])
def test_a_killed_run_equals_the_whole_one(tmp_path, table, whole, count):
    with pytest.MonkeyPatch.context() as patch, pytest.raises(Killed):
        kill_in_round(patch, count)
        run(tmp_path, table, "--checkpoint_every 1")
    assert main.main(f"--results_dir {tmp_path} --run_name run --resume".split()) == 0
    stage = tmp_path / "run" / "stage1"
    assert_same_end(stage, whole)
    assert summary(stage) == summary(whole) and metrics(stage) == metrics(whole)


@pytest.mark.slow
@pytest.mark.parametrize("flags", ["", "--final_average"])
def test_more_epochs_are_a_given_length(tmp_path, table, flags):
    run(tmp_path, table, flags)
    run(tmp_path, table, f"{flags} --epochs {EPOCHS}", "given")
    longer, given = (run(tmp_path, table, f"{flags} --epochs 14 --resume", name) for name in ("run", "given"))
    assert summary(longer)["epochs"] == 14 and metrics(longer) == metrics(given)
    assert_same_end(longer, given)
    assert summary(longer.parent / f"epochs-{EPOCHS}" / "stage1")["rounds"] < ROUNDS


@pytest.mark.slow
def test_more_epochs_can_keep_the_best_round(tmp_path, table, whole):
    shutil.copytree(whole.parent, tmp_path / "run")
    longer = run(tmp_path, table, "--epochs 14 --resume --keep_best")
    assert summary(longer)["rounds_trained"] == 28
    assert_same_end(longer, whole)


@pytest.mark.slow
def test_a_stored_run_without_the_setting_is_found_and_keeps_its_last_round(tmp_path, table):
    words = f"--dataset_path {table} {FLAGS} --results_dir {tmp_path}".split()
    with pytest.MonkeyPatch.context() as patch, pytest.raises(Killed):
        kill_in_round(patch, 5)
        main.main([*words, "--no-keep_best", "--checkpoint_every", "1"])
    [path] = tmp_path.glob("*/stage1/config.json")
    record = load(path)
    del record["config"]["keep_best"]
    write_json(path, record | {"format": 19})
    assert main.main([*words, "--resume"]) == 0
    assert summary(path.parent)["rounds"] == ROUNDS


@pytest.mark.slow
def test_scores_are_of_the_best_round_and_later_trainings_find_their_own(tmp_path, table, whole):
    pruning = "--pruning_algorithm cascade --train_ratio 0.8"
    best = run(tmp_path, table, pruning, command=main_pruned).parent
    scoring = f"--pruning_algorithm cascade --stage 1 --max_rounds {summary(whole)['rounds']}"
    cut = run(tmp_path, table, scoring, "cut", main_pruned).parent
    np.testing.assert_array_equal(*(read_scores(one / "influence" / "cascade.zarr")["scores"] for one in (best, cut)))
    run(tmp_path, table, "--compare_alone --resume")
    for stage in (best / "stage2_cascade_0.8", best / "stage2_random_0.8", best / "alone"):
        assert summary(stage)["rounds_trained"] == ROUNDS and load(stage / "config.json")["config"]["keep_best"]
    assert summary(best / "stage2_random_0.8")["rounds"] == find_lowest_loss(best / "stage2_random_0.8") < ROUNDS
    comparison = load(best / "comparison_cascade_0.8.json")
    assert comparison["saved"]["rounds"] == [ROUNDS, ROUNDS] and "epochs" not in comparison


@pytest.mark.slow
@pytest.mark.parametrize(
    "flags, epochs, keeps_best", [("--stage2_from stage1", EPOCHS, True), ("--stage2_epochs 8", 8, False)]
)
def test_a_stage_2_keeps_the_last_round_only_of_a_given_length(tmp_path, table, whole, flags, epochs, keeps_best):
    shutil.copytree(whole.parent, tmp_path / "run")
    run(tmp_path, table, f"--pruning_algorithm if --train_ratio 0.8 {flags}", command=main_pruned)
    configs = [load(path)["config"] for path in tmp_path.glob("run/stage2_*/config.json")]
    assert [(config["epochs"], config["keep_best"]) for config in configs] == [(epochs, keeps_best)] * 3


@pytest.mark.slow
def test_python_returns_the_same_model(tmp_path, table, whole):
    trained = dl.train(table, model="mlp_table", workers=2, partition="iid", lr=0.1, results_dir=tmp_path, quiet=True)
    assert same_tensors(trained.stage / "model.safetensors", whole / "model.safetensors")
