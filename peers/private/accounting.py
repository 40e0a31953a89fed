"""Convert between epsilon and the amount of Gaussian noise.

Every release of a private run is a sum with Gaussian noise. Its cost is mu: the most that adding or removing a person
can change the sum, divided by the standard deviation of the noise.

The squares of mu add up over sums and over runs, and one exact formula turns the total into epsilon (Balle and Wang
2018, Theorem 8; Dong, Roth and Su 2022). The noise is discrete, but at 2^32 steps per unit it is counted as continuous.
"""

from __future__ import annotations

import math
from collections.abc import Iterable
from dataclasses import dataclass

from scipy import optimize, special

DELTA = 1e-5
SMALLEST_MU = 1e-3
LARGEST_MU = 100.0


@dataclass(frozen=True)
class Epsilons:
    """Hold the epsilon of one run against three observers. An owner can subtract its own share of the noise."""

    outsider: float
    one_owner: float
    all_other_owners: float


def compute_delta(epsilon: float, mu: float) -> float:
    """Return the smallest delta that goes with this epsilon."""
    log_tail = special.log_ndtr(-mu / 2 - epsilon / mu)
    return float(special.ndtr(mu / 2 - epsilon / mu) - math.exp(epsilon + log_tail))


def find_mu(epsilon: float) -> float:
    """Return the mu that gives this epsilon at ``DELTA``."""
    return float(optimize.brentq(lambda mu: compute_delta(epsilon, mu) - DELTA, SMALLEST_MU, LARGEST_MU))


def find_epsilon(mu: float) -> float:
    """Return the epsilon of this mu at ``DELTA``."""
    if mu <= 0 or compute_delta(0, mu) <= DELTA:
        return 0.0
    upper_bound = mu * (mu + 10)
    return float(optimize.brentq(lambda epsilon: compute_delta(epsilon, mu) - DELTA, 0, upper_bound))


def add_epsilons(epsilons: Iterable[float]) -> float:
    """Return the epsilon of several runs on the same persons."""
    return find_epsilon(math.hypot(*map(find_mu, epsilons)))


def find_change_epsilon(epsilon: float) -> float:
    """Return the epsilon for changing a person's data. That removes one person and adds another, which doubles mu."""
    return find_epsilon(2 * find_mu(epsilon))


def find_epsilons(epsilon: float, owners: int) -> Epsilons:
    """Return the epsilons of a team whose noise is sized so that all owners but one add enough for ``epsilon``."""
    mu = find_mu(epsilon)
    return Epsilons(
        outsider=find_epsilon(mu * math.sqrt((owners - 1) / owners)),
        one_owner=epsilon,
        all_other_owners=find_epsilon(mu * math.sqrt(owners - 1)),
    )


def find_hit_rate(epsilon: float, false_alarm_rate: float) -> float:
    """Return the largest share of participants that any test finds, if it accuses this share of non-participants."""
    return float(special.ndtr(special.ndtri(false_alarm_rate) + find_mu(epsilon)))


def format_epsilon(epsilon: float) -> str:
    """Return an epsilon with at most two decimals. It is rounded up, so that it never promises too much."""
    return f"{math.ceil(round(100 * epsilon, 6)) / 100:g}"
