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
SMALL_RISE, LARGE_RISE = 0.05, 0.25  # of the validation loss; measured in docs/measurements/networks-results.md


def is_worth_returning(best_loss: float, best_accuracy: float, last_loss: float, last_accuracy: float) -> bool:
    """Return whether ``--keep_best`` gives up the last round for the one with the lowest validation loss.

    The lowest of many losses on few samples is partly luck. And the loss also rises if a classifier only grows surer of
    itself, while its accuracy still improves. Tasks without an accuracy pass 0 for both."""
    least_rise = SMALL_RISE if best_accuracy >= last_accuracy else LARGE_RISE
    return not last_loss <= best_loss + least_rise * abs(best_loss)  # also if the last loss is NaN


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
