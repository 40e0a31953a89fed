"""How often a run is evaluated, and on how many samples each worker: a rule of counts, never of a clock.

Cost is counted in forward passes of one sample; a training step costs three of a batch. (Processor time of evaluating
a sample on the CNN, 3 x 32 x 32: 0.75 to 0.9 of a third of what training on it takes.)
"""

from __future__ import annotations

import math
from dataclasses import dataclass

import torch
from torch import Tensor

from decentralized.storage.run_result import MOST_IN_CURVE
from decentralized.training.core.prepared_job import Job
from decentralized.training.protocols import Protocol
from decentralized.training.protocols.round_lengths import drop_rounding_error
from decentralized.utils.random import uniform

LEAST_SAMPLES = 128  # of each worker, an evaluation; all, where there are fewer
LEAST_TIMES = 10  # a run is evaluated, where that costs no more than it may
FEWEST_TIMES = 5  # it is evaluated after its start, whatever that costs: two points are not a curve
SHARE = 0.04  # of the training that evaluating and the test may cost together
TEST_SHARE = 0.25  # of that, the test's; but the run's own model sees all of the test set, and each worker its least
SHARE_OF_SHORT_RUNS = 0.5  # where the time is a few seconds points matter more
SHORT = 100_000  # forward passes
SHORT_PRODUCTS = 10**11  # multiplications of forward passes: some five seconds of a core
COSTLY_PRODUCTS, COSTLY_SHARE = 5 * SHORT_PRODUCTS, 0.2  # evaluations above both are cut down,
LEAST_OF_COSTLY, FEWEST_OF_COSTLY = 16, 3  # to so many samples of each worker, and so many times


@dataclass(frozen=True)
class EvaluationPlan:
    """``every``: rounds between evaluations. ``of_workers``: samples on which each worker is evaluated at most, an
    evenly spread part of the validation set (of the test set: ``of_workers_test``). The run's own model always
    sees all samples, and so do the workers' in the test where there is no such model."""

    every: int
    of_workers: int
    of_workers_test: int


def choose_interval(job: Job, protocol: Protocol) -> int | None:
    """Return the rounds between evaluations, or None where their cost decides. A run with ``--patience`` is evaluated
    in each epoch whatever that costs, because its end must not depend on how large ``--epochs`` is."""
    interval = job.config.eval_every or protocol.evaluate_every
    if interval or not job.config.patience:
        return interval
    rounds_per_epoch = drop_rounding_error(protocol.count_needed_rounds(job, 1))
    return max(1, math.floor(rounds_per_epoch))


def count_patience(job: Job, protocol: Protocol) -> int:
    """Return the fewest rounds that last for the epochs of ``--patience``."""
    return math.ceil(drop_rounding_error(protocol.count_needed_rounds(job, job.config.patience)))


def plan_evaluations(
    job: Job,
    rounds: int,
    workers: int,
    every: int | None,
    has_consensus: bool = True,
    curve_samples: int = 0,
) -> EvaluationPlan:
    """The plan of a run of ``rounds`` rounds whose evaluation measures one model and ``workers`` more (0: they are
    all the same). ``every``: the number of rounds from :func:`choose_interval`. Without a consensus the
    workers' own models are the result, so they are tested on all samples, whatever that costs.

    Unasked it is an epoch, or a tenth of a shorter run; where that would cost more than its share of the training,
    first workers see fewer samples, then there are fewer evaluations, down to about FEWEST_TIMES. Each evaluation also
    pays for the ``curve_samples`` of :func:`choose_curve_samples`.
    """
    val, test, epochs = len(job.val_ids), len(job.test_samples.targets_n), job.config.epochs
    # A pruned run makes as many steps as the whole one, so it gets the same plan.
    trained = int(job.whole_N.sum())
    allowed = allowed_passes(3 * epochs * trained, job.sample_products)
    of_workers_test = _part(TEST_SHARE * allowed - test, workers, test) if has_consensus else test
    allowed -= min(test + workers * of_workers_test, allowed / 2)
    least = LEAST_SAMPLES
    fewest = FEWEST_TIMES
    if has_costly_curves(job) and has_consensus:
        least = LEAST_OF_COSTLY
        fewest = FEWEST_OF_COSTLY
    few = min(val, least)
    if every is None:
        wanted = min(rounds, max(epochs, LEAST_TIMES))
        affordable = allowed / (val + curve_samples + workers * few)
        every = min(rounds, max(1, math.ceil(rounds / min(wanted, max(fewest, affordable)))))
    times = math.ceil(rounds / every)
    of_workers = _part(allowed / times - val - curve_samples, workers, val, least)
    return EvaluationPlan(every, of_workers, of_workers_test)


def choose_curve_samples(job: Job) -> Tensor:
    """Return the ids of the test samples whose loss each evaluation records. All stages and seeds draw alike."""
    count = min(MOST_IN_CURVE, max(LEAST_SAMPLES, int(job.whole_N.sum()) // 3))  # a ninth of the cost of an epoch
    if has_costly_curves(job):
        count = LEAST_SAMPLES
    draws_m = uniform("test curve", torch.arange(len(job.test_samples.targets_n)))
    return draws_m.argsort(stable=True)[:count].sort().values


def has_costly_curves(job: Job) -> bool:
    """Return whether even the smallest usual evaluations would take long, and a large share of the run."""
    samples = int(job.whole_N.sum())
    passes = FEWEST_TIMES * (job.config.num_workers * LEAST_SAMPLES + min(MOST_IN_CURVE, samples // 3))
    is_long = passes * job.sample_products > COSTLY_PRODUCTS
    is_large_share = passes > COSTLY_SHARE * 3 * job.config.epochs * samples
    return is_long and is_large_share


def is_large_run(job: Job) -> bool:
    """Return whether a pass over the training samples takes so long that scoring should make few of them."""
    return len(job.train_ids) * job.sample_products > SHORT_PRODUCTS


def allowed_passes(training: float, products: int) -> float:
    """Forward passes that evaluating may take beside ``training`` ones in training. ``products``:
    multiplications of one."""
    short = min(SHORT, SHORT_PRODUCTS / max(1, products))
    return max(SHARE * training, min(SHARE_OF_SHORT_RUNS * training, short))


def _part(allowed: float, workers: int, samples: int, least: int = LEAST_SAMPLES) -> int:
    """On how many of the ``samples`` each worker is evaluated."""
    if workers == 0:
        return samples
    return int(min(samples, max(least, allowed / workers)))
