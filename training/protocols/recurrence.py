"""What is carried from round to round and follows from nothing else, for rounds that are asked for in any order: runs
go through theirs in order, go on in the middle, and are walked back."""

from __future__ import annotations

from collections.abc import Callable
from typing import Generic, TypeVar

T = TypeVar("T")

BLOCK = 128  # rounds whose values are held at a time


class Carried(Generic[T]):
    """``carried[0]`` is ``first``, and ``carried[r + 1]`` is ``following(r, carried[r])``, a new value.

    Held are the values of one block of rounds, and the first one of every block so far. So the next round costs one
    call, a round in the middle as many as there are rounds before it, and a walk back one for each round.
    """

    def __init__(self, first: T, following: Callable[[int, T], T]):
        self._following = following
        self._firsts = [first]  # of each block
        self._start, self._held = 0, [first]  # the round of the first value that is held, and all of them

    def __getitem__(self, r: int) -> T:
        while not 0 <= r - self._start < len(self._held):
            if r < self._start or len(self._held) > BLOCK:
                block = min(r // BLOCK, len(self._firsts) - 1)
                self._start, self._held = block * BLOCK, [self._firsts[block]]
                continue
            now = self._start + len(self._held) - 1
            self._held.append(self._following(now, self._held[-1]))
            if now + 1 == len(self._firsts) * BLOCK:
                self._firsts.append(self._held[-1])
        return self._held[r - self._start]
