"""``--patience``: a run ends with the state after its best round, and everything that reads it does so too."""

from __future__ import annotations

import shutil

import numpy as np
import pytest

from decentralized import main
from decentralized.storage.score_files import read_scores
from decentralized.training.measuring import final_result as training_result
from decentralized.training.storage import checkpoint
from tests.command import Killed, arguments, kill_in_round, metrics, prune, refused, same_tensors, summary, train
from tests.training.storage.test_resume import truncate

BEST, ALL = 10, 18  # rounds
FLAGS = ("--epochs", "6", "--lr", "0.5", "--scheduler", "constant", "--eval_every", "2", "--batches", "equal")
FLAGS += ("--worker_weights", "equal")
NEVER = ("--patience", "9")  # has no occasion to stop the run
COSTS = ("rounds_trained", "stopped_early", "messages", "bytes", "virtual_seconds")


@pytest.fixture(scope="module")
def best(tmp_path_factory):
    """The run of as many rounds."""
    return train(tmp_path_factory.mktemp("best"), *FLAGS, "--max_rounds", BEST)


@pytest.fixture(scope="module")
def whole(tmp_path_factory):
    """The run that makes all rounds and ends at its best one."""
    return train(tmp_path_factory.mktemp("whole"), *FLAGS, *NEVER)


def assert_same_end(run_dir, other):
    assert same_tensors(run_dir / "model.safetensors", other / "model.safetensors")
    last, of_other = (checkpoint.latest(folder / "checkpoints") for folder in (run_dir, other))
    assert last.round == of_other.round == summary(run_dir)["rounds"]
    assert (last.tensors["rows"] == of_other.tensors["rows"]).all()


@pytest.mark.slow
@pytest.mark.parametrize("patience, trained", [(9, ALL), (2, 16)])
def test_a_run_ends_at_its_best_round(tmp_path, capsys, best, patience, trained):
    run_dir = train(tmp_path, *FLAGS, "--patience", patience)
    losses = {line["round"]: line["consensus_val_loss"] for line in metrics(run_dir) if line["round"]}
    assert min(losses, key=losses.get) == BEST and max(losses) == trained
    assert_same_end(run_dir, best)
    found, expected = summary(run_dir), summary(best)
    assert {k: v for k, v in found.items() if k not in COSTS} == {k: v for k, v in expected.items() if k not in COSTS}
    assert found["rounds_trained"] == trained and found["stopped_early"] == (trained < ALL)
    assert found["bytes"] * BEST == expected["bytes"] * trained  # costs are those of all rounds
    assert f"the best after {BEST} of {trained} rounds" in capsys.readouterr().out


@pytest.mark.fast_cases(1)
@pytest.mark.parametrize("flags, evaluated_rounds", [
    ("--epochs 3000", [3, 6, 9]),  # an epoch has 3 steps
    ("--epochs 4", [3, 6, 9]),
    ("--eval_every 1", [1, 2, 3, 4, 5, 6, 7]),
    ("--eval_every 4", [4, 8, 12]),
    ("--local_steps 2", [1, 2, 3, 4]),
    ("--local_steps 30", [1, 2]),
    ("--protocol fedavg --fraction_fit 0.5", [2, 4, 6]),
    ("--protocol chained", [1, 2, 3, 4, 5, 6, 7, 8, 9]),
])  # fmt: skip
def test_patience_counts_epochs(tmp_path, flags, evaluated_rounds):
    first_is_best = ("--patience", 2, "--min_delta", 99)
    run_dir = train(tmp_path, "--epochs", 100, *first_is_best, *flags.split())
    assert [line["round"] for line in metrics(run_dir)[1:]] == evaluated_rounds and summary(run_dir)["stopped_early"]


@pytest.mark.slow
@pytest.mark.parametrize("count", [BEST + 1, ALL])
def test_the_best_state_survives_a_kill(tmp_path, whole, count):
    flags = (*FLAGS, *NEVER, "--checkpoint_every", "1")
    with pytest.MonkeyPatch.context() as patch, pytest.raises(Killed):
        kill_in_round(patch, count)
        train(tmp_path, *flags)
    run_dir = train(tmp_path, *flags, "--resume")
    assert_same_end(run_dir, whole)
    assert summary(run_dir) == summary(whole) and metrics(run_dir) == metrics(whole)


