"""A run killed at any instant and resumed ends as one that was not killed, to the bit."""

from __future__ import annotations

import math
import os
import random
import resource
import signal
import time
from pathlib import Path

import numpy as np
import pytest

from decentralized import main, main_pruned
from decentralized.storage import tensor_files
from decentralized.storage.score_files import read_scores
from decentralized.training import protocols, trainer
from decentralized.training.measuring import final_result as training_result
from decentralized.training.storage import checkpoint
from tests import ROOT, command
from tests.command import (
    LONGER,
    Killed,
    arguments,
    kill_in_round,
    metrics,
    prune,
    refused,
    same_tensors,
    summary,
    train,
    train_until_killed,
)
from tests.forked_python import ForkedPython

pytestmark = pytest.mark.numpy1  # also runs with NumPy 1

ROUNDS = 18


@pytest.fixture(scope="module")
def whole(tmp_path_factory):
    """The run without a kill."""
    run_dir = train(tmp_path_factory.mktemp("whole"), *LONGER)
    assert summary(run_dir)["rounds"] == ROUNDS
    return run_dir


def assert_same_end(run_dir: Path, whole: Path) -> None:
    """Same final rows and momentum, model, metrics and summary."""
    last = f"checkpoints/round-{ROUNDS:08d}.safetensors"
    assert same_tensors(run_dir / last, whole / last)
    assert same_tensors(run_dir / "model.safetensors", whole / "model.safetensors")
    assert metrics(run_dir) == metrics(whole)
    assert summary(run_dir) == summary(whole)


@pytest.mark.fast_cases(1)
@pytest.mark.parametrize("count", [1, 4, 12, 18, 2, 3, 7, 17])
def test_resumed_run_ends_like_an_undisturbed_one(tmp_path, whole, count):
    train_until_killed(tmp_path, count)
    assert_same_end(train(tmp_path, *LONGER, "--resume"), whole)


# ---- Ctrl-C ---------------------------------------------------------------------------------------------


@pytest.fixture(autouse=True)
def interruptible():
    """Heed Ctrl-C also where the tests were started in the background, which ignores it."""
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    yield
    signal.signal(signal.SIGINT, before)


def signal_in_round(monkeypatch, count: int, *numbers: int) -> None:
    """Send these signals to this process while the next run is in its ``count``-th round."""

    def mix_round(fleet, job, plan, r):
        if r == count - 1:
            for number in numbers:
                signal.raise_signal(number)
        original(fleet, job, plan, r)

    original = protocols.mix_round
    monkeypatch.setattr(protocols, "mix_round", mix_round)


SELDOM = (*LONGER, "--checkpoint_every", "99")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("signals", "longest_end", "kept", "told"),
    [
        ([signal.SIGINT], math.inf, 7, "finishing and saving the current round"),
        ([signal.SIGINT, signal.SIGINT], math.inf, None, "finishing and saving the current round"),
        ([signal.SIGINT], 0.0, None, "the training after round 0 is lost"),
    ],
    ids=["once", "twice", "large"],
)
def test_an_interrupted_run_keeps_the_round_under_way(
    tmp_path, whole, capsys, monkeypatch, signals, longest_end, kept, told
):
    monkeypatch.setattr(trainer, "LONGEST_END", longest_end)
    with monkeypatch.context() as patch:
        signal_in_round(patch, 7, *signals)
        assert main.main(arguments(tmp_path, *SELDOM)) == 130
    *_, before, last = capsys.readouterr().err.splitlines()
    assert told in before and ("at round 7" if kept else "has no checkpoint yet") in last
    assert signal.getsignal(signal.SIGINT) is signal.default_int_handler
    run_dir = tmp_path / "run" / "stage1"
    assert [checkpoint.round_of(path) for path in checkpoint.stored(run_dir / "checkpoints")] == [kept] * bool(kept)
    assert_same_end(train(tmp_path, *SELDOM, "--resume"), whole)


