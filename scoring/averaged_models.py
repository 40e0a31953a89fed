"""A run's model after some of its rounds, under any algorithm. A ``target`` worker:K means that worker's model.

Legend: N workers, D floats a row.
"""

from __future__ import annotations

from collections.abc import Iterator

from torch import Tensor

from decentralized.scoring.recorded_run import RecordedRun
from decentralized.training.protocols import load_protocol
from decentralized.workers.worker_vision import Fleet


def space_rounds(run: RecordedRun, count: int) -> list[int]:
    """Return at most ``count`` evenly spaced rounds that end with the last one. Ridge regression has only that."""
    count = min(count, run.rounds) if run.num_steps else 1
    return [-(-run.rounds * k // count) for k in range(1, count + 1)]


def read_models(run: RecordedRun, count: int, target: str) -> Iterator[Tensor]:
    """Yield the model [1, D] after each round of :func:`space_rounds`."""
    earlier = space_rounds(run, count)[:-1]
    if run.is_plain:  # a replay can begin at the nearest snapshot
        for _, rows_ND in run.forwards(run.first_step[done] for done in earlier):
            yield average_rows(rows_ND, target)
    elif earlier:
        yield from replay_rounds(run, earlier, target)
    yield find_final_model(run, target)


def find_final_model(run: RecordedRun, target: str) -> Tensor:
    """Return the model [1, D] at the end of the run."""
    if run.is_plain or not run.num_steps:
        return average_rows(run.final(), target)
    return select_model(run, run.restore_final_fleet(), target)


def replay_rounds(run: RecordedRun, rounds: list[int], target: str) -> Iterator[Tensor]:
    """Train again from the start, and yield the model [1, D] after each of these rounds."""
    fleet = run.job.make_fleet(run.job.sample_weights_n[None])
    for event in load_protocol(run.job.config).run(fleet, run.job):
        if event.done in rounds:
            yield select_model(run, fleet, target)
        if event.done >= rounds[-1]:
            return


def select_model(run: RecordedRun, fleet: Fleet, target: str) -> Tensor:
    """Return the model [1, D] of a fleet."""
    if target.startswith("worker:"):
        return average_rows(fleet.rows_RD, target)
    return load_protocol(run.job.config).model(fleet)


def average_rows(rows_ND: Tensor, target: str) -> Tensor:
    """Return the mean [1, D] of the workers' rows, or the row of the target's worker."""
    if target.startswith("worker:"):
        return rows_ND[int(target.removeprefix("worker:"))][None]
    return rows_ND.mean(0, keepdim=True)
