"""The model of a run at a few rounds of its training, in models/, so that its labels are checked without a replay.

They are a cache: a model that is missing, damaged or of another run is had by training up to its round again.

Legend: D floats a row.
"""

from __future__ import annotations

import contextlib
from pathlib import Path

from torch import Tensor

from decentralized.storage.folder_reader import RunFolder
from decentralized.training.core.new_labels import KINDS
from decentralized.training.core.prepared_job import Job
from decentralized.training.protocols import load_protocol
from decentralized.training.storage import checkpoint

STATES = 8  # of a training that judge its labels, the last one included
FREE_BYTES = 250e6  # that the models may take; more only where the last checkpoint is larger


def choose_rounds(rounds: int) -> list[int]:
    """Return the rounds whose models judge labels. They are densest early, where least is memorized."""
    return sorted({-(-rounds * k**2 // STATES**2) for k in range(1, STATES + 1)})


def plan_kept_rounds(job: Job, run_dir: Path, rounds: int) -> list[int]:
    """Return the rounds after which a training of this length writes its model. The last one has a checkpoint."""
    protocol = load_protocol(job.config)
    is_checked = RunFolder(run_dir).is_stage1 and job.dataset.task.kind in KINDS and protocol.has_steps
    is_small = (STATES - 1) * job.initial_ND[0].nbytes <= FREE_BYTES or 2 * job.config.num_workers >= STATES
    is_planned = not job.config.patience  # which makes the length unknown
    return choose_rounds(rounds)[:-1] if is_checked and is_small and is_planned and protocol.has_consensus(job) else []


def write_model(job: Job, run_dir: Path, done: int, model_1D: Tensor) -> None:
    """Write the model after so many rounds."""
    tensors = {"model": job.engine.layout.canonical(model_1D.cpu())}
    state = checkpoint.Checkpoint(done, tensors, {}, job.identity["digest"])
    checkpoint.write(RunFolder(run_dir).models_path, state, keep=None)


def read_model(job: Job, run_dir: Path, done: int) -> Tensor | None:
    """Return the model [1, D] after so many rounds, or None where it is not kept."""
    with contextlib.suppress(ValueError, KeyError):
        state = checkpoint.read_round(RunFolder(run_dir).models_path, done, job.identity["digest"])
        return job.engine.layout.from_canonical(state.tensors["model"]).to(job.initial_ND.device)
    return None


def delete_unused_models(run_dir: Path, rounds: int) -> None:
    """Delete the models that a run of this length does not need: it was shorter when they were written."""
    stored = checkpoint.stored(RunFolder(run_dir).models_path)
    checkpoint.delete(path for path in stored if checkpoint.round_of(path) not in choose_rounds(rounds))
