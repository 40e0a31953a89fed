"""Messages as they travel and lie in mailboxes: in pieces, each sealed by ChaCha20-Poly1305 under the pair's key.

Only messages at a third owner need to be secret. All are sealed, because the seal also shows a message that is cut
short, damaged on a disk, or filed under another name.
"""

from __future__ import annotations

import os
import struct
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import ChaCha20Poly1305

from decentralized.peers.links.messages import Place

CONTENT, NONCE, TAG = 2**20, 12, 16  # bytes in a piece; the last one may have less content
PIECE = NONCE + CONTENT + TAG


class Label(NamedTuple):
    """Name a message."""

    place: Place
    sender: int
    receiver: int


def count_sealed_bytes(size: int) -> int:
    """Return the bytes of all pieces of a message of this size."""
    return size + _count_pieces(size) * (NONCE + TAG)


def seal_message(secret: bytes, label: Label, message: bytes) -> Iterator[bytes]:
    """Yield the pieces of a message, so that one travels while the next is sealed. An empty message has one piece."""
    cipher, count, view = ChaCha20Poly1305(secret), _count_pieces(len(message)), memoryview(message)
    for number in range(count):
        nonce, content = os.urandom(NONCE), view[number * CONTENT : (number + 1) * CONTENT]
        yield nonce + cipher.encrypt(nonce, content, _name_piece(label, number, count))


def open_message(secret: bytes, label: Label, pieces: Sequence[bytes]) -> bytes | None:
    """Return the message, or None unless these are exactly the pieces that were sealed under this label."""
    cipher = ChaCha20Poly1305(secret)
    try:
        contents = [
            cipher.decrypt(piece[:NONCE], memoryview(piece)[NONCE:], _name_piece(label, number, len(pieces)))
            for number, piece in enumerate(pieces)
        ]
    except (InvalidTag, ValueError):  # ValueError: not even a whole nonce
        return None
    return b"".join(contents) if contents else None


def _count_pieces(size: int) -> int:
    return max(1, -(-size // CONTENT))


def _name_piece(label: Label, number: int, count: int) -> bytes:
    return struct.pack("<7q", *label.place, label.sender, label.receiver, number, count)
