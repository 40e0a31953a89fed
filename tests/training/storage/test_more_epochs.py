"""``--epochs`` for a run that has ended: as from the start, or with a new schedule that is on record."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import numpy as np
import pytest

from decentralized import main, main_pruned
from decentralized.storage.run_files import read_json
from decentralized.storage.score_files import read_scores
from decentralized.training.storage import more_epochs
from decentralized.utils.errors import UsageError
from decentralized.utils.scheduler import learning_rate
from tests import command
from tests.command import arguments, metrics, prune, refused, same_tensors, summary, train


def settings(run_dir: Path) -> dict:
    return read_json(run_dir / "config.json")["config"]


@pytest.mark.slow
@pytest.mark.parametrize(
    "schedule",
    [("constant",), ("exponential", "--gamma", "0.5"), ("multistep", "--milestones", "1", "3")],
    ids=lambda s: s[0],
)
def test_it_is_the_run_that_it_would_have_been(tmp_path, schedule):
    schedule = ("--scheduler", *schedule)
    first = train(tmp_path, *schedule, "--epochs", "2")
    then = summary(first)
    longer = train(tmp_path, *schedule, "--epochs", "4", "--resume")
    whole = train(tmp_path, *schedule, "--epochs", "4", name="whole")
    for name in "model.safetensors", "checkpoints/round-00000012.safetensors":
        assert same_tensors(longer / name, whole / name)
    assert read_json(longer / "config.json")["identity"] == read_json(whole / "config.json")["identity"]
    assert summary(longer) == summary(whole) and metrics(longer)[-1]["round"] == 12
    assert summary(tmp_path / "run" / "epochs-2" / "stage1") == then
    assert main.main(arguments(tmp_path, *schedule, "--epochs", "4", "--resume")) == 0  # finished


@pytest.mark.slow
def test_other_schedules_begin_anew_and_everybody_knows(tmp_path, capsys):
    """Replay, scores and a pruning of the run are those of one that was trained with these restarts."""
    pruning = ("--pruning_algorithm", "cascade", "--train_ratio", "0.8", "--no-control")
    prune(tmp_path, "--epochs", "2", *pruning)
    before = {path.name for path in (tmp_path / "run").iterdir()}
    capsys.readouterr()
    longer = prune(tmp_path, "--epochs", "4", *pruning, "--resume")
    assert "the cosine learning rate schedule restarts" in capsys.readouterr().err
    assert settings(longer / "stage1")["restarts"] == [2.0]
    whole = prune(tmp_path, "--epochs", "4", "--restarts", "2", *pruning, name="whole")
    for name in "stage1", "stage2_cascade_0.8":
        assert same_tensors(longer / name / "model.safetensors", whole / name / "model.safetensors")
    scores = [read_scores(folder / "influence" / "cascade.zarr")["scores"] for folder in (longer, whole)]
    np.testing.assert_array_equal(*scores)
    moved = {name for name in before if not name.startswith(".")} - {"to_check.csv"}  # which the user may be filling in
    moved |= {".cleaned.csv.sha256", ".scores.csv.sha256", ".workers.csv.sha256"}
    assert {path.name for path in (longer / "epochs-2").iterdir()} == moved

    replay = ["--config", str(longer / "stage1" / "config.json"), "--results_dir", str(tmp_path), "--run_name", "again"]
    assert main.main(replay) == 0
    assert same_tensors(tmp_path / "again/stage1/model.safetensors", whole / "stage1" / "model.safetensors")
    third = train(tmp_path, "--epochs", "6", "--resume")
    assert settings(third)["restarts"] == [2.0, 4.0]
    rates = {line["round"]: line["lr"] for line in metrics(third)}
    expected = [learning_rate("cosine", r, base_lr=0.05, rounds_per_epoch=3, total_rounds=6) for r in range(6)]
    assert all(rate == expected[max(0, r - 1) % 6] for r, rate in rates.items()) and len(rates) > 5


class Killed(BaseException):
    """Stands for kill -9."""


STEPS = ["shutil.copytree", "bind_states", "shutil.rmtree", "write_json", "describe"]


@pytest.mark.ci_every(2)
@pytest.mark.slow
@pytest.mark.parametrize("name", STEPS)
@pytest.mark.parametrize("call", [1, 2])
def test_a_kill_on_the_way_loses_nothing(tmp_path, monkeypatch, name, call):
    """Each step is left out, or cut off when it has been done."""
    first = train(tmp_path, "--epochs", "2")
    (tmp_path / "run" / "audit.json").write_text("{}")
    (tmp_path / "run" / "influence").mkdir()
    then, module = summary(first), shutil if "." in name else more_epochs
    name, left = name.rpartition(".")[2], call
    real = getattr(module, name)

    def killed(*arguments, **options):
        nonlocal left
        left -= 1
        if left == 0:
            raise Killed
        return real(*arguments, **options)

    with monkeypatch.context() as patched:
        patched.setattr(module, name, killed)
        try:
            main.main(arguments(tmp_path, "--epochs", "4", "--resume"))
        except Killed:
            pass
    kept = tmp_path / "run" / "epochs-2" / "stage1"
    assert summary(kept if (kept / "summary.json").exists() else first) == then
    whole = train(tmp_path, "--epochs", "4", "--restarts", "2", name="whole")
    longer = train(tmp_path, "--epochs", "4", "--resume")
    assert same_tensors(longer / "model.safetensors", whole / "model.safetensors")
    assert summary(kept) == then and (kept.parent / "audit.json").exists()


@pytest.mark.slow
def test_what_it_cannot_do_is_a_line(tmp_path, capsys):
    run = train(tmp_path, "--max_rounds", "4")
    more = arguments(tmp_path, "--max_rounds", "4", "--epochs", "4", "--resume")
    assert "stopped after 4 of 6 rounds" in refused(capsys, main.main(more))
    (run / "summary.json").unlink()
    assert "is incomplete: finish it with --epochs 2 --resume" in refused(capsys, main.main(more))
    run = train(tmp_path, "--overwrite")
    assert "--lr" in refused(capsys, main.main(arguments(tmp_path, "--epochs", "4", "--lr", "0.1", "--resume")))
    assert "--epochs" in refused(capsys, main.main(arguments(tmp_path, "--epochs", "1", "--resume")))
    assert "--epochs" in refused(capsys, main_pruned.main(arguments(tmp_path, "--epochs", "4")))
    assert "below --epochs" in refused(capsys, main.main(arguments(tmp_path, "--restarts", "2", name="other")))
    record = read_json(run / "config.json")
    (run / "config.json").write_text(json.dumps(record | {"config": record["config"] | {"ledger": "books"}}))
    assert "ledger" in refused(capsys, main.main(arguments(tmp_path, "--epochs", "4", "--resume")))
    assert not list((tmp_path / "run").glob("*epochs*"))


def test_what_was_made_after_a_kill_is_kept_too(tmp_path):
    """The copy was there, and nothing had been deleted yet."""
    run = train(tmp_path, "--epochs", "2")
    shutil.copytree(run, tmp_path / "run" / "epochs-2" / "stage1")
    (tmp_path / "run" / "stage2_random_0.5").mkdir()
    (tmp_path / "run" / "stage2_random_0.5" / "summary.json").write_text("{}")
    train(tmp_path, "--epochs", "4", "--resume")
    assert (tmp_path / "run" / "epochs-2" / "stage2_random_0.5" / "summary.json").is_file()
    assert not list((tmp_path / "run").glob(".epochs*"))


@pytest.mark.slow
def test_a_run_is_lengthened_again_by_its_own_record(tmp_path):
    run = train(tmp_path, "--epochs", "1")
    words = ["--config", str(run / "config.json"), "--results_dir", str(tmp_path), "--run_name", "run", "--resume"]
    for epochs in "2", "3":
        assert main.main([*words, "--epochs", epochs]) == 0
    assert settings(run)["restarts"] == [1.0, 2.0]


def test_a_pruned_run_is_not_lengthened(tmp_path):
    """It would take all that was pruned for what was computed from it."""
    with pytest.raises(UsageError, match="use --stage2_epochs"):
        more_epochs.lengthen_run(None, tmp_path / "stage2_if_0.9", 9)


@pytest.mark.slow
def test_all_seeds_have_one_schedule(tmp_path):
    train(tmp_path, "--epochs", "1", "--seeds", "2")
    train(tmp_path, "--epochs", "2", "--seeds", "3", "--resume")
    stages = [tmp_path / "run" / f"seed-{s}" / "stage1" for s in range(3)]
    assert [settings(stage)["restarts"] for stage in stages] == [[1.0]] * 3
    assert command.load(tmp_path / "run" / "summary.json")["epochs"] == 2


@pytest.mark.slow
def test_an_overwritten_run_takes_its_past_along(tmp_path):
    train(tmp_path, "--epochs", "1")
    train(tmp_path, "--epochs", "2", "--resume")
    train(tmp_path, "--epochs", "1", "--overwrite")
    assert not (tmp_path / "run" / "epochs-1").exists()
