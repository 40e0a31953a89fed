"""Read the training losses of rounds, and notice a training that diverges.

Legend: K rounds, R rows of the fleet.
"""

from __future__ import annotations

import contextlib
import dataclasses
from collections.abc import Iterator

import torch

from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import write_json
from decentralized.training.core.attack_advice import advise_against_attack
from decentralized.training.core.prepared_job import Job
from decentralized.training.protocols import Round, check_algorithm
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.errors import UsageError
from decentralized.workers.parallel import distributed

ROUNDS_A_READING = 64


class WorkerFailed(UsageError):
    """A worker's loss is no longer a number."""


class LateLosses:
    """Mean training losses of rounds. A GPU's are read for many rounds together: each reading makes the CPU wait for
    the GPU, and the GPU for the CPU after it."""

    def __init__(self, device: torch.device):
        self._most_waiting = ROUNDS_A_READING if device.type == "cuda" else 1
        self._waiting: list[Round] = []

    def put(self, event: Round) -> list[float]:
        """Return the means that are read now."""
        self._waiting.append(event)
        return self.flush() if len(self._waiting) == self._most_waiting else []

    def flush(self) -> list[float]:
        """Return the means that have not been read yet."""
        events, self._waiting = self._waiting, []
        if events and events[0].train_loss_R.device.type != "cpu":
            losses_KR = torch.stack([event.train_loss_R for event in events]).cpu()
            trained_KR = torch.stack([event.trained_R for event in events]).cpu()
            events = [
                dataclasses.replace(event, train_loss_R=loss_R, trained_R=trained_R)
                for event, loss_R, trained_R in zip(events, losses_KR, trained_KR, strict=True)
            ]
        return [loss for event in events for loss in list_mean_loss(event)]


def list_mean_loss(event: Round) -> list[float]:
    """Return the mean training loss of a round in a list, which is empty where no worker trained."""
    return [mean_loss(event)] if bool(event.trained_R.any()) else []


def mean_loss(event: Round) -> float:
    """The mean training loss of a round over the workers that trained.

    Raises :class:`WorkerFailed` where a worker's loss is not finite.
    """
    failed = (event.trained_R & ~event.train_loss_R.isfinite()).nonzero()[:, 0].tolist()
    if failed:
        raise WorkerFailed(
            f"the training loss of worker {failed[0]} is {event.train_loss_R[failed[0]].item()} in round {event.done}: "
            "lower --lr."
        )
    return event.train_loss_R[event.trained_R].mean().item()


@contextlib.contextmanager
def record_divergence(stage: RunFolder) -> Iterator[None]:
    """Store a :class:`WorkerFailed` of the block, so that tables can tell such a run from an interrupted one."""
    stage.divergence_path.unlink(missing_ok=True)
    try:
        yield
    except WorkerFailed as error:
        write_json(stage.divergence_path, {"error": str(error)})
        raise


@contextlib.contextmanager
def advise_after_failure(job: Job) -> Iterator[None]:
    """Add to a :class:`WorkerFailed` of the block the further remedies that this job accepts."""
    try:
        yield
    except WorkerFailed as error:
        remedies = [str(error).removesuffix(".")]
        if defence := advise_against_attack(job):  # the attack is the likelier cause
            remedies = [f"{remedies[0].removesuffix(': lower --lr')}: use {defence}"]
        elif not job.config.warmup_step:
            remedies.append("add --warmup_step")
        if may_isolate(job):
            remedies.append("continue without the worker with --on_bad_worker isolate")
        raise WorkerFailed(f"{', or '.join(remedies)}.") from None


def may_isolate(job: Job) -> bool:
    """Return whether ``--on_bad_worker isolate`` can be added to a job, and leaves it workers to train."""
    config = job.config
    is_split_over_processes = config.stages > 1 and distributed.world() > 1
    if config.on_bad_worker == "isolate" or config.num_workers == 1 or is_split_over_processes:
        return False
    if isinstance(config, PruningConfig):  # a run that has lost a worker cannot be scored
        return False
    try:
        isolating = dataclasses.replace(config, on_bad_worker="isolate")  # a configuration checks itself
        check_algorithm(dataclasses.replace(job, config=isolating))
    except UsageError:
        return False
    return True
