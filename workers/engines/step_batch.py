"""What a chunk of workers trains on at one step, and what that asks of their parameters.

Legend: N workers, n workers of a chunk, B batch.
"""

from __future__ import annotations

import operator
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import reduce
from itertools import pairwise
from typing import NamedTuple

from torch import Tensor

Backward = Callable[[Tensor], Sequence[Tensor]]  # from a loss to the gradient of each parameter


class Schedule(NamedTuple):
    """Hold what each worker trains on at its step [N]: sample ids [N, B], and the hashes [N, B] that determine how each
    is augmented, and what the network and private steps draw (None: nothing is random)."""

    steps_N: Tensor
    ids_NB: Tensor
    keys_NB: Tensor | None

    def unbind(self) -> list[Schedule]:
        """Return the schedule of each step of a block, whose tensors have the steps as a further, first dimension."""
        keys = [None] * len(self.ids_NB) if self.keys_NB is None else self.keys_NB.unbind()
        return [Schedule(*one) for one in zip(self.steps_N.unbind(), self.ids_NB.unbind(), keys, strict=True)]


@dataclass
class Batch:
    """What one chunk trains on at one step: inputs [n, B, ...], targets [n, B, ...], weights [n, B]
    (0 on padding and on samples that are switched off), sizes [n] (samples, whatever their weight), ids [n, B].
    ``keys``: hashes [n] of (seed, worker, step), where the step draws random numbers. ``first``: where a part begins
    in its batch. ``worker_weights`` [n]: of the workers' losses, where statistics are shared. If a server averages
    them, ``ends_round`` [n] says whether this is a worker's last step before that, and ``is_corrected`` [n] whether
    the step applies them."""

    inputs: Tensor
    targets: Tensor
    weights: Tensor
    sizes: Tensor
    ids: Tensor
    keys: Tensor | None = None
    first: int = 0
    worker_weights: Tensor | None = None
    ends_round: Tensor | None = None
    is_corrected: Tensor | None = None

    def unbind(self) -> list[Batch]:
        """Return the batch of each step of a block. All its steps have the same ``sizes`` and ``worker_weights``."""
        names = ("inputs", "targets", "weights", "ids", "keys", "ends_round", "is_corrected")
        by_step = {name: getattr(self, name).unbind() for name in names if getattr(self, name) is not None}
        return [replace(self, **{name: one[k] for name, one in by_step.items()}) for k in range(len(self.ids))]

    def cut(self, parts: int) -> list[Batch]:
        """At most ``parts`` parts, as even as can be, whose losses add up to that of the whole."""
        if parts == 1:
            return [self]
        pieces = zip(*(t.chunk(parts, 1) for t in (self.inputs, self.targets, self.weights, self.ids)), strict=True)
        width = -(-self.ids.shape[1] // parts)  # as chunk has it
        return [
            replace(self, inputs=inputs, targets=targets, weights=weights, ids=ids, first=self.first + i * width)
            for i, (inputs, targets, weights, ids) in enumerate(pieces)
        ]

    def list_passes(self, largest: int | None) -> list[tuple[float, Batch]]:
        """Return passes of at most ``largest`` samples, each with its share of the batch.

        Each pass is a batch of its own, also for BatchNorm. A step is the mean of their steps, weighted by the shares.
        """
        B = self.ids.shape[1]
        if largest is None or B <= largest:
            return [(1.0, self)]
        count = -(-B // largest)
        passes = []
        for start, end in pairwise(B * i // count for i in range(count + 1)):
            share = (end - start) / B
            tensors = {name: getattr(self, name)[:, start:end] for name in ("inputs", "targets", "weights", "ids")}
            passes.append((share, replace(self, **tensors, sizes=share * self.sizes, first=self.first + start)))
        return passes

    def mean(self, losses_nB: Tensor) -> Tensor:
        """Weighted mean loss [n]: sum of w_i loss_i over the batch size."""
        return (losses_nB * self.weights).sum(1) / self.sizes


class Gradients(NamedTuple):
    """A chunk's parameters as the engine's leaves, the gradient of each, and the losses [n]."""

    leaves: list[Tensor]
    gradients: Sequence[Tensor]
    loss_n: Tensor


def added(parts: list[Gradients]) -> Gradients:
    """The gradients and losses of the parts of a batch as those of the whole, added in the order of the parts."""
    if len(parts) == 1:
        return parts[0]
    gradients = [reduce(operator.add, same) for same in zip(*(p.gradients for p in parts), strict=True)]
    return Gradients(parts[0].leaves, gradients, reduce(operator.add, [p.loss_n for p in parts]))
