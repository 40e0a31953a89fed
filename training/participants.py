"""Say who takes part in a run: whose models are here, who leads, and who waits for whom.

The trainer asks this object, and is otherwise the same in every way to run. There are three forms:

- :class:`Participants`: one process has all workers.
- :class:`TorchrunProcesses`: several processes have some workers each, and share one folder.
- ``peers.learning.own_rounds.Owner``: a real owner has one worker and a folder of its own.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from torch import Tensor

from decentralized.training.core.prepared_job import Job
from decentralized.training.protocols import Protocol, Round, load_protocol
from decentralized.training.run_start import introduce_run
from decentralized.training.setup.memory_check import check_memory
from decentralized.training.storage.same_run import check_same_training
from decentralized.workers.parallel import distributed
from decentralized.workers.worker_vision import Fleet


class Participants:
    """One process that has all workers. It leads, and waits for no other."""

    is_lead = True  # this process writes the run's files
    sees_all_workers = True  # it can measure and average all models at any time
    can_finish_round = True  # after Ctrl-C it can finish the round without help
    keeps_journal = False  # it can repeat the rounds since its last checkpoint without the others

    # ---- meeting the others ---------------------------------------------------------------------

    def wait(self) -> None:
        """Wait until all processes that share the run's folder have come this far."""

    def share(self, value: Any) -> Any:
        """Return the leader's JSON value."""
        return value

    def run_on_lead(self, compute: Callable[[], Any]) -> Any:
        """Call a function in the leading process alone, and return its JSON value in all processes."""
        return compute()

    def watch_others(self, fleet: Fleet) -> contextlib.AbstractContextManager[None]:
        """Return a context in which the loss of another process becomes an error of one line."""
        return contextlib.nullcontext()

    # ---- starting -------------------------------------------------------------------------------

    def load_protocol(self, job: Job) -> Protocol:
        """Return the algorithm of a job."""
        return load_protocol(job.config)

    def check_stored_run(self, run_dir: Path, job: Job) -> None:
        """Raise UsageError unless the job may continue the run in a folder."""
        check_same_training(run_dir, job)

    def make_fleet(self, job: Job) -> Fleet:
        """Return the workers of this process. Raise UsageError where they do not fit into memory."""
        check_memory(job)
        return job.make_fleet()

    def list_shards(self, job: Job) -> list[Tensor]:
        """Return the ids of each worker's training samples, as far as they are known here."""
        return job.shards

    def introduce_run(self, job: Job, rounds: int, run_dir: Path) -> None:
        """Tell the user what is about to be trained."""
        introduce_run(job, rounds, run_dir)

    # ---- training -------------------------------------------------------------------------------

    def run_rounds(self, protocol: Protocol, fleet: Fleet, job: Job, first: int) -> Iterator[Round]:
        """Make the rounds from ``first`` on, and yield their losses and costs."""
        return protocol.run(fleet, job, first)

    def record_state(self) -> dict[str, Any]:
        """Return what a checkpoint must hold besides the state of the trainer."""
        return {}

    def restore_state(self, state: dict[str, Any]) -> dict[str, Any]:
        """Take back from the state of a checkpoint what :meth:`record_state` gave, and return the trainer's state."""
        return state

    def notice_checkpoint(self, run_dir: Path) -> None:
        """Delete what the newest checkpoint has made unnecessary."""

    def describe_processes(self, fleet: Fleet) -> dict[str, Any]:
        """Return what summary.json says about the processes of the run."""
        return {}


class TorchrunProcesses(Participants):
    """Processes that ``torchrun`` has started. The first one leads."""

    can_finish_round = False  # each process is interrupted at another instant

    def __init__(self) -> None:
        self.is_lead = distributed.rank() == 0

    def wait(self) -> None:
        """Wait at a barrier."""
        distributed.barrier()

    def share(self, value: Any) -> Any:
        """Broadcast the value of the first process."""
        return distributed.share_json(value)

    def run_on_lead(self, compute: Callable[[], Any]) -> Any:
        """Broadcast the result of the first process, or its error."""
        return distributed.run_on_rank_0(compute)

    def watch_others(self, fleet: Fleet) -> contextlib.AbstractContextManager[None]:
        """Name the processes that this one may have waited for."""
        return distributed.report_lost_peer(fleet.others)

    def describe_processes(self, fleet: Fleet) -> dict[str, Any]:
        """Return the number of processes, and the bytes that they have sent to each other."""
        if not isinstance(fleet, distributed.ShardedFleet):
            return {}
        return {"processes": distributed.world(), "crossed_bytes": fleet.total_crossed_bytes()}


def find_participants() -> Participants:
    """Return the participants of a simulation, by how this process was started."""
    return TorchrunProcesses() if distributed.started() else Participants()
