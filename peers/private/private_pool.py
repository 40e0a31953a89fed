"""The only way out for numbers that depend on an owner's data in a private run.

A :class:`PrivatePool` takes what each sample contributes, not a finished sum. So the whole guarantee is in this file:

1. The pool bounds each person: a sample's contribution is cut to a norm of 1, and a person's k samples weigh 1/k each.
2. Each of N owners adds 1/(N - 1) of the variance. So enough noise remains when one owner subtracts its own.
3. The noisy parts are masked, so the others see only their total.
4. The sums over training persons share one budget. Test persons are in no other sum, so their one sum has its own.

Everything else that an ordinary pool offers is refused, except the records of the greeting, which come before any data.

Legend: n samples of an owner, A and B the sides of a sum, X = A B.
"""

from __future__ import annotations

import math
from abc import abstractmethod
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, NoReturn, TypeVar

import numpy as np

from decentralized.peers.exchange.greeting import Greeting, RunName
from decentralized.peers.exchange.masks import TENSORS, FixedPoint
from decentralized.peers.exchange.pools import LinkedPool, LocalPool, Pool
from decentralized.peers.exchange.post import TRAIN
from decentralized.peers.learning.team_checks import Defaults, Network, Settings
from decentralized.peers.private.accounting import find_mu

R = TypeVar("R")
PUBLIC_RECORDS = (Greeting, RunName, Settings, Defaults, Network)  # made of the team file and the software alone
MARGIN = 1.001  # on the noise: rounding lets a person move a sum by slightly more than 1
SHARE_ROUNDING = 1e-9


class PrivacyError(RuntimeError):
    """Say that code has tried to send something that the guarantee does not cover. This is a bug, not bad input."""


@dataclass(frozen=True)
class Persons:
    """Say whose each training sample and each test sample of an owner is, by a number."""

    training_n: np.ndarray
    test_n: np.ndarray


@dataclass(frozen=True)
class Contributions:
    """Hold what each sample adds to a sum: the outer product of its two vectors, as in the gradient of a linear layer.

    Each row must be computed from its own sample and from public numbers alone."""

    left_nA: np.ndarray
    right_nB: np.ndarray

    @classmethod
    def from_rows(cls, rows_nA: np.ndarray) -> Contributions:
        """Return contributions that are plain vectors."""
        return cls(rows_nA, np.ones((len(rows_nA), 1)))


class PrivatePool(Pool):
    """Add up the contributions of the owners' samples, with noise for ``epsilon`` against one curious owner."""

    def __init__(self, pool: Pool, epsilon: float):
        self.names = pool.names
        self.here = pool.here
        self.present = pool.present
        self.team_format = pool.team_format
        self.mu = find_mu(epsilon)
        self.share_left = 1.0  # of the square of mu, for the sums over training persons
        self.sums = 0
        self._pool = pool
        self._training_weights: list[np.ndarray] = []
        self._test_weights: list[np.ndarray] = []
        if len(self.present) != len(self.names):
            raise PrivacyError("the noise of all owners is needed")

    # ---- before the data ----------------------------------------------------------------------------

    def enter(self, phase: int, step: int = 0) -> None:
        """Name the exchanges of the greeting."""
        self._pool.enter(phase, step)

    def share(self, records: Sequence[R]) -> dict[int, R]:
        """Share a record of the greeting."""
        if self._training_weights or any(type(record) not in PUBLIC_RECORDS for record in records):
            raise PrivacyError("a private run shares only the records of its greeting")
        return self._pool.share(records)

    def admit_persons(self, persons: Sequence[Persons]) -> None:
        """End the greeting, and fix the persons of each owner here for all sums."""
        if self._training_weights:
            raise PrivacyError("the persons of a run cannot change")
        if any(np.isin(own.test_n, own.training_n).any() for own in persons):
            raise PrivacyError("a person has both training and test samples")
        self._training_weights = [weigh_samples(own.training_n) for own in persons]
        self._test_weights = [weigh_samples(own.test_n) for own in persons]
        self._pool.run = self.run

    # ---- noisy sums ---------------------------------------------------------------------------------

    def add_training(self, parts: Sequence[Contributions], share: float) -> np.ndarray:
        """Return the noisy sum [A, B] over all owners' training samples, for this share of the budget."""
        if not 0 < share <= self.share_left + SHARE_ROUNDING:
            raise PrivacyError("the budget of the run is spent")
        self.share_left -= share
        return self._add_bounded(parts, self._training_weights, share)

    def add_test(self, parts: Sequence[Contributions]) -> np.ndarray:
        """Return the noisy sum [A, B] over all owners' test samples. There is only one."""
        weights, self._test_weights = self._test_weights, []
        return self._add_bounded(parts, weights, share=1.0)

    def find_own_deviation(self, share: float) -> float:
        """Return the standard deviation of the noise that one owner adds to each number of a sum."""
        honest_owners = len(self.names) - 1
        return MARGIN / (self.mu * math.sqrt(share * honest_owners))

    def find_total_deviation(self, share: float) -> float:
        """Return the standard deviation of the noise in each number of a total."""
        return self.find_own_deviation(share) * math.sqrt(len(self.names))

    def _add_bounded(self, parts: Sequence[Contributions], weights: Sequence[np.ndarray], share: float) -> np.ndarray:
        if len(weights) != len(self.here):
            raise PrivacyError("these persons were not admitted, or have had their sum")
        own_sums = [sum_bounded(part, weights_n) for part, weights_n in zip(parts, weights, strict=True)]
        self._pool.enter(TRAIN, self.sums)
        total_X = self._release([sum_AB.ravel() for sum_AB in own_sums], self.find_own_deviation(share))
        self.sums += 1
        return total_X.reshape(own_sums[0].shape)

    @abstractmethod
    def _release(self, own_sums: Sequence[np.ndarray], deviation: float) -> np.ndarray:
        """Add noise to the sum [X] of each owner here, and return the total of all owners."""

    # ---- what an ordinary pool offers ---------------------------------------------------------------

    def add(self, parts: Sequence[np.ndarray], form: FixedPoint | None = None) -> NoReturn:
        """Refuse a sum without noise."""
        raise PrivacyError("a private run sends no sum without noise")

    def add_for_each(self, parts: Sequence[np.ndarray], form: FixedPoint) -> NoReturn:
        """Refuse a sum without noise."""
        raise PrivacyError("a private run sends no sum without noise")


