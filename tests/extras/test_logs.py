"""Dashboards of others: what they are told is what metrics.jsonl has, and training is the same with and without."""

from __future__ import annotations

import json
import sys
import time
from pathlib import Path

import pytest

from decentralized import main
from decentralized.storage.run_files import read_json

WORDS = "--model mlp --num_workers 3 --max_train 300 --epochs 2 --quiet --no-plots".split()


def lines_of(run_dir: Path) -> list[dict]:
    return [json.loads(line) for line in (run_dir / "metrics.jsonl").read_text().splitlines()]


def train(folder: Path, *words: str) -> Path:
    assert main.main([*WORDS, "--results_dir", str(folder), "--run_name", "run", *words]) == 0
    return folder / "run" / "stage1"


def events_of(run_dir: Path):
    from tensorboard.backend.event_processing.event_accumulator import EventAccumulator

    return EventAccumulator(str(run_dir / "tensorboard"), size_guidance={"scalars": 0, "images": 0}).Reload()


@pytest.mark.slow
def test_tensorboard_gets_every_figure_the_settings_and_the_plots(tmp_path):
    run_dir = train(tmp_path / "told", "--log", "tensorboard")
    plain = train(tmp_path / "plain")
    assert (run_dir / "model.safetensors").read_bytes() == (plain / "model.safetensors").read_bytes()
    events, lines = events_of(run_dir), lines_of(run_dir)
    for name in ("val_loss", "consensus_val_accuracy", "consensus_distance"):
        told = [(event.step, event.value) for event in events.Scalars(name)]
        assert told == [(line["round"], pytest.approx(line[name], rel=1e-6, abs=1e-9)) for line in lines]
    for k in range(3):
        values = [event.value for event in events.Scalars(f"worker_val_accuracy/{k:02d}")]
        assert values == pytest.approx([line["worker_val_accuracy"][k] for line in lines])
    assert {"training", "topology", "class_mix", "consensus_distance"} <= set(events.Tags()["images"])
    assert events.Scalars("final/test_accuracy")[0].value == pytest.approx(
        read_json(run_dir / "summary.json")["test_accuracy"]
    )
    assert any("hparams" in name for name in events.summary_metadata)


def killed_and_resumed(folder: Path, monkeypatch, *words: str) -> Path:
    """A run that is stopped after its checkpoint at round 4, and goes on."""
    from decentralized.training.trainer import Trainer

    real = Trainer.save

    def killed(self):
        real(self)
        if self.done == 4:
            raise KeyboardInterrupt

    words = (*words, "--checkpoint_every", "2", "--eval_every", "1")
    with monkeypatch.context() as patched:
        patched.setattr(Trainer, "save", killed)
        assert main.main([*WORDS, "--results_dir", str(folder), "--run_name", "run", *words]) == 130
    return train(folder, *words, "--resume")


@pytest.mark.slow
def test_after_a_kill_no_round_is_told_twice(tmp_path, monkeypatch):
    """The events of rounds after the checkpoint are purged when the run goes on."""
    run_dir = killed_and_resumed(tmp_path, monkeypatch, "--log", "tensorboard")
    steps = [event.step for event in events_of(run_dir).Scalars("val_loss")]
    assert steps == [line["round"] for line in lines_of(run_dir)]


def test_a_dashboard_that_is_not_there_is_said_first(tmp_path, capsys, monkeypatch):
    monkeypatch.setitem(sys.modules, "wandb", None)
    monkeypatch.setattr("importlib.util.find_spec", lambda name: None)
    assert main.main([*WORDS, "--results_dir", str(tmp_path), "--log", "wandb"]) == 2
    assert "--log wandb needs the package 'wandb'" in capsys.readouterr().err and not list(tmp_path.iterdir())


def entries(data: bytes):
    """The records of a .wandb file: a head of 7 bytes, then LevelDB's log format (blocks of 32 KiB)."""
    at, parts = 7, b""
    while at + 7 <= len(data):
        room = 32768 - at % 32768
        length, kind = int.from_bytes(data[at + 4 : at + 6], "little"), data[at + 6]
        if room < 7 or kind == 0:  # the rest of a block is padding
            at += room
            continue
        if at + 7 + length > len(data):  # still being written
            return
        parts += data[at + 7 : at + 7 + length]
        at += 7 + length
        if kind in (1, 4):  # whole, or the last part
            yield parts
            parts = b""


@pytest.fixture
def offline(tmp_path, monkeypatch):
    """Weights & Biases, with nothing of the user's."""
    pytest.importorskip("wandb")
    monkeypatch.delenv("WANDB_MODE", raising=False)
    monkeypatch.setenv("WANDB_CACHE_DIR", str(tmp_path / "cache"))
    monkeypatch.setenv("WANDB_CONFIG_DIR", str(tmp_path / "config"))


def read_wandb_records(file: Path, seconds: float = 60) -> list:
    """Read a .wandb file once its last record is there: the process of Weights & Biases writes in blocks of 32 KiB,
    and may write the last one after the run has ended."""
    from wandb.proto.wandb_internal_pb2 import Record

    deadline = time.monotonic() + seconds
    while True:
        records = [Record.FromString(data) for data in entries(file.read_bytes())]
        if any(record.WhichOneof("record_type") == "exit" for record in records):
            return records
        assert time.monotonic() < deadline, f"{file} has {len(records)} records and no end after {seconds:g} s"
        time.sleep(0.1)


def told_in(file: Path) -> tuple[dict[int, float], dict]:
    """The validation loss of each round, and the settings, in a .wandb file."""
    told, settings = {}, {}
    for record in read_wandb_records(file):
        items = {item.key or "/".join(item.nested_key): item.value_json for item in record.history.item}
        if "val_loss" in items:
            told[int(json.loads(items["round"]))] = json.loads(items["val_loss"])
        for update in record.run.config.update:
            settings[update.key] = json.loads(update.value_json)
    return told, settings


@pytest.mark.slow
def test_wandb_goes_on_with_the_run_that_it_has(tmp_path, monkeypatch, offline):
    run_dir = killed_and_resumed(tmp_path, monkeypatch, "--log", "wandb")
    parts = sorted(run_dir.glob("wandb/offline-run-*/run-*.wandb"))
    assert len(parts) == 2 and len({file.name for file in parts}) == 1  # run-ID.wandb
    first, second = (told_in(file)[0] for file in parts)
    assert max(first) == 4 and min(second) == 5
    assert first | second == pytest.approx({line["round"]: line["val_loss"] for line in lines_of(run_dir)})


@pytest.mark.slow
def test_wandb_keeps_a_run_offline_that_holds_the_same(tmp_path, offline):
    run_dir = train(tmp_path / "told", "--log", "wandb")
    plain = train(tmp_path / "plain")
    assert (run_dir / "model.safetensors").read_bytes() == (plain / "model.safetensors").read_bytes()
    (file,) = run_dir.glob("wandb/offline-run-*/run-*.wandb")
    told, settings = told_in(file)
    assert told == pytest.approx({line["round"]: line["val_loss"] for line in lines_of(run_dir)})
    assert settings["num_workers"] == 3 and settings["model"] == "mlp"
    assert list(run_dir.glob("wandb/offline-run-*/files/media/images/training_*.png"))
