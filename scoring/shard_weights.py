"""Say how much a sample weighs in the loss that all workers minimize together.

A worker averages over its shard. So where workers count alike, a sample of a small shard counts more.

Legend: N workers.
"""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np

from decentralized.utils.args import Config
from decentralized.utils.registry import SERVERLESS, SERVERS, find_built_in


def are_workers_alike(config: Config) -> bool:
    """Tell whether the algorithm gives each worker's loss the same weight. That loss may have weights of its own."""
    protocol = find_built_in(config.protocol)
    return protocol in (*SERVERLESS, None) or (protocol in SERVERS and config.server_weights == "equal")


def favours_small_shards(config: Config) -> bool:
    """Tell whether the weight of a sample depends on the size of its shard."""
    is_offset = config.worker_weights == "samples" and find_built_in(config.protocol) not in SERVERS
    return config.num_workers != 1 and are_workers_alike(config) and not is_offset


def is_weighted(config: Config) -> bool:
    """Tell whether IF allows for the sizes of the shards. Its published formula, by which a ledger pays, does not."""
    is_published = getattr(config, "score_formula", None) == "published" or bool(config.ledger)
    return favours_small_shards(config) and not is_published


def weigh_shards(config: Config, sizes: Sequence[int]) -> np.ndarray:
    """Return what multiplies IF's published scores of the samples of each worker [N]."""
    sizes_N = np.array(sizes, dtype=float)
    return sizes_N.mean() / sizes_N if is_weighted(config) else np.ones_like(sizes_N)