class OwnerPool(PrivatePool):
    """Send the sums of a real owner. ``record_sum(number, words)`` is called before words leave, and may refuse."""

    def __init__(self, pool: LinkedPool, epsilon: float, record_sum: Callable[[int, bytes], None]):
        super().__init__(pool, epsilon)
        self._linked_pool = pool
        self._record_sum = record_sum

    def _release(self, own_sums: Sequence[np.ndarray], deviation: float) -> np.ndarray:
        [sum_X] = own_sums
        return self._linked_pool.add_drawn(
            draw=lambda: add_secret_noise(sum_X, deviation),
            size=len(sum_X),
            form=TENSORS,
            approve=partial(self._record_sum, self.sums),
        )


class SimulatedPool(PrivatePool):
    """Add the sums of owners that are all in this process. The noise follows from the seed, so it protects nobody."""

    def __init__(self, pool: LocalPool, epsilon: float, seed: int):
        super().__init__(pool, epsilon)
        self._generator = np.random.default_rng(seed)

    def _release(self, own_sums: Sequence[np.ndarray], deviation: float) -> np.ndarray:
        noisy_sums = [sum_X + self._generator.normal(0, deviation, len(sum_X)) for sum_X in own_sums]
        return self._pool.add(noisy_sums, TENSORS)


def weigh_samples(person_n: np.ndarray) -> np.ndarray:
    """Return 1/k for each sample of a person who has k samples."""
    _, place_n, counts = np.unique(person_n, return_inverse=True, return_counts=True)
    return 1 / counts[place_n]


def sum_bounded(part: Contributions, weights_n: np.ndarray) -> np.ndarray:
    """Return the weighted sum [A, B] of contributions that are cut to a norm of 1. Those not finite count as 0."""
    left_nA = np.asarray(part.left_nA, dtype=np.float64)
    right_nB = np.asarray(part.right_nB, dtype=np.float64)
    if not len(left_nA) == len(right_nB) == len(weights_n):
        raise PrivacyError("a sum needs one contribution for each admitted sample")
    with np.errstate(all="ignore"):
        norms_n = np.sqrt(np.einsum("na,na->n", left_nA, left_nA) * np.einsum("nb,nb->n", right_nB, right_nB))
    is_finite_n = np.isfinite(norms_n)
    if not is_finite_n.all():
        left_nA = left_nA[is_finite_n]
        right_nB = right_nB[is_finite_n]
    factors_n = weights_n[is_finite_n] / np.maximum(norms_n[is_finite_n], 1.0)
    return left_nA.T @ (right_nB * factors_n[:, None])


def add_secret_noise(values_X: np.ndarray, deviation: float) -> np.ndarray:
    """Return the values, rounded to whole words, plus discrete Gaussian noise that nobody can draw again.

    OpenDP samples exactly, from the secure generator of the system. Noise in floating point would leak through the
    pattern of its last bits."""
    import opendp.prelude as opendp

    opendp.enable_features("contrib")
    domain = opendp.vector_domain(opendp.atom_domain(T="i64"))
    scale = math.ldexp(deviation, TENSORS.fraction)
    add_noise: Any = opendp.m.make_gaussian(domain, opendp.l2_distance(T="f64"), scale=scale)
    noisy_words = add_noise(TENSORS.encode(values_X, owners=1).tolist())
    return TENSORS.decode(np.array(noisy_words, dtype=np.int64))
