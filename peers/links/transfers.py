"""Track how far long messages have come.

Only the end that receives can know that: what a sender has handed to gRPC may lie in buffers for minutes. So a listener
reports to each caller what is arriving, with every status.
"""

from __future__ import annotations

import contextlib
import math
import time
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from decentralized.peers.links.seals import PIECE, Label


@dataclass
class Transfer:
    """Say how many of the bytes of a sealed message have arrived."""

    sender: int
    receiver: int
    size: int
    arrived: int


class Transfers:
    """Hold the transfers that one owner sees or is told of. ``last_served``: when it last handed out a piece."""

    def __init__(self) -> None:
        self.last_served = -math.inf
        self._arriving: dict[tuple[int, int], Transfer] = {}  # by sender and receiver
        self._reported: dict[int, list[Transfer]] = {}  # by listener

    @contextlib.contextmanager
    def track(self, label: Label, size: int, pieces: Iterable[bytes]) -> Iterator[Iterable[bytes]]:
        """Yield the pieces of a message that arrives here, and count them while the block reads them."""
        pair = label.sender, label.receiver
        transfer = Transfer(*pair, size, arrived=0)
        if size > PIECE:
            self._arriving[pair] = transfer
        try:
            yield _count_pieces(pieces, transfer)
        finally:
            if self._arriving.get(pair) is transfer:  # a new attempt may have begun before a broken one ends
                self._arriving.pop(pair, None)

    def serve(self, pieces: Iterable[bytes]) -> Iterator[bytes]:
        """Yield the pieces of a message that a caller fetches."""
        for piece in pieces:
            self.last_served = time.monotonic()
            yield piece

    def list_arriving(self, caller: int) -> list[Transfer]:
        """Return the transfers from and to a caller that are arriving here."""
        return [transfer for pair, transfer in self._arriving.copy().items() if caller in pair]

    def note_reported(self, listener: int, transfers: list[Transfer]) -> bool:
        """Note what a listener reports, and return whether that has changed."""
        has_changed = transfers != self._reported.get(listener, [])
        self._reported[listener] = transfers
        return has_changed

    def find(self, sender: int, receiver: int) -> Transfer | None:
        """Return the transfer from one owner to another, if one is under way."""
        reported = (transfer for transfers in self._reported.copy().values() for transfer in transfers)
        matching = (transfer for transfer in reported if (transfer.sender, transfer.receiver) == (sender, receiver))
        return self._arriving.get((sender, receiver)) or next(matching, None)


def _count_pieces(pieces: Iterable[bytes], transfer: Transfer) -> Iterator[bytes]:
    for piece in pieces:
        transfer.arrived += len(piece)
        yield piece
