"""A short run whose training and scoring ``benchmarks.device.gpu`` times in its measuring processes.

Legend: N workers, D floats a row, C channels, n training samples, T local steps.
"""

from __future__ import annotations

import dataclasses
import math
import tempfile
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import torch
from torch import Tensor

from decentralized.attribution.method import score_samples
from decentralized.benchmarks.common import repeat_for
from decentralized.networks import load_model
from decentralized.scoring.recorded_run import RecordedRun
from decentralized.training.core.prepared_job import Job
from decentralized.training.protocols.gossip import Gossip
from decentralized.training.setup.build import build
from decentralized.training.storage import checkpoint
from decentralized.utils.args import Config
from decentralized.utils.process.progress import Progress, ignored
from decentralized.workers.engines.engine import Engine
from decentralized.workers.engines.row_layout import RowLayout
from decentralized.workers.worker_vision import Fleet


@dataclass(frozen=True)
class Case:
    """A run to score: gossip on a ring over IID shards. ``images``: 'digits' (1 x 8 x 8) or '3x32x32' (noise
    with the digits' labels: only the time counts; in float32). ``samples``: n."""

    model: str
    images: str
    workers: int
    batch_size: int
    samples: int
    epochs: int
    val_fraction: float
    engine: str
    channels_last: bool
    dtype: str = "float32"

    @property
    def name(self) -> str:
        """For people."""
        layout = " channels_last" if self.channels_last else ""
        return f"{self.model} {self.images} N={self.workers} ({self.engine}{layout})"


def build_job(case: Case, threads: int, device: str = "cpu") -> Job:
    """The case as a run that is ready to start. A GPU records its steps where a CPU would use threads."""
    engine = "graph" if case.engine == "threads" and device != "cpu" else case.engine
    job = build(
        Config(
            model=case.model,
            num_workers=case.workers,
            batch_size=case.batch_size,
            epochs=case.epochs,
            max_train=case.samples,
            val_fraction=case.val_fraction,
            partition="iid",
            lr=0.01,
            engine=engine,
            channels_last=case.channels_last,
            dtype=case.dtype,
            threads=threads,
            device=device,
            quiet=True,
        )
    )
    if case.images == "digits":
        return job
    shape, count = (3, 32, 32), len(job.samples.targets_n)
    images = torch.randint(256, (count, *shape), dtype=torch.uint8, generator=torch.Generator().manual_seed(0))
    half_C = torch.full(shape[:1], 0.5)
    samples = dataclasses.replace(job.samples, inputs_n=images, mean_C=half_C, std_C=half_C)
    job.samples = samples.to(torch.device(device))
    job.model = load_model(case.model, 10, shape, seed=0)
    layout = RowLayout(job.model, case.channels_last)
    row_D = torch.empty(layout.D)
    layout.write(job.model, row_D)
    job.initial_ND, job.engine = row_D[None].to(device), Engine(job.model, layout, engine, threads)
    return job


class Kept:
    """A recorded run with all its states in memory: nothing is replayed."""

    def __init__(self, run: RecordedRun):
        self._run = run
        self.states = [rows_ND.clone() for _, rows_ND in run.forwards(range(run.num_steps + 1))]

    def __getattr__(self, name: str) -> Any:
        return getattr(self._run, name)

    def final(self) -> Tensor:
        """Rows at the end."""
        return self.states[-1]

    def forwards(self, steps: Iterable[int]) -> Iterator[tuple[int, Tensor]]:
        """Rows before each of these steps."""
        return ((t, self.states[t]) for t in steps)

    def backwards(
        self, first: int = 0, progress: Progress = ignored, stop: int | None = None
    ) -> Iterator[tuple[int, Tensor]]:
        """Rows before step t for t = stop-1 .. first."""
        return ((t, self.states[t]) for t in reversed(range(first, self.num_steps if stop is None else stop)))


def train(job: Job, snapshots: Path | None = None) -> Fleet:
    """The whole training, as a run does it but for looking at it. With ``snapshots`` it leaves about sqrt(T)
    states there, as stage 1 does."""
    fleet, every = job.make_fleet(), math.isqrt(Gossip().rounds(job) - 1) + 1
    for event in Gossip().run(fleet, job):
        if snapshots and event.done % every == 0:
            state = checkpoint.Checkpoint(event.done, checkpoint.snapshot(fleet), {})
            checkpoint.write(snapshots / checkpoint.TRAJECTORY, state, keep=None)
    return fleet


class OnePass:
    """A pass over the training data in training steps, by a fleet of its own. An epoch's steps are rounded up to
    whole batches: ``share`` is what n samples take of them."""

    def __init__(self, job: Job):
        self.fleet, self.steps = job.make_fleet(), job.steps_per_epoch
        self.first_N = torch.zeros(job.config.num_workers, dtype=torch.int64)
        self.share = len(job.train_ids) / (self.steps * int(job.batches.sizes_N.sum()))

    def __call__(self) -> None:
        for _ in range(self.steps):
            self.fleet.step(self.first_N, 1e-4)
            self.first_N += 1


class ScoredRun:
    """A case's run, and the seconds that its training, a pass over its data and its scores take."""

    def __init__(self, case: Case, threads: int, seconds: float, device: str = "cpu"):
        self.case, self.seconds, self.device = case, seconds, torch.device(device)
        self.job = job = build_job(case, threads, device)
        self.folder = tempfile.TemporaryDirectory()
        fleet = train(job, Path(self.folder.name))
        self.run = RecordedRun(job, Gossip().rounds(job), Path(self.folder.name))
        self.run.set_final(checkpoint.snapshot(fleet))
        self.kept = Kept(self.run)
        self.one_pass = OnePass(job)
        self.parts: dict[str, Callable[[], object]] = {
            "training": lambda: train(job),
            "pass": self.one_pass,
            "cascade": lambda: score_samples("cascade", self.kept),
        }
        for part in self.parts.values():  # the first run pays for memory and imports
            part()

    def describe(self) -> dict[str, Any]:
        """Sizes of the run."""
        sizes = {"samples": len(self.job.train_ids), "validation": len(self.job.val_ids), "steps": self.run.num_steps}
        return {"case": self.case.name, **sizes, "floats": self.run.fleet.layout.D}

    def measure(self, part: str) -> dict[str, float]:
        """Seconds of the part (of all n samples, where it is about them)."""
        calls, seconds = repeat_for(self.seconds, self.parts[part], self.device)
        share = self.one_pass.share if part == "pass" else 1
        return {"seconds": share * seconds / calls}


def scored_run(case: Case, threads: int, seconds: float, device: str) -> Callable[[str], dict[str, Any]]:
    """For a Probe: the sizes of the run for part "", else its measurements."""
    scored = ScoredRun(case, threads, seconds, device)
    return lambda part="": scored.measure(part) if part else scored.describe()
