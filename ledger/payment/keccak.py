"""Keccak-256, the hash of Ethereum. It is not SHA3-256, whose padding differs."""

from __future__ import annotations

import numpy as np

from decentralized.utils.errors import check_installed


def keccak256(messages_nB: np.ndarray) -> np.ndarray:
    """Return the digests, uint8 [n, 32], of n messages of B bytes, uint8 [n, B]."""
    check_installed(["Crypto"], "ledger", "a payout")
    from Crypto.Hash import keccak

    digests = (keccak.new(data=message_B.tobytes(), digest_bits=256).digest() for message_B in messages_nB)
    return np.frombuffer(bytearray().join(digests), dtype=np.uint8).reshape(-1, 32)
