"""Observers of a run: told what happens, and deciding nothing.

To add one, subclass :class:`Observer` and add it in :func:`observers_of`.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any, Protocol

from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import MetricsLog
from decentralized.training.core.prepared_job import Job
from decentralized.training.protocols import Round
from decentralized.utils.args import Config
from decentralized.utils.errors import check_installed, name_flag
from decentralized.utils.process.progress import bar
from decentralized.utils.registry import OBSERVERS, load
from decentralized.utils.wording import count_noun
from decentralized.workers.worker_vision import Fleet


class Watched(Protocol):
    """A run as observers see it: ``done`` rounds of those up to ``stop_after``; ``resumed``: from a checkpoint;
    ``lead``: this process writes what all have measured; ``sees_all_workers``: false of a real owner."""

    job: Job
    config: Config
    run_dir: Path
    fleet: Fleet
    done: int
    stop_after: int
    resumed: bool
    lead: bool
    sees_all_workers: bool


class Observer:
    """Receive the events of a run. Derive from this class, and override the methods that you need.

    ``begin`` receives the trainer. You may look at the trainer's workers (its ``fleet``) in any later call. ``close``
    is called last, even if the run fails or is interrupted.
    """

    def begin(self, trainer: Watched) -> None:
        """React to the start of the run. A resumed run continues after ``trainer.done`` rounds."""

    def round(self, event: Round) -> None:
        """React to the end of a round."""

    def evaluation(self, line: dict[str, Any]) -> None:
        """React to an evaluation. ``line`` goes to metrics.jsonl, and ``--curves`` draws a number that you add."""

    def end(self, summary: dict[str, Any]) -> None:
        """React to the end of the run. ``summary`` is what will be written to summary.json."""

    def close(self) -> None:
        """Release files and other resources."""


class MetricsLines(Observer):
    """metrics.jsonl: one line an evaluation; lines later than the checkpoint that a run goes on from are cut."""

    def begin(self, trainer: Watched) -> None:
        self._log = MetricsLog(RunFolder(trainer.run_dir).metrics_path)
        self._log.cut_after(trainer.done if trainer.resumed else -1)

    def evaluation(self, line: dict[str, Any]) -> None:
        self._log.append(line)


class Bar(Observer):
    """The progress bar: rounds, and how good the run's model is."""

    def begin(self, trainer: Watched) -> None:
        noun = "worker" if trainer.sees_all_workers else "owner"
        what = f"{trainer.config.protocol} {count_noun(trainer.config.num_workers, noun)}"
        if trainer.config.num_workers == 1 or trainer.config.protocol == "local":
            what = "training"
        self._metric = trainer.job.dataset.task.metric.name
        self._ticks = bar(trainer.stop_after, what, "round", initial=trainer.done)

    def round(self, event: Round) -> None:
        self._ticks.update()

    def evaluation(self, line: dict[str, Any]) -> None:
        of = "consensus_val" if "consensus_val_loss" in line else "val"
        text = f"validation loss {line[f'{of}_loss']:.3f}, {self._metric} {line[f'{of}_{self._metric}']:.3f}"
        if line.get("consensus_distance"):  # a real owner does not know it, and a single model has none
            text += f", consensus distance {line['consensus_distance']:.2g}"
        self._ticks.set_postfix_str(text)

    def close(self) -> None:
        self._ticks.close()


def observers_of(trainer: Watched) -> list[Observer]:
    """Who watches a run; of several processes the first one is watched, but for the ledger."""
    every: list[Observer] = []  # each process signs what its own workers did
    if trainer.config.ledger:
        every.append(load(OBSERVERS, "ledger", "observer")(trainer))
    if not trainer.lead:
        return every
    observers: list[Observer] = [MetricsLines(), *every]
    observers += [] if trainer.config.quiet else [Bar()]
    return observers + [load(OBSERVERS, name, "observer")() for name in dict.fromkeys(trainer.config.log)]


def check_logs(config: Config) -> None:
    """Raises :class:`UsageError` where a package of theirs is missing."""
    for name in config.log:
        check_installed([name], "log", f"{name_flag('log')} {name}")
