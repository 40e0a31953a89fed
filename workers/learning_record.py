"""Record how a classifier learns each sample, from the outputs that its training steps compute anyway.

The record counts time in *draws*: a sample is drawn about once in an epoch. So it does not depend on the length of the
run, and goes on when the run gets more epochs. Its size is fixed.

A step only copies its outputs. They are reduced for a block of steps at once, and the results stay on the device until
a checkpoint fetches them. So no step waits for a GPU.

Legend: m training samples in the order of the shards, K batches of a block, R rows, n of them, B batch, C classes,
d draws, H early draws, E draws whose error is kept.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

import numpy as np
import torch
from torch import Tensor

from decentralized.data.core.batches import PADDING
from decentralized.utils.process.devices import send

PREFIX = "learning."  # begins the names of the record's tensors in a checkpoint
EARLY_DRAWS = 30  # DUAL reads so many epochs
ERROR_DRAWS = (1, 2, 3, 5, 10, 20)  # EL2N reads one of them
BLOCK_STEPS, BLOCK_FLOATS = 64, 1 << 20  # a block has at most so many of each
WAITING_DRAWS = 1 << 22  # more are fetched without a checkpoint


class Learning(NamedTuple):
    """Hold the record. A draw that has not happened has zeros."""

    draws_m: np.ndarray
    probability_sums_m: np.ndarray  # of the label, over all draws
    forgotten_m: np.ndarray  # how often a right answer was followed by a wrong one
    is_right_m: np.ndarray  # at the last draw
    losses_mH: np.ndarray  # -log p(label), which keeps its precision in float16 where p does not
    errors_mE: np.ndarray  # the norm of softmax(outputs) - onehot(label)

    @classmethod
    def empty(cls, m: int) -> Learning:
        """Return the record before the first step."""
        return cls(
            draws_m=np.zeros(m, np.int32),
            probability_sums_m=np.zeros(m),
            forgotten_m=np.zeros(m, np.int32),
            is_right_m=np.zeros(m, bool),
            losses_mH=np.zeros((m, EARLY_DRAWS), np.float16),
            errors_mE=np.zeros((m, len(ERROR_DRAWS)), np.float32),
        )

    def add(self, places_d: np.ndarray, results_3d: np.ndarray) -> None:
        """Add results of :func:`measure_draws`, in the order of time. How they are cut into calls changes no bit."""
        # 1. Put the draws of each sample side by side. These keys sort faster than a stable argsort.
        d = len(places_d)
        places_d, order_d = np.divmod(np.sort(places_d * d + np.arange(d)), d)
        losses_d, errors_d, hits_d = results_3d.take(order_d, axis=1)
        is_right_d = hits_d > 0
        is_first_d = np.diff(places_d, prepend=-1) != 0
        is_last_d = np.roll(is_first_d, -1)
        firsts_d = np.maximum.accumulate(np.arange(d) * is_first_d)
        earlier_d = self.draws_m[places_d] + np.arange(d) - firsts_d  # draws of the same sample before this one

        # 2. What all draws count for.
        was_right_d = np.where(is_first_d, self.is_right_m[places_d], np.roll(is_right_d, 1))
        np.add.at(self.forgotten_m, places_d[was_right_d & ~is_right_d], 1)
        np.add.at(self.probability_sums_m, places_d, np.exp(-losses_d.astype(np.float64)))
        self.is_right_m[places_d[is_last_d]] = is_right_d[is_last_d]
        self.draws_m[places_d[is_last_d]] = earlier_d[is_last_d] + 1

        # 3. The early draws.
        early = np.flatnonzero(earlier_d < EARLY_DRAWS)
        self.losses_mH[places_d[early], earlier_d[early]] = np.minimum(losses_d[early], np.finfo(np.float16).max)
        for column, draw in enumerate(ERROR_DRAWS):
            chosen = early[earlier_d[early] == draw - 1]
            self.errors_mE[places_d[chosen], column] = errors_d[chosen]


def measure_draws(outputs_dC: Tensor, labels_d: Tensor) -> Tensor:
    """Return the loss, the norm of the error, and 1 for a right answer [3, d]."""
    logs_dC = outputs_dC.log_softmax(1)
    is_label_dC = labels_d[:, None] == torch.arange(logs_dC.shape[1], device=logs_dC.device)
    losses_d = -logs_dC.gather(1, labels_d[:, None].long())[:, 0]
    errors_d = (logs_dC.exp() - is_label_dC.to(logs_dC.dtype)).norm(dim=1)
    return torch.stack([losses_d, errors_d, (logs_dC.argmax(1) == labels_d).to(logs_dC.dtype)])


def read_learning(tensors: Mapping[str, Tensor]) -> Learning | None:
    """Return the record among the tensors of a checkpoint, or None."""
    if PREFIX + "draws_m" not in tensors:
        return None
    return Learning(*(tensors[PREFIX + name].numpy() for name in Learning._fields))


def without_learning(tensors: Mapping[str, Tensor]) -> dict[str, Tensor]:
    """Return the other tensors of a checkpoint."""
    return {name: tensor for name, tensor in tensors.items() if not name.startswith(PREFIX)}


class Recorder:
    """Keep the record of the workers that are ``owned`` here."""

    def __init__(self, shards: Sequence[Tensor], owned: range, targets_n: Tensor, width: int, classes: int):
        own_ids_m = torch.cat(list(shards[owned.start : owned.stop])).numpy()
        self._first = sum(len(shard) for shard in shards[: owned.start])
        self._owned = owned
        self._targets_n = targets_n
        self._place_n = np.full(len(targets_n) + 1, PADDING)  # the last entry is the place of padding
        self._place_n[own_ids_m] = np.arange(len(own_ids_m))
        self._learning = Learning.empty(len(own_ids_m))
        self.is_lost = False  # the run has begun without a record; a recorded graph may still write here

        self._outputs_RBC = torch.zeros(len(owned), width, classes, device=targets_n.device)
        K = len(owned) * min(BLOCK_STEPS, max(1, BLOCK_FLOATS // self._outputs_RBC.numel()))
        self._outputs_KBC = self._outputs_RBC.new_zeros(K, width, classes)
        self._ids_KB = np.full((K, width), PADDING)
        self._filled = 0  # batches of the block
        self._waiting: list[tuple[np.ndarray, Tensor]] = []  # the places [d] and the results [3, d] of each block

    def put(self, outputs_nBC: Tensor, rows: slice | Tensor, first: int) -> None:
        """Copy the outputs of a pass, which begins at this slot of its batch. A recorded graph may do so."""
        if isinstance(rows, Tensor):  # only a slice converts as it copies
            outputs_nBC = outputs_nBC.float()
        self._outputs_RBC[rows, first : first + outputs_nBC.shape[1]] = outputs_nBC.detach()

    def add_step(self, ids_NB: Tensor, rows: list[int]) -> None:
        """Add the step that these rows have just made on their batches."""
        if self._filled + len(rows) > len(self._ids_KB):
            self._reduce_block()
            if len(self._waiting) * self._ids_KB.size > WAITING_DRAWS:
                self._fetch()
        outputs_nBC, ids_nB = self._outputs_RBC, ids_NB.numpy()[self._owned.start : self._owned.stop]
        if len(rows) < len(self._owned):
            outputs_nBC = outputs_nBC[send(torch.tensor(rows, dtype=torch.int64), outputs_nBC.device)]
            ids_nB = ids_nB[rows]
        slots = slice(self._filled, self._filled + len(rows))
        self._outputs_KBC[slots] = outputs_nBC
        self._ids_KB[slots] = ids_nB
        self._filled = slots.stop

    def copy_tensors(self) -> dict[str, Tensor]:
        """Return the record for a checkpoint. The parts of several processes join to that of one."""
        if self._filled:
            self._reduce_block()
        self._fetch()
        return {PREFIX + name: torch.tensor(values) for name, values in self._learning._asdict().items()}

    def restore(self, stored: Learning) -> None:
        """Go back to the record of a checkpoint."""
        m = len(self._learning.draws_m)
        first = 0 if len(stored.draws_m) == m else self._first  # a real owner has stored only its own
        for values, stored_values in zip(self._learning, stored, strict=True):
            values[:] = stored_values[first : first + m]
        self._start_block()
        self._waiting.clear()

    def _reduce_block(self) -> None:
        """Reduce the outputs to three numbers for a draw. Unused slots count too, since a shape may change the bits."""
        ids_d = self._ids_KB.ravel()
        labels_d = self._targets_n[send(torch.from_numpy(ids_d.clip(min=0)), self._targets_n.device)]
        self._waiting.append((self._place_n[ids_d], measure_draws(self._outputs_KBC.flatten(0, 1), labels_d)))
        self._start_block()

    def _start_block(self) -> None:
        self._ids_KB.fill(PADDING)
        self._filled = 0

    def _fetch(self) -> None:
        """Add the waiting draws to the record, except those of a worker whose outputs are no longer finite."""
        for places_d, on_device in self._waiting:
            results_3d = on_device.cpu().numpy()
            drawn = np.flatnonzero((places_d != PADDING) & np.isfinite(results_3d[0]))
            if len(drawn):
                self._learning.add(places_d[drawn], results_3d.take(drawn, axis=1))
        self._waiting.clear()