def test_a_program_that_is_asked_to_end_does_so_after_the_round(tmp_path, monkeypatch):
    """By SIGTERM: whatever it does then, main() does not return to it as if nothing had been."""

    class Ended(BaseException):
        pass

    def end(*_):
        assert checkpoint.latest(tmp_path / "run" / "stage1" / "checkpoints").round == 7
        raise Ended

    monkeypatch.setattr(trainer, "LONGEST_END", math.inf)
    signal_in_round(monkeypatch, 7, signal.SIGTERM)
    former = signal.signal(signal.SIGTERM, end)
    try:
        with pytest.raises(Ended):
            main.main(arguments(tmp_path, *SELDOM))
    finally:
        signal.signal(signal.SIGTERM, former)


@pytest.mark.slow
def test_an_interrupted_pruning_ends_as_another(tmp_path, monkeypatch):
    """In stage 1, whose states are scored, and in stage 2."""
    monkeypatch.setattr(trainer, "LONGEST_END", math.inf)
    flags = (*SELDOM, "--pruning_algorithm", "cascade", "--train_ratio", "0.8", "--no-control")
    expected = prune(tmp_path, *flags, name="expected")
    for count, resume in ((8, ()), (7, ("--resume",)), (9, ("--resume",))):
        with monkeypatch.context() as patch:
            signal_in_round(patch, count, signal.SIGINT)
            code = main_pruned.main(arguments(tmp_path, *flags, *resume))
        assert code == 130
    run = prune(tmp_path, *flags, "--resume")
    for name in "stage1", "stage2_cascade_0.8":
        assert_same_end(run / name, expected / name)
    scores = [read_scores(folder / "influence" / "cascade.zarr")["scores"] for folder in (run, expected)]
    np.testing.assert_array_equal(*scores)


RESUMED = [
    ("--protocol", "fedavg", "--epochs", "6"),
    ("--protocol", "fedasync", "--epochs", "4"),
    ("--protocol", "chained", "--epochs", "4"),
    ("--protocol", "local", "--local_steps", "2"),
    ("--patience", "1", "--min_delta", "0.2", "--scheduler", "multistep", "--warmup_step", "3"),
    ("--optimizer", "adamw", "--lr", "0.002", "--model", "cnn", "--channels_last", "--epochs", "2"),
    ("--optimizer", "adam", "--lr", "0.002", "--protocol", "chained", "--epochs", "2"),
    ("--protocol", "qg", "--optimizer", "nesterov", "--local_steps", "2", "--epochs", "3"),
    ("--protocol", "d2", "--mode", "line", "--epochs", "3"),
    ("--protocol", "tracking", "--epochs", "3"),
    ("--protocol", "choco", "--compression", "quantize", "--mode", "ring", "--epochs", "3"),
    ("--protocol", "relay", "--mode", "tree", "--epochs", "3"),
    ("--protocol", "pushsum", "--mode", "exponential", "--epochs", "3"),
    ("--protocol", "diloco", "--optimizer", "adamw", "--lr", "0.002", "--local_steps", "2", "--epochs", "3"),
    ("--protocol", "scaffold", "--fraction_fit", "0.5", "--epochs", "4"),
    ("--protocol", "fedprox", "--server_momentum", "0.5", "--epochs", "4"),
    ("--model", "cnn", "--engine", "threads", "--augment", "crop_flip", "--epochs", "2", "--eval_every", "1"),
]


