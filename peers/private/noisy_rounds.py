"""Train and test a linear layer by noisy sums.

Each round is one step of gradient descent on all training samples of all owners. So nothing is sampled, and the cost
is exactly that of Gaussian noise. All owners take the same step, so the layer is a function of the noisy totals alone.
A restart reads these totals from the journal, and needs no checkpoint.

Each sample's gradient is clipped, and a person's k samples weigh 1/k each. Each of N owners adds 1/(N - 1) of the
required variance, as OpenDP's discrete Gaussian. The rate and the rounds follow from epsilon and a noisy count of
persons. Epsilon is computed as for continuous Gaussian noise (Balle and Wang 2018, Theorem 8).

Legend: n samples of an owner, G inputs of the layer, C classes.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
from scipy import special

from decentralized.peers.private.private_pool import Contributions, PrivatePool
from decentralized.utils.process.progress import Progress, ignored

# These constants were chosen on public data: docs/measurements/privacy-results.md.
CLIPPING_NORM = 0.25
MOMENTUM = 0.8
FEWEST_ROUNDS = 30
MOST_ROUNDS = 300
SIGNAL_PER_ROUND = 100  # persons times mu
PACE = 0.2
LARGEST_STEP = 100  # times the pace, for the mean gradient; without this bound large data would diverge


@dataclass(frozen=True)
class Shard:
    """Hold the scaled inputs and the classes of some samples of an owner."""

    rows_nG: np.ndarray
    labels_n: np.ndarray


@dataclass(frozen=True)
class Schedule:
    """Hold the number of rounds, and the learning rate for sums of gradients in units of the clipping norm."""

    rounds: int
    learning_rate: float


@dataclass(frozen=True)
class NoisyAccuracy:
    """Hold the accuracy over all owners' test persons, how many they are, and the standard deviation of the noise in
    the accuracy."""

    accuracy: float
    persons: float
    deviation: float


def plan_rounds(pool: PrivatePool, persons: float) -> Schedule:
    """Return the schedule for the rest of the budget, and for this noisy count of training persons."""
    mu = 1 / pool.find_total_deviation(pool.share_left)
    rounds = int(np.clip(persons * mu / SIGNAL_PER_ROUND, FEWEST_ROUNDS, MOST_ROUNDS))
    return Schedule(rounds, PACE * min(mu / rounds, LARGEST_STEP / persons))


def train_layer(
    pool: PrivatePool, shards: Sequence[Shard], classes: int, schedule: Schedule, progress: Progress = ignored
) -> np.ndarray:
    """Spend the rest of the budget, and return the weights [G, C]."""
    weights_GC = np.zeros((shards[0].rows_nG.shape[1], classes))
    velocity_GC = np.zeros_like(weights_GC)
    share = pool.share_left / schedule.rounds
    for _ in range(schedule.rounds):
        total_GC = pool.add_training([compute_gradients(shard, weights_GC) for shard in shards], share)
        velocity_GC = MOMENTUM * velocity_GC + total_GC
        weights_GC = weights_GC - schedule.learning_rate * velocity_GC
        progress(1)
    return weights_GC


def compute_gradients(shard: Shard, weights_GC: np.ndarray) -> Contributions:
    """Return the gradient of each sample's cross-entropy, in units of the clipping norm. The pool clips it."""
    with np.errstate(all="ignore"):  # a gradient that is not finite counts as zero
        logits_nC = shard.rows_nG @ weights_GC
        errors_nC = special.softmax(logits_nC, axis=1) if len(logits_nC) else logits_nC
    errors_nC[np.arange(len(errors_nC)), shard.labels_n] -= 1
    return Contributions(shard.rows_nG, errors_nC / CLIPPING_NORM)


def measure_accuracy(pool: PrivatePool, shards: Sequence[Shard], weights_GC: np.ndarray) -> NoisyAccuracy:
    """Return the accuracy on all owners' test persons, from noisy counts of right and wrong predictions."""
    parts = []
    for shard in shards:
        is_right_n = (shard.rows_nG @ weights_GC).argmax(1) == shard.labels_n
        parts.append(Contributions.from_rows(np.stack([is_right_n, ~is_right_n], axis=1)))
    right, wrong = pool.add_test(parts)[:, 0].clip(min=0).tolist()
    persons = right + wrong
    if persons < 1:
        return NoisyAccuracy(math.nan, persons, math.nan)
    return NoisyAccuracy(right / persons, persons, pool.find_total_deviation(1.0) / persons)