@pytest.mark.slow
def test_a_damaged_best_round_is_replayed(tmp_path, whole):
    """The two later checkpoints refer to it, so the run begins anew."""
    flags = (*FLAGS, *NEVER, "--checkpoint_every", "1")
    with pytest.MonkeyPatch.context() as patch, pytest.raises(Killed):
        kill_in_round(patch, ALL)
        train(tmp_path, *flags)
    stored = checkpoint.stored(tmp_path / "run" / "stage1" / "checkpoints")
    assert [checkpoint.round_of(path) for path in stored] == [BEST, ALL - 2, ALL - 1]
    truncate(stored[0])
    run_dir = train(tmp_path, *flags, "--resume")
    assert_same_end(run_dir, whole)
    assert summary(run_dir) == summary(whole) and metrics(run_dir) == metrics(whole)


@pytest.mark.slow
@pytest.mark.parametrize("damaged", [(), (BEST,)], ids=str)
def test_a_kill_before_the_summary(tmp_path, monkeypatch, whole, damaged):
    """All rounds are made; the damage of a checkpoint costs rounds, and changes nothing."""

    def write_json(*_):
        raise Killed

    with monkeypatch.context() as patch, pytest.raises(Killed):
        patch.setattr(training_result, "write_json", write_json)
        train(tmp_path, *FLAGS, *NEVER)
    stored = checkpoint.stored(tmp_path / "run" / "stage1" / "checkpoints")
    assert {checkpoint.round_of(path) for path in stored} == {BEST, ALL}
    for path in stored:
        if checkpoint.round_of(path) in damaged:
            truncate(path)
    run_dir = train(tmp_path, *FLAGS, *NEVER, "--resume")
    assert_same_end(run_dir, whole)
    assert summary(run_dir) == summary(whole) and metrics(run_dir) == metrics(whole)


def test_the_best_state_of_the_checkpoint_before_is_kept(tmp_path):
    """Where the last checkpoint is the best one so far and damaged, the run goes on from the one before it."""
    flags = (*FLAGS, *NEVER, "--checkpoint_every", "1")
    with pytest.MonkeyPatch.context() as patch, pytest.raises(Killed):
        kill_in_round(patch, BEST + 1)
        train(tmp_path, *flags)
    folder = tmp_path / "run" / "stage1" / "checkpoints"
    assert [checkpoint.round_of(path) for path in checkpoint.stored(folder)] == [8, 9, BEST]
    truncate(checkpoint.stored(folder)[-1])
    with pytest.warns(UserWarning, match="damaged"):
        assert checkpoint.latest(folder).round == 9


@pytest.mark.slow
def test_scores_and_stage_2_are_of_the_best_round(tmp_path, monkeypatch):
    """States of later rounds, which a kill after the summary leaves, change nothing."""
    pruning = ("--pruning_algorithm", "cascade", "--train_ratio", "0.8", "--no-control")
    expected = prune(tmp_path, *FLAGS, "--max_rounds", BEST, *pruning, name="expected")
    with monkeypatch.context() as patch:
        patch.setattr(checkpoint, "delete_after", lambda *_: None)
        train_only = ("--stage", "1")
        run = prune(tmp_path, *FLAGS, *NEVER, *train_only)
    later = [checkpoint.stored(run / "stage1" / name)[-1] for name in ("checkpoints", "trajectory")]
    assert all(checkpoint.round_of(path) > BEST for path in later)
    prune(tmp_path, *FLAGS, *NEVER, *pruning)
    scores = [read_scores(folder / "influence" / "cascade.zarr")["scores"] for folder in (run, expected)]
    np.testing.assert_array_equal(*scores)
    stage2 = [folder / "stage2_cascade_0.8" for folder in (run, expected)]
    assert_same_end(*stage2)
    assert summary(stage2[0])["rounds"] == BEST


@pytest.mark.slow
def test_more_epochs_go_on_with_all_rounds(tmp_path, capsys, whole):
    shutil.copytree(whole.parent, tmp_path / "run")
    longer = train(tmp_path, *FLAGS, *NEVER, "--epochs", "9", "--resume")
    expected = train(tmp_path, *FLAGS, *NEVER, "--epochs", "9", name="expected")
    assert_same_end(longer, expected)
    assert summary(longer) == summary(expected) and metrics(longer) == metrics(expected)
    assert summary(longer)["rounds_trained"] > ALL
    stopped = (*FLAGS, "--patience", "2")
    train(tmp_path, *stopped, name="stopped")
    more = arguments(tmp_path, *stopped, "--epochs", "9", "--resume", name="stopped")
    assert "stopped after 16 of 18 rounds" in refused(capsys, main.main(more))
