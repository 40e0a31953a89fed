"""The lengths of a run's rounds. The last round has only the work that is left, so the run ends at ``--epochs``.

Each part between ``--restarts`` ends in the same way. So a run that gets more epochs keeps its past rounds.

Lengths are counted in full rounds. A full round has ``--local_steps`` steps, or ``--local_epochs`` epochs.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import pairwise


@dataclass(frozen=True)
class RoundLengths:
    """Hold the length of each part of a run. Parts of 2.5 and 1 have rounds of 1, 1, 0.5 and 1."""

    parts: tuple[float, ...]

    @classmethod
    def from_ends(cls, ends: Sequence[float]) -> RoundLengths:
        """Return the rounds of a run whose parts end after so many full rounds."""
        return cls(tuple(drop_rounding_error(end - start) for start, end in pairwise([0, *ends])))

    @property
    def count(self) -> int:
        """Return the number of rounds."""
        return sum(map(math.ceil, self.parts))

    def measure_round(self, r: int) -> float:
        """Return the length of round ``r``, which is 1 unless the round ends a part."""
        for part in self.parts:
            if r < math.ceil(part):
                return min(1, part - r)
            r -= math.ceil(part)
        return 1

    def measure_first(self, rounds: int) -> float:
        """Return the length of the first so many rounds together."""
        length = 0.0
        for part in self.parts:
            if rounds < math.ceil(part):
                break
            length += part
            rounds -= math.ceil(part)
        return length + rounds


def drop_rounding_error(rounds: float) -> float:
    """Return the whole number that a quotient such as 2.1 / 0.7 stands for. Other numbers stay as they are."""
    return round(rounds) if math.isclose(rounds, round(rounds)) else rounds
