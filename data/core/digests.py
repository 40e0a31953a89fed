"""Digests of samples: 64-bit numbers that only equal contents share, and that are the same on every machine.

Legend: k samples.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable

import numpy as np
import torch
from torch import Tensor

from decentralized.utils.random import hash64


def digest_contents(contents: Iterable[bytes | memoryview]) -> np.ndarray:
    """Return a digest of each content: int64 [k]."""
    digests = b"".join(hashlib.sha256(content).digest()[:8] for content in contents)
    return np.frombuffer(digests, "<i8").astype(np.int64)


def digest_samples(samples_k: Tensor) -> np.ndarray:
    """Return a digest of each sample of a tensor: int64 [k]."""
    return digest_contents(sample.tobytes() for sample in samples_k.numpy())


def mix_digests(first_k: np.ndarray, second_k: np.ndarray) -> np.ndarray:
    """Return a digest of each pair of numbers: int64 [k]."""
    return hash64(torch.from_numpy(first_k), torch.from_numpy(second_k)).numpy()


def separate_equal(digest_k: np.ndarray) -> np.ndarray:
    """Return digests that all differ: the first of equal ones stays, and the others are mixed with their number."""
    order_k = np.argsort(digest_k, kind="stable")
    sorted_k = digest_k[order_k]
    number_k = np.empty_like(digest_k)
    number_k[order_k] = np.arange(len(digest_k)) - np.searchsorted(sorted_k, sorted_k)
    return np.where(number_k == 0, digest_k, mix_digests(digest_k, number_k))
