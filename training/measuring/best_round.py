"""The best round of a run with ``--patience`` or ``--keep_best``.

Under ``--final_average``, which round is the last one shows only later. So the checkpoint of a best round also holds
the state before that round, and at the end the round is made once more, now with the average of all workers. The result
has the bits of a run that ``--max_rounds`` ends there, which is what replays, scores and retrainings compute.
"""

from __future__ import annotations

import math
from typing import NamedTuple

from torch import Tensor

from decentralized.training.core.prepared_job import Job
from decentralized.training.protocols import Round, load_protocol
from decentralized.training.protocols.links import BEST_ROUND
from decentralized.training.storage import checkpoint
from decentralized.utils.config.conditions import EXCHANGED
from decentralized.workers.worker_vision import Fleet

BEFORE = "before."  # begins the names of these tensors in a checkpoint
# Chance explains differences up to these, divided by the square root of the number of validation samples.
CHANCE_ACCURACY = 0.4
CHANCE_LOSS = 2.5  # relative to the best loss
MEMORIZED = 1.0  # nats; a classifier's loss rises by more only if it is sure of many wrong answers


class Validation(NamedTuple):
    """Hold a model's mean results on the validation samples. A task without an accuracy has 0."""

    loss: float
    accuracy: float


def is_worth_returning(best: Validation, last: Validation, samples: int) -> bool:
    """Return whether ``--keep_best`` gives up the last round for the one with the lowest validation loss.

    The lowest of many losses on few samples is partly luck, so the last round must be clearly worse. It mostly stays if
    it is the more accurate one, because the loss rises too if a classifier only grows surer of itself."""
    if not math.isfinite(last.loss):
        return True
    chance = 1 / math.sqrt(samples)
    if last.accuracy > best.accuracy:
        is_lucky = last.accuracy - best.accuracy <= CHANCE_ACCURACY * chance
        return is_lucky and last.loss - best.loss > MEMORIZED
    has_lost_accuracy = best.accuracy - last.accuracy > CHANCE_ACCURACY * chance
    return has_lost_accuracy or last.loss - best.loss > CHANCE_LOSS * chance * abs(best.loss)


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
