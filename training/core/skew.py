"""Two remedies for unequal shards: batches in proportion to them, and a loss that allows for their classes.

The third remedy, shared statistics of BatchNorm, is computed in workers/engines/shared_statistics.py.

Legend: N workers, n samples, C classes.
"""

from __future__ import annotations

import math
from collections.abc import Sequence

import torch
from torch import Tensor

from decentralized.data.core.batches import Adjustment, Batches
from decentralized.utils.args import Config
from decentralized.utils.config.conditions import WITHOUT_SERVER
from decentralized.utils.config.skew_flags import is_used

SMALLEST_BATCH = 4  # BatchNorm needs several samples
IMAGINED = 10  # samples per class that a worker is taken to have beside its own, in the shares of all workers


def make_batches(config: Config, shards: Sequence[Tensor], seed: int, poisson: bool = False) -> Batches:
    """Return the batches of a run on these shards."""
    drawn = [shard if len(shard) else max(shards, key=len) for shard in shards]  # idle workers never use their batches
    if not has_proportional_batches(config):
        return Batches(drawn, config.batch_size, seed, poisson)
    return Batches(drawn, size_batches([len(shard) for shard in shards], config.batch_size), seed, poisson)


def has_proportional_batches(config: Config) -> bool:
    """Return whether a larger shard gets larger batches. A worker that trains alone gets more steps instead."""
    return is_used(config, "batches") and WITHOUT_SERVER.counts(config)


def size_batches(lengths: Sequence[int], mean_size: int) -> Tensor:
    """Return batch sizes [N] in proportion to the shards, so that one epoch draws every sample."""
    lengths_N = torch.tensor(lengths, dtype=torch.float64)
    steps = math.ceil(sum(lengths) / (len(lengths) * mean_size))
    sizes_N = torch.maximum((mean_size * lengths_N / lengths_N.mean()).round(), (lengths_N / steps).ceil())
    return sizes_N.long().clamp(min=min(SMALLEST_BATCH, mean_size))


def adjust_logits(
    strength: float, targets_n: Tensor, shards: Sequence[Tensor], val_ids: Tensor, total_C: Tensor
) -> Adjustment:
    """Return what each worker adds to its logits in training: ``strength`` times log(own shares / shares of all).

    A worker then does not push down the classes that it lacks (Menon et al., ICLR 2021; Zhang et al., ICML 2022).
    ``total_C``: the class counts of all workers together."""
    C = len(total_C)
    counts_NC = torch.stack([targets_n[shard].bincount(minlength=C) for shard in shards]).double()
    shares_C = total_C.double().clamp(min=1) / total_C.sum()
    own_NC = (counts_NC + IMAGINED * C * shares_C) / (counts_NC.sum(1, keepdim=True) + IMAGINED * C)
    offsets_NC = strength * (own_NC / shares_C).log()

    worker_n = torch.full((len(targets_n),), len(shards))  # other samples get a last row of zeros
    for k, shard in enumerate(shards):
        worker_n[shard] = k
    worker_n[val_ids] = len(shards)  # in a team, they stand in for the shards of other owners
    return Adjustment(worker_n, torch.cat([offsets_NC, offsets_NC.new_zeros(1, C)]))
