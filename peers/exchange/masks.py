"""Numbers as whole words that add up exactly, and masks that cancel in the sum of all owners' words.

Each pair of owners draws the same stream from its secret: the one with the lower number adds it, and the other one
subtracts it (Bonawitz et al. 2017, without recovery after a dropout). Words have 64 bits, or 640 for the few statistics
whose size is not known in advance.
"""

from __future__ import annotations

import hmac
import math
from dataclasses import dataclass

import numpy as np
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms

from decentralized.utils.errors import UsageError


@dataclass(frozen=True)
class FixedPoint:
    """Write numbers as words of ``width`` bytes, with ``fraction`` bits after the point."""

    width: int
    fraction: int

    def encode(self, values: np.ndarray, owners: int) -> np.ndarray:
        """Return the words of a vector. Raise UsageError where the sum of so many owners could overflow."""
        largest = math.ldexp(1, 8 * self.width - 1 - self.fraction) / owners
        if not (np.abs(values) < largest).all():
            raise UsageError(
                f"a sum over this owner's samples is not finite, or above {largest:.1e}, so it cannot be masked: look "
                "for extreme values in the data, or lower --lr."
            )
        scaled = np.rint(np.ldexp(values.astype(np.float64), self.fraction))
        if self.width == 8:
            return scaled.astype("<i8")
        return np.array([int(value) for value in scaled], dtype=object)

    def decode(self, words: np.ndarray) -> np.ndarray:
        """Return the numbers of words, in float64."""
        return np.ldexp(words.astype(np.float64), -self.fraction)

    def pack(self, words: np.ndarray) -> bytes:
        """Return words as bytes. What exceeds their width is cut off, as sums of masks require."""
        if self.width == 8:
            return words.tobytes()
        return b"".join((word % (1 << 8 * self.width)).to_bytes(self.width, "little") for word in words)

    def unpack(self, data: bytes) -> np.ndarray:
        """Return the words of bytes."""
        if self.width == 8:
            return np.frombuffer(data, "<i8")
        pieces = (data[start : start + self.width] for start in range(0, len(data), self.width))
        return np.array([int.from_bytes(piece, "little", signed=True) for piece in pieces], dtype=object)

    def append_check_word(self, words: np.ndarray) -> np.ndarray:
        """Return the words, followed by their sum plus one. The sum of N such vectors ends in its own sum plus N,
        unless a word was damaged or the masks did not cancel."""
        return np.concatenate([words, words.sum(keepdims=True) + 1])

    def is_intact(self, words: np.ndarray, owners: int) -> bool:
        """Return whether the last word fits the others, in the sum of the vectors of so many owners."""
        return self.pack(words[:-1].sum(keepdims=True) + owners) == self.pack(words[-1:])

    def draw_mask(self, secret: bytes, name: str, count: int) -> np.ndarray:
        """Return the words that the two owners with this secret draw for the sum of this name."""
        key = hmac.digest(secret, name.encode(), "sha256")
        return self.unpack(
            Cipher(algorithms.ChaCha20(key, bytes(16)), None).encryptor().update(bytes(count * self.width))
        )


COUNTS = FixedPoint(width=8, fraction=0)
TENSORS = FixedPoint(width=8, fraction=32)
STATISTICS = FixedPoint(width=80, fraction=320)  # holds the square of every float32
