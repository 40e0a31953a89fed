"""The end of a run as one typed object: which models are its result, how they did in the test, and what they cost.

The trainer makes it, for simulations and for real owners. ``final_result.save_result`` is its one writer.

Legend: D floats of a row, N workers whose results are known here.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from torch import Tensor

from decentralized.training.core.prepared_job import Job


@dataclass
class Totals:
    """Count what a run has taken so far: seconds, seconds of virtual time, rows (``messages``) and bytes that it sent,
    and samples that it trained on. Checkpoints hold these numbers by the same names."""

    seconds: float = 0.0
    virtual_seconds: float = 0.0
    messages: int = 0
    bytes: int = 0
    samples: int = 0

    @classmethod
    def of_state(cls, state: dict[str, Any]) -> Totals:
        """Return the totals of a checkpoint."""
        return cls(**{field.name: state[field.name] for field in dataclasses.fields(cls)})


@dataclass(frozen=True)
class FinalModels:
    """Say which models are the result of a run.

    model_1D: the model that goes into model.safetensors
    worker: the worker whose own model that is, where workers do not all communicate; None for a common model
    is_mean_of_workers: test results are means over the own models of all workers, and not the results of ``model_1D``
    """

    model_1D: Tensor
    worker: int | None = None
    is_mean_of_workers: bool = False

    @property
    def has_consensus(self) -> bool:
        """Return whether one model stands for all workers."""
        return self.worker is None


@dataclass(frozen=True)
class FinalTest:
    """Hold the loss and the metrics of the result and of each worker [N], and on how many samples each was tested."""

    of_result: dict[str, float]
    of_workers: dict[str, Tensor]
    samples: int
    worker_samples: int
    outputs_1mC: Tensor | None = None  # of the run's model, where they were kept


@dataclass(frozen=True)
class RunEnd:
    """Hold all that a run ends with.

    rounds: after which the models are; fewer than ``rounds_trained`` where the run went back to the best round
    consensus_distance: None where the other workers' models are not known
    notes: further entries of the summary, which replace those of the same name
    """

    models: FinalModels
    test: FinalTest
    totals: Totals
    epochs: float
    rounds: int
    rounds_trained: int
    is_stopped_early: bool
    consensus_distance: float | None
    notes: Mapping[str, Any]

    def summarize(self, job: Job) -> dict[str, Any]:
        """Return the entries that every summary.json has."""
        names = [name for name in self.test.of_result if name != "loss"] + ["loss"]
        totals = self.totals
        summary = {
            **{f"test_{name}": self.test.of_result[name] for name in names},
            **{f"worker_test_{name}": self.test.of_workers[name].tolist() for name in names},
            "test_samples": self.test.samples,
            "worker_test_samples": self.test.worker_samples,
            "metric": vars(job.dataset.task.metric),
            "has_consensus": self.models.has_consensus,
            "consensus_distance": self.consensus_distance,
            "epochs": self.epochs,
            "rounds": self.rounds,
            "rounds_trained": self.rounds_trained,
            "stopped_early": self.is_stopped_early,
            "samples_per_second": totals.samples / totals.seconds if totals.seconds else None,
            "seconds": totals.seconds,
            "virtual_seconds": totals.virtual_seconds,
            "messages": totals.messages,
            "bytes": totals.bytes,
            **job.decisions,
            **self.notes,
        }
        if not self.models.has_consensus:
            summary["model_of_worker"] = self.models.worker
        return summary
