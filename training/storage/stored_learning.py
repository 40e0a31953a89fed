"""Which trainings keep a learning record (workers/learning_record.py), and how it goes through their checkpoints."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from torch import Tensor

from decentralized.storage.folder_reader import RunFolder
from decentralized.training.core.prepared_job import Job
from decentralized.training.protocols import load_protocol
from decentralized.workers.learning_record import Recorder, read_learning
from decentralized.workers.worker_vision import Fleet


def make_recorder(job: Job, fleet: Fleet, run_dir: Path) -> Recorder | None:
    """Return the recorder of a classifier's stage 1. A private run has none, because no noise would protect it."""
    task = job.dataset.task
    is_pruned_later = RunFolder(run_dir).is_stage1 and task.one_class and load_protocol(job.config).has_steps
    if not is_pruned_later or job.privacy is not None:
        return None
    return Recorder(job.shards, fleet.owned, fleet.samples.targets_n, fleet.batches.width, task.num_outputs)


def fetch(fleet: Fleet) -> dict[str, Tensor]:
    """Return the tensors that the record adds to a checkpoint."""
    return {} if fleet.recorder is None or fleet.recorder.is_lost else fleet.recorder.copy_tensors()


def restore(fleet: Fleet, tensors: Mapping[str, Tensor]) -> None:
    """Go to the record of a checkpoint. A run that has begun without one gets none, since its early draws are lost."""
    if fleet.recorder is None:
        return
    if stored := read_learning(tensors):
        fleet.recorder.restore(stored)
    else:
        fleet.recorder.is_lost = True
