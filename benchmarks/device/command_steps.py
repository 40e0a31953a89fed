"""Split the time of a whole main_pruned.py into its steps, and find out how busy each keeps the GPU."""

from __future__ import annotations

import contextlib
import io
import statistics
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple
from unittest import mock

import torch

from decentralized import main_pruned
from decentralized.benchmarks.common import synchronize
from decentralized.scoring.score_cache import load_scores
from decentralized.scoring.stage1 import Stage1
from decentralized.training.trainer import Trainer

STAGE_1, ROUNDS, SELECTION = "stage 1", "rounds and evaluations", "selection"
METHODS = ("if", "dice", "delete")
CHOOSING = (*METHODS, SELECTION)


class Step(NamedTuple):
    """Hold when a step began and ended, by ``time.monotonic``. ``depth``: the steps that it is a part of."""

    name: str
    depth: int
    start: float
    end: float


class Timeline:
    """Collect the steps of a command."""

    def __init__(self, device: torch.device):
        self.device = device
        self.steps: list[Step] = []
        self._depth = 0

    def watch(self, name: str, function: Callable[..., Any]) -> Callable[..., Any]:
        """Return the function as a step of this name."""

        def run(*arguments: Any, **keywords: Any) -> Any:
            start = time.monotonic()
            self._depth += 1
            result = function(*arguments, **keywords)
            self._depth -= 1
            synchronize(self.device)
            self.steps.append(Step(name, self._depth, start, time.monotonic()))
            return result

        return run


@contextlib.contextmanager
def sample_load(device: torch.device) -> Iterator[dict[float, float]]:
    """Yield the share of the time in which a kernel ran, by the moment at which the driver has told it.

    A profiler would slow the command down."""
    shares: dict[float, float] = {}
    if device.type != "cuda":
        yield shares
        return
    card = f"GPU-{torch.cuda.get_device_properties(device).uuid}"
    query = ["nvidia-smi", f"--id={card}", "--query-gpu=utilization.gpu", "--format=csv,noheader,nounits"]
    with subprocess.Popen([*query, "--loop-ms=100"], stdout=subprocess.PIPE, text=True) as process:

        def read_lines() -> None:
            for line in process.stdout or ():
                if line.strip().isdecimal():  # a partitioned card tells none
                    shares[time.monotonic()] = float(line) / 100

        reader = threading.Thread(target=read_lines)
        reader.start()
        try:
            yield shares
        finally:
            process.terminate()
            reader.join()


def time_pruning(flags: list[str], device: str) -> Callable[[], list[dict[str, Any]]]:
    """Return a function that runs main_pruned.py, and lists its steps. It scores by all three methods, and prunes by
    IF."""
    timeline = Timeline(torch.device(device))

    def score_by_all(stage1: Stage1, method: str) -> torch.Tensor:
        scores = {name: timeline.watch(name, load_scores)(stage1, name)[0] for name in METHODS}
        return scores[method]

    names = {
        "open_stage1": STAGE_1,
        "select_kept_samples": SELECTION,
        "train_and_compare": "stage 2 and its control",
        "publish_run": "tables, figures and the report",
    }
    watched = {function: timeline.watch(name, getattr(main_pruned, function)) for function, name in names.items()}

    def measure() -> list[dict[str, Any]]:
        with (
            mock.patch.dict(vars(main_pruned), watched, load_pruning_scores=score_by_all),
            mock.patch.object(Trainer, "run", timeline.watch(ROUNDS, Trainer.run)),
            contextlib.redirect_stdout(io.StringIO()),
            sample_load(timeline.device) as shares,
        ):
            code = timeline.watch("the command", main_pruned.main)([*flags, "--device", device, "--quiet"])
        if code != 0:
            raise RuntimeError(f"main_pruned.py ended with code {code}")
        return [describe_step(step, shares) for step in sorted(timeline.steps, key=lambda step: step.start)]

    return measure


def describe_step(step: Step, shares: dict[float, float]) -> dict[str, Any]:
    """Return the seconds of a step, and the share of them in which the GPU has worked (None: unknown)."""
    within = [share for moment, share in shares.items() if step.start < moment <= step.end]
    busy = statistics.mean(within) if within else None
    return {"name": step.name, "depth": step.depth, "seconds": step.end - step.start, "busy": busy}
