"""The best round of a run with ``--patience`` or ``--keep_best``.

Under ``--final_average``, which round is the last one shows only later. So the checkpoint of a best round also holds
the state before that round, and at the end the round is made once more, now with the average of all workers. The result
has the bits of a run that ``--max_rounds`` ends there, which is what replays, scores and retrainings compute.
"""

from __future__ import annotations

from torch import Tensor

from decentralized.training.core.prepared_job import Job
from decentralized.training.protocols import Round, load_protocol
from decentralized.training.protocols.links import BEST_ROUND
from decentralized.training.storage import checkpoint
from decentralized.utils.config.conditions import EXCHANGED
from decentralized.workers.worker_vision import Fleet

BEFORE = "before."  # begins the names of these tensors in a checkpoint
UNTRAINED = 0.25  # the share of the rounds to which --keep_best does not return
MARGIN = 0.02  # of the lowest validation loss


def is_candidate(done: int, rounds: int) -> bool:
    """Return whether ``--keep_best`` may return to a round. A model that has hardly learned is unsure of everything,
    which on few or noisy samples often gives the lowest loss."""
    return done >= UNTRAINED * rounds


def is_worth_returning(lowest_loss: float, last_loss: float) -> bool:
    """Return whether ``--keep_best`` gives up the last round for the candidate with the lowest validation loss."""
    return not last_loss <= lowest_loss + MARGIN * abs(lowest_loss)  # also if it is NaN


def is_averaged_at_best(job: Job) -> bool:
    """Return whether all workers are averaged in the best round."""
    return job.config.final_average and EXCHANGED.counts(job.config)


def copy_state_before(fleet: Fleet) -> dict[str, Tensor]:
    """Return the state of the fleet under the names that it has in the checkpoint of the next round."""
    fleet.restack()
    return {BEFORE + name: tensor.clone() for name, tensor in checkpoint.snapshot(fleet).items()}


def restore_state_before(fleet: Fleet, best: checkpoint.Checkpoint) -> None:
    """Put back the state before the round of a checkpoint."""
    before = {name.removeprefix(BEFORE): one for name, one in best.tensors.items() if name.startswith(BEFORE)}
    checkpoint.restore(fleet, before)


def repeat_round(job: Job, fleet: Fleet, done: int, is_last: bool) -> Round:
    """Make the round after which so many are ``done``: with the final average if it ``is_last``."""
    job.decisions.pop(BEST_ROUND, None)
    if is_last:
        job.decisions[BEST_ROUND] = [done]
    return next(load_protocol(job.config).run(fleet, job, done - 1))
