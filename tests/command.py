"""The command line, called in this process: small runs on the digits."""

from __future__ import annotations

import contextlib
import io
import json
import re
import warnings
from pathlib import Path

import pytest
import safetensors.torch
import torch

from decentralized import main, main_pruned
from decentralized.training.measuring import round_losses as training_round_losses

SMALL = ("--model", "mlp", "--engine", "vmap", "--num_workers", "4", "--max_train", "300", "--epochs", "2",
         "--no-plots", "--quiet")  # fmt: skip
# 18 rounds, killed by `train_until_killed`
LONGER = ("--epochs", "6", "--checkpoint_every", "2", "--eval_every", "3", "--mode", "exponential_one_peer")


def arguments(folder: Path, *flags: str, name: str = "run") -> list[str]:
    """A run of six rounds in ``folder``/``name``; ``flags`` come last, so they win."""
    small = SMALL[:-4] + SMALL[-2:] if "ridge" in flags else SMALL  # which has no epochs
    return [*small, "--results_dir", str(folder), "--run_name", name, *map(str, flags)]


def train(folder: Path, *flags: str, name: str = "run") -> Path:
    """main.py; returns the run directory."""
    assert main.main(arguments(folder, *flags, name=name)) == 0
    return folder / name / "stage1"


def prune(folder: Path, *flags: str, name: str = "run") -> Path:
    """main_pruned.py; returns the folder of the run."""
    assert main_pruned.main(arguments(folder, *flags, name=name)) == 0
    return folder / name


class Killed(BaseException):
    """Stand for kill -9: nothing in the project catches it."""


def kill_in_round(monkeypatch, count: int) -> None:
    """Kill the next run before it has consumed its ``count``-th round."""
    seen = 0

    def mean_loss(event):
        nonlocal seen
        seen += 1
        if seen == count:
            raise Killed
        return original(event)

    original = training_round_losses.mean_loss
    monkeypatch.setattr(training_round_losses, "mean_loss", mean_loss)


def train_until_killed(folder: Path, count: int, *more: str) -> Path:
    """Kill a run of LONGER in its ``count``-th round; returns the run directory."""
    with pytest.MonkeyPatch.context() as patch, pytest.raises(Killed):
        kill_in_round(patch, count)
        main.main(arguments(folder, *LONGER, *more))
    return folder / "run" / "stage1"


def refused(capsys, code: int) -> str:
    """The one line that a refused command prints, checked: exit code 2, one 'error: ' line, no traceback."""
    output = capsys.readouterr()
    errors = [line for line in output.err.splitlines() if line.startswith("error: ")]
    assert code == 2 and len(errors) == 1, output.err
    assert "Traceback" not in output.err and output.err.rstrip().endswith(errors[0]), output.err
    assert len(errors[0]) > len("error: ") + 10
    return errors[0]


def load(path: Path) -> dict:
    """A JSON file."""
    return json.loads(path.read_text())


def read_files(folder: Path) -> dict[Path, bytes]:
    """Read all files below a folder, except locks."""
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file() and "lock" not in path.name}


def metrics(run_dir: Path) -> list[dict]:
    """metrics.jsonl without the wall clock."""
    lines = [json.loads(line) for line in (run_dir / "metrics.jsonl").read_text().splitlines()]
    return [{k: v for k, v in line.items() if k != "seconds"} for line in lines]


def summary(run_dir: Path) -> dict:
    """summary.json without what the wall clock says."""
    return {k: v for k, v in load(run_dir / "summary.json").items() if k not in ("seconds", "samples_per_second")}


def confusion(run_dir: Path) -> tuple:
    """Counts [C, C] and class names of confusion.npz."""
    from decentralized.storage.run_files import read_confusion

    return read_confusion(run_dir)


def same_tensors(a: Path, b: Path) -> bool:
    """Whether two safetensors files hold the same, to the bit (the order of their metadata is random)."""
    one, other = safetensors.torch.load_file(a), safetensors.torch.load_file(b)
    return one.keys() == other.keys() and all(torch.equal(one[name], other[name]) for name in one)


@contextlib.contextmanager
def says(*patterns: str):
    """Check that the block warns with each of these patterns: a command prints its warnings, and ``dl.train`` passes
    them on."""
    said = io.StringIO()
    with contextlib.redirect_stderr(said), warnings.catch_warnings(action="always", record=True) as seen:
        yield
    said.writelines(f"warning: {warning.message}\n" for warning in seen)
    assert all(re.search(f"warning: .*{pattern}", said.getvalue()) for pattern in patterns), said.getvalue()