@pytest.mark.ci_every(2)
@pytest.mark.slow
@pytest.mark.parametrize("flags", RESUMED, ids=lambda flags: " ".join(flags[:2]))
def test_other_runs_resume_too(tmp_path, flags):
    has_graph = not {"fedavg", "fedasync", "chained", "local", "diloco", "scaffold", "fedprox"} & set(flags)
    flags = (*(LONGER if has_graph else LONGER[:-2]), *flags)
    whole = train(tmp_path, *flags, name="whole")
    rounds = summary(whole)["rounds"]
    with pytest.MonkeyPatch.context() as patch, pytest.raises(Killed):
        kill_in_round(patch, max(2, 2 * rounds // 3))
        train(tmp_path, *flags)
    run_dir = train(tmp_path, *flags, "--resume")
    assert metrics(run_dir) == metrics(whole) and summary(run_dir) == summary(whole)
    assert same_tensors(run_dir / "model.safetensors", whole / "model.safetensors")


@pytest.mark.slow
def test_killed_again_and_again(tmp_path, whole):
    train_until_killed(tmp_path, 5)
    for count in (3, 4, 1, 6):
        train_until_killed(tmp_path, count, "--resume")
    assert_same_end(train(tmp_path, *LONGER, "--resume"), whole)


@pytest.mark.slow
@pytest.mark.parametrize("where", ["save_model", "write_json"])
def test_killed_between_training_and_the_summary(tmp_path, whole, monkeypatch, where):
    original = getattr(training_result, where)

    def killed(*arguments):
        if where == "save_model" or arguments[0].name == "summary.json":
            raise Killed
        original(*arguments)

    with monkeypatch.context() as patch:
        patch.setattr(training_result, where, killed)
        with pytest.raises(Killed):
            train(tmp_path, *LONGER)
    assert_same_end(train(tmp_path, *LONGER, "--resume"), whole)


@pytest.mark.slow
def test_killed_while_a_checkpoint_is_written(tmp_path, whole, monkeypatch):
    def torn(tensors, path, metadata):
        original(tensors, path, metadata)
        data = Path(path).read_bytes()
        Path(path).write_bytes(data[: len(data) // 2])
        raise Killed

    original = tensor_files.save_file
    with monkeypatch.context() as patch:
        patch.setattr(tensor_files, "save_file", torn)
        with pytest.raises(Killed):
            train(tmp_path, *LONGER)
    run_dir = train(tmp_path, *LONGER, "--resume")
    assert_same_end(run_dir, whole)
    assert all(p.suffix == ".safetensors" for p in (run_dir / "checkpoints").iterdir())


# ---- damaged files ------------------------------------------------------------------------------------


def truncate(path: Path) -> None:
    """Lose the second half."""
    path.write_bytes(path.read_bytes()[: path.stat().st_size // 2])


def flip(path: Path, position: int) -> None:
    """Flip one bit."""
    data = bytearray(path.read_bytes())
    data[position] ^= 4
    path.write_bytes(data)


def empty(path: Path) -> None:
    """What some file systems leave after a power cut."""
    path.write_bytes(b"")


DAMAGE = {
    "truncated": truncate,
    "empty": empty,
    "bit of a weight": lambda path: flip(path, path.stat().st_size - 1000),
    "bit of the length": lambda path: flip(path, 2),
    "zeros": lambda path: path.write_bytes(bytes(path.stat().st_size)),
}


@pytest.mark.slow
@pytest.mark.parametrize("damage", DAMAGE.values(), ids=DAMAGE.keys())
def test_damaged_checkpoint_falls_back_to_the_one_before(tmp_path, whole, capsys, damage, copy_run, killed_run):
    run_dir = copy_run(killed_run) / "stage1"
    before, last = checkpoint.stored(run_dir / "checkpoints")
    damage(last)
    with pytest.warns(UserWarning, match="is damaged or missing"):
        assert checkpoint.latest(run_dir / "checkpoints").round == checkpoint.read(before).round == 8
    capsys.readouterr()
    assert_same_end(train(tmp_path, *LONGER, "--resume"), whole)
    assert "warning: " in (shown := capsys.readouterr().err) and last.name in shown


def test_any_flipped_bit_of_a_checkpoint_is_noticed(tmp_path, copy_run, killed_run):
    """The header holds the trainer's state and the round: as precious as the weights."""
    run_dir = copy_run(killed_run) / "stage1"
    path = checkpoint.stored(run_dir / "checkpoints")[-1]
    data = path.read_bytes()
    header = 8 + int.from_bytes(data[:8], "little")
    chosen = random.Random(0)
    missed = []
    for position in [*chosen.sample(range(header), 150), *chosen.sample(range(header, len(data)), 50)]:
        flip(path, position)
        try:
            checkpoint.read(path)
            missed.append(data[max(0, position - 20) : position + 20])
        except ValueError:
            pass
        path.write_bytes(data)
    assert not missed


@pytest.mark.slow
def test_all_checkpoints_damaged_starts_anew(tmp_path, whole, capsys, copy_run, killed_run):
    run_dir = copy_run(killed_run) / "stage1"
    for path in checkpoint.stored(run_dir / "checkpoints"):
        truncate(path)
    capsys.readouterr()
    assert_same_end(train(tmp_path, *LONGER, "--resume"), whole)
    assert capsys.readouterr().err.count("warning: ") == 2


def test_torn_last_line_of_the_metrics(tmp_path, whole, copy_run, killed_run):
    run_dir = copy_run(killed_run) / "stage1"
    with open(run_dir / "metrics.jsonl", "a") as file:
        file.write('{"round": 12, "val_lo')
    assert_same_end(train(tmp_path, *LONGER, "--resume"), whole)


def test_damaged_config_is_refused(tmp_path, capsys, copy_run, killed_run):
    run_dir = copy_run(killed_run) / "stage1"
    for content in ("", "{}", "[]", '{"config": 3}', '{"config": {}, "execution": {"engine": "loop"}}'):
        (run_dir / "config.json").write_text(content)
        line = refused(capsys, main.main(arguments(tmp_path, *LONGER, "--resume")))
        assert "config.json" in line and "--overwrite" in line


@pytest.mark.parametrize(
    "flags",
    [
        ("--lr", "0.2"),
        ("--alpha", "0.5"),
        ("--epochs", "7"),
        ("--model", "mlp_smooth"),
        ("--eval_every", "2"),
    ],
)
def test_another_configuration_is_not_resumed(tmp_path, capsys, flags, copy_run, killed_run):
    run_dir = copy_run(killed_run) / "stage1"
    before = {p: p.read_bytes() for p in run_dir.rglob("*") if p.is_file()}
    line = refused(capsys, main.main(arguments(tmp_path, *LONGER, "--resume", *flags)))
    assert flags[0] in line
    assert before == {p: p.read_bytes() for p in run_dir.rglob("*") if p.is_file()}


@pytest.mark.slow
def test_changed_contents_of_a_named_file_are_noticed(tmp_path, capsys):
    dropped = tmp_path / "dropped.txt"
    dropped.write_text("3\n5\n")
    train_until_killed(tmp_path, 4, "--drop_samples", str(dropped))
    dropped.write_text("3\n7\n")
    again = arguments(tmp_path, *LONGER, "--resume", "--drop_samples", str(dropped))
    assert "--drop_samples" in refused(capsys, main.main(again))
    moved = tmp_path / "moved.txt"
    moved.write_text("3\n5\n")
    assert main.main([*again[:-1], str(moved)]) == 0


def test_what_does_not_change_the_numbers_may_differ(tmp_path, whole, copy_run, killed_run):
    copy_run(killed_run)
    run_dir = train(tmp_path, *LONGER, "--resume", "--engine", "auto", "--threads", "1", "--checkpoint_every", "5")
    assert metrics(run_dir) == metrics(whole)
    assert command.load(run_dir / "config.json")["execution"]["engine"] == "vmap"


def test_two_checkpoints_are_kept_until_the_run_has_ended(whole, killed_run):
    kept = [checkpoint.stored(run_dir / "checkpoints") for run_dir in (killed_run / "stage1", whole)]
    assert [[checkpoint.read(path).round for path in stored] for stored in kept] == [[8, 10], [ROUNDS]]


# ---- disks that refuse ----------------------------------------------------------------------------------


@pytest.mark.slow
def test_full_disk_while_a_checkpoint_is_written(tmp_path, whole, capsys, monkeypatch):
    def full(*_):
        raise OSError(28, "No space left on device")

    with monkeypatch.context() as patch:
        original, calls = tensor_files.save_file, []

        def save_file(*arguments):
            calls.extend([arguments] * ("rows" in arguments[0]))  # checkpoints, and not the kept models
            return (full if len(calls) == 4 else original)(*arguments)

        patch.setattr(tensor_files, "save_file", save_file)
        line = refused(capsys, main.main(arguments(tmp_path, *LONGER)))
    assert "No space left" in line and "--resume" in line
    run_dir = tmp_path / "run" / "stage1"
    assert checkpoint.latest(run_dir / "checkpoints").round == 6
    assert_same_end(train(tmp_path, *LONGER, "--resume"), whole)


@pytest.mark.parametrize("limit", [1_000, 30_000])
def test_file_size_limit(tmp_path, capsys, limit):
    """A quota: 1 kB stops config.json or the partition, 30 kB the first checkpoint (rows of 100 kB)."""
    before = resource.getrlimit(resource.RLIMIT_FSIZE)
    try:
        resource.setrlimit(resource.RLIMIT_FSIZE, (limit, before[1]))
        code = main.main(arguments(tmp_path, *LONGER))
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, before)
    assert refused(capsys, code).startswith("error: cannot write")
    assert not list(tmp_path.rglob("*.tmp"))


@pytest.mark.slow
def test_full_disk_while_the_model_is_written(tmp_path, capsys, monkeypatch):
    """Training is done: nothing of it may be lost."""
    from decentralized.networks import model_files

    def full(*_, **__):
        raise OSError(28, "No space left on device")

    with monkeypatch.context() as patch:
        patch.setattr(model_files, "write_tensor_file", full)
        assert "No space left" in refused(capsys, main.main(arguments(tmp_path, *LONGER)))
    assert checkpoint.latest(tmp_path / "run" / "stage1" / "checkpoints").round == ROUNDS


@pytest.mark.parametrize("name", ["write_json", "write_partition"])
def test_read_only_results_folder(tmp_path, capsys, monkeypatch, name):
    """Tests may run as root, whom no permission stops: the disk refuses instead."""
    original = os.replace

    def replace(source, target):
        if str(target).startswith(str(tmp_path)):
            raise OSError(30, "Read-only file system", str(target))
        original(source, target)

    monkeypatch.setattr(os, "replace", replace)
    line = refused(capsys, main.main(arguments(tmp_path)))
    assert "Read-only" in line and "--results_dir" in line


def test_a_file_where_the_checkpoints_go(tmp_path, capsys):
    run_dir = train_until_killed(tmp_path, 1)
    (run_dir / "checkpoints").write_text("in the way")
    line = refused(capsys, main.main(arguments(tmp_path, *LONGER, "--resume")))
    assert "checkpoints" in line


# ---- real kills -------------------------------------------------------------------------------------------


def start(folder: Path, *more: str) -> ForkedPython:
    """main.py as a process of its own, which gets kill -9 at the end of the block."""
    return ForkedPython([ROOT / "main.py", *arguments(folder, *LONGER, "--engine", "threads", *more)])


def wait_for(path: Path, process: ForkedPython) -> None:
    """Until the file is there or the process has ended."""
    end = time.monotonic() + 60
    while not path.exists() and process.poll() is None and time.monotonic() < end:
        time.sleep(0.002)


@pytest.mark.slow
def test_kill_9(tmp_path):
    whole = train(tmp_path, *LONGER, "--engine", "threads", name="whole")
    run_dir = tmp_path / "run" / "stage1"
    with start(tmp_path) as process:
        wait_for(run_dir / "checkpoints", process)
    assert process.returncode == -signal.SIGKILL and not (run_dir / "summary.json").exists()
    assert_same_end(train(tmp_path, *LONGER, "--engine", "threads", "--resume"), whole)


@pytest.mark.slow
def test_kill_9_at_twenty_random_instants(tmp_path):
    """A checkpoint every round keeps the disk busy, so that many kills fall into a write."""
    flags = ("--engine", "threads", "--checkpoint_every", "1", "--eval_every", "1", "--epochs", "40")
    whole = train(tmp_path, *LONGER, *flags, name="whole")
    chosen = random.Random(0)
    run_dir = tmp_path / "run" / "stage1"
    kills = torn = 0
    for _ in range(20):
        with start(tmp_path, *flags, "--resume") as process:
            wait_for(run_dir / "config.json", process)
            time.sleep(chosen.uniform(0.0, 1.0) if kills else 0.0)
        assert process.returncode in (0, -signal.SIGKILL)
        kills += process.returncode != 0
        torn += len(list(run_dir.rglob("*.tmp")))
        if (run_dir / "summary.json").exists():
            break
    assert kills >= 1
    assert train(tmp_path, *LONGER, *flags, "--resume") == run_dir
    assert metrics(run_dir) == metrics(whole) and summary(run_dir) == summary(whole)
    assert same_tensors(run_dir / "model.safetensors", whole / "model.safetensors")
