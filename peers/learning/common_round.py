"""Find the best round of a team that has ``--keep_best``, by one masked sum after its training.

No owner has to wait for a decision on the way, and no further model is sent. Each owner keeps its state at about
sqrt(rounds) rounds, and measures its own model of each on its own validation samples. Under masks, that model is the
team's. Otherwise it has just been averaged with its neighbours.

Legend: H owners here, C rounds that are candidates, D floats of a row.
"""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
from torch import Tensor

from decentralized.peers.exchange.pools import Pool
from decentralized.peers.exchange.post import FINISH
from decentralized.peers.learning.team_job import TeamJob
from decentralized.peers.upgrade import count_validation_sums
from decentralized.training.measuring.best_round import is_candidate, is_worth_returning
from decentralized.training.protocols import load_protocol
from decentralized.training.storage import checkpoint, stored_learning
from decentralized.training.trainer import Trainer
from decentralized.utils.errors import UsageError
from decentralized.workers.evaluation import evaluate_rows

WORST_LOSS = 1e12  # stands for that of a state which is lost or not finite, so that the team chooses another


def enter_final_exchanges(job: TeamJob, pool: Pool) -> None:
    """Name the exchanges of the final models of stage 1. They follow the sum that finds the best round."""
    pool.enter(FINISH, int(job.config.ends_at_best))


def list_candidates(job: TeamJob) -> list[int]:
    """Return the rounds that the team measures: those with a stored state, and the last one."""
    if not job.config.ends_at_best:
        return []
    rounds = load_protocol(job.config).rounds(job)
    every = checkpoint.snapshot_interval(rounds)
    return [*range(every, rounds, every), rounds]


def sum_validation(job: TeamJob, rows_HD: Tensor) -> np.ndarray:
    """Return the loss [H] of each owner's model, summed over its own validation samples."""
    sums = []
    for share, row_1D in zip(job.shares, rows_HD.split(1), strict=True):
        results = evaluate_rows(job.engine, row_1D, job.samples, share.val_ids)
        sums.append(np.fmin(len(share.val_ids) * results["loss"].item(), WORST_LOSS))
    return np.array(sums)


def agree_on_round(job: TeamJob, sums: Sequence[np.ndarray], pool: Pool) -> int:
    """Return the round that the team ends with. ``sums``: of :func:`sum_validation`, for each candidate."""
    rounds, width = list_candidates(job), count_validation_sums(pool.team_format)
    totals_C = pool.add([sums_C.repeat(width) for sums_C in np.stack(sums, axis=1)])[::width]
    lowest, best = min(pair for pair in zip(totals_C, rounds, strict=True) if is_candidate(pair[1], rounds[-1]))
    job.best_round = best if is_worth_returning(lowest, totals_C[-1]) else rounds[-1]
    return job.best_round


def return_to_best(trainer: Trainer, pool: Pool) -> None:
    """Agree with the others on the best round, and bring a real owner from its last round to that one."""
    job, fleet = trainer.job, trainer.fleet
    assert isinstance(job, TeamJob)
    if not job.config.ends_at_best:
        return

    def sum_stored(done: int) -> np.ndarray:
        try:
            rows_1D = fleet.layout.from_canonical(read_state(trainer, done)["rows"])
        except ValueError:
            return np.array([WORST_LOSS])
        return sum_validation(job, rows_1D.to(fleet.device))

    fleet.restack()
    sums = [*map(sum_stored, list_candidates(job)[:-1]), sum_validation(job, fleet.rows_RD)]
    return_to_round(trainer, agree_on_round(job, sums, pool))


def return_to_round(trainer: Trainer, done: int) -> None:
    """Bring a real owner to the round that its team has agreed on. Its checkpoint stays at the last round."""
    assert isinstance(trainer.job, TeamJob)
    trainer.job.best_round = done
    if done == trainer.done:
        return
    try:
        tensors = read_state(trainer, done)
    except ValueError as error:
        raise UsageError(f"{error}. That is the team's best round: restore the file.") from error
    checkpoint.restore(trainer.fleet, tensors)
    stored_learning.restore(trainer.fleet, tensors)
    trainer.done = done


def read_state(trainer: Trainer, done: int) -> dict[str, Tensor]:
    """Return an owner's snapshot of a round. Raise ValueError where it is missing or damaged."""
    return checkpoint.read_round(trainer.run_dir / checkpoint.TRAJECTORY, done, trainer.job.identity["digest"]).tensors
