"""Messages as they travel and lie in mailboxes: in pieces, each sealed by ChaCha20-Poly1305 under the pair's key.

Only messages at a third owner need to be secret. All are sealed, because the seal also shows a message that is cut
short, damaged on a disk, or filed under another name.
"""

from __future__ import annotations

import io
import os
import struct
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import ChaCha20Poly1305

from decentralized.peers.links.messages import Place

CONTENT = 2**20  # bytes in a piece; the last one has less, or none
NONCE = 12  # bytes
TAG = 16  # bytes
PIECE = NONCE + CONTENT + TAG


class Label(NamedTuple):
    """Name a message."""

    place: Place
    sender: int
    receiver: int


def count_sealed_bytes(size: int) -> int:
    """Return the bytes of all pieces of a message of this size."""
    return size + (size // CONTENT + 1) * (NONCE + TAG)


def seal_message(secret: bytes, label: Label, message: bytes) -> Iterator[bytes]:
    """Yield the pieces of a message, so that one travels while the next is sealed."""
    cipher, view = ChaCha20Poly1305(secret), memoryview(message)
    for start in range(0, len(message) + 1, CONTENT):
        nonce = os.urandom(NONCE)
        yield nonce + cipher.encrypt(nonce, view[start : start + CONTENT], _name_piece(label, start))


def open_message(secret: bytes, label: Label, pieces: Iterable[bytes], limit: int) -> bytes | None:
    """Return a message, opened while it arrives. Return None unless these are exactly the pieces that were sealed under
    this label, with at most ``limit`` bytes of content."""
    cipher = ChaCha20Poly1305(secret)
    message = io.BytesIO()
    is_whole = False
    for piece in pieces:
        if is_whole or len(piece) < NONCE + TAG or message.tell() + len(piece) - NONCE - TAG > limit:
            return None
        try:
            message.write(cipher.decrypt(piece[:NONCE], memoryview(piece)[NONCE:], _name_piece(label, message.tell())))
        except InvalidTag:
            return None
        is_whole = len(piece) < PIECE
    return message.getvalue() if is_whole else None


def _name_piece(label: Label, start: int) -> bytes:
    return struct.pack("<6q", *label.place, label.sender, label.receiver, start)
