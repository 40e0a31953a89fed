"""Prepare the batches of many steps at once.

Drawing and augmenting a batch takes over a hundred small operations, for which a GPU would wait longer than a small
network takes to train on it. The same operations serve a whole block of steps. A batch depends only on its step, so it
has the same bits in any block.

Legend: K steps of a block, N workers.
"""

from __future__ import annotations

from collections.abc import Callable

import torch
from torch import Tensor

from decentralized.workers.engines.step_batch import Batch, Schedule

MOST_STEPS = 64
MOST_INPUTS = 1 << 25  # values in a block

Prepare = Callable[[Tensor], tuple[Schedule, Batch]]  # from the workers' steps, [N] or [K, N]


class UpcomingBatches:
    """Hand out the schedule and the batch of all workers. ``reach``: the most steps that can be drawn at once.

    Blocks double in length while the steps follow each other. So a caller that jumps wastes at most half of them."""

    def __init__(self, reach: int):
        self._longest = min(reach, MOST_STEPS)
        self._length = 0
        self._next_N: Tensor | None = None
        self._ready: list[tuple[Schedule, Batch]] = []  # the next one is last

    def take(self, steps_N: Tensor, prepare: Prepare) -> tuple[Schedule, Batch]:
        """Return what worker k trains on at its step ``steps_N[k]``."""
        is_next = self._next_N is not None and torch.equal(steps_N, self._next_N)
        self._next_N = steps_N + 1
        if not is_next or self._longest == 1:
            self._ready.clear()
            self._length = 1
            schedule, batch = prepare(steps_N)
            self._longest = max(1, min(self._longest, MOST_INPUTS // batch.inputs.numel()))
            return schedule, batch
        if not self._ready:
            self._length = min(2 * self._length, self._longest)
            schedules, batches = prepare(steps_N + torch.arange(self._length)[:, None])
            self._ready = list(zip(schedules.unbind(), batches.unbind(), strict=True))[::-1]
        return self._ready.pop()
