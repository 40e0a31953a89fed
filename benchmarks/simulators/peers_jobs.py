"""The jobs of ``benchmarks.simulators.peers``, and how a measured process takes its turns.

All sides import this file, each in its own environment (Flower's has torch and flwr, not the rest), so
that they train the same network from the same start on the same batches: nothing here or below it may
import more than torch, numpy and safetensors.

Legend: n samples, C channels, H, W pixels.
"""

from __future__ import annotations

import json
import os
import sys
import time
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cache

import torch
from torch import Tensor, nn

from decentralized.networks.architectures.cnn import cnn
from decentralized.networks.architectures.mlp import mlp
from decentralized.utils.random import permutations

BATCH, CLASSES, SEED = 32, 10, 0
LR, MOMENTUM = 0.01, 0.9
POOL = 4096  # samples that all shards are drawn from
REPLY = "PEERS_REPLY"  # environment variable: the file descriptor that answers go to


@dataclass(frozen=True)
class Job:
    """Federated averaging: every node makes one local epoch of ``samples`` / 32 steps a round, with momentum
    from zero, and all rows become their mean."""

    name: str
    model: str
    image_shape: tuple[int, int, int]
    nodes: int
    samples: int

    @property
    def steps(self) -> int:
        """Local steps of a node in a round."""
        return self.samples // BATCH

    def network(self) -> nn.Module:
        """The network, the same at every call."""
        with torch.random.fork_rng(devices=[]):
            torch.manual_seed(SEED)
            return {"cnn": cnn, "mlp": mlp}[self.model](CLASSES, self.image_shape)

    def data(self) -> tuple[Tensor, Tensor]:
        """Images [n, C, H, W] (uint8) and labels [n] of the pool: noise, brighter where the label says."""
        generator = torch.Generator().manual_seed(SEED)
        labels_n = torch.randint(CLASSES, (POOL,), generator=generator)
        images = torch.randint(156, (POOL, *self.image_shape), dtype=torch.uint8, generator=generator)
        rows = self.image_shape[1]
        band = torch.arange(rows) * CLASSES // rows == labels_n[:, None]
        return images + (100 * band).to(torch.uint8)[:, None, :, None], labels_n

    def shard(self, node: int) -> Tensor:
        """The sample ids of a node."""
        return _shuffled_pool(node)[: self.samples]

    def epoch(self, node: int, number: int) -> Tensor:
        """The node's shard in the order of its ``number``-th epoch, the order of :class:`data.core.batches.Batches`."""
        length, key = torch.tensor([self.samples]), torch.tensor([[number]])
        return self.shard(node)[permutations(length, SEED, "batch", torch.tensor([[node]]), key)[0]]


@cache
def _shuffled_pool(node: int) -> Tensor:
    return permutations(torch.tensor([POOL]), SEED, "shard", node)[0]


JOBS = {
    "compute": Job("compute", "cnn", (3, 32, 32), nodes=16, samples=512),
    "overhead": Job("overhead", "mlp", (1, 8, 8), nodes=256, samples=2 * BATCH),
}


def layout_of(words: Sequence[str]) -> torch.memory_format:
    """The memory layout of images and convolutions that a peer is told to take."""
    return torch.channels_last if "channels_last" in words else torch.contiguous_format


class Turns:
    """The measured process's end of the conversation: it trains when told to, and waits otherwise.

    A request is a line on standard input, the seconds to train; the answer is a line of JSON. The first
    round of all needs no request: it ends the start-up.
    """

    def __init__(self) -> None:
        self._replies = os.fdopen(int(os.environ[REPLY]), "w")
        self._losses: list[float] = []
        self._seconds = self._start = 0.0

    def after_round(self, loss: float, about: dict | None = None) -> None:
        """To be called after every round with its mean training loss. While a turn lasts it returns at once;
        else it answers (with ``about``, too) and waits. Raises EOFError when nobody asks any more."""
        elapsed = time.perf_counter() - self._start
        self._losses.append(loss)
        if elapsed < self._seconds:
            return
        answer = {"rounds": len(self._losses), "seconds": elapsed, "losses": self._losses}
        print(json.dumps(answer | (about or {})), file=self._replies, flush=True)
        request = sys.stdin.readline()
        if not request:
            raise EOFError
        self._losses = []
        self._seconds, self._start = float(request), time.perf_counter()
