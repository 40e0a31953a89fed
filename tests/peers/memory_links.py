"""Links between owners that are threads of one process."""

from __future__ import annotations

import threading
from collections.abc import Mapping, Sequence

from decentralized.peers.links.messages import Place
from decentralized.utils.errors import UsageError


class Aborted(RuntimeError):
    """End an owner's thread because another one has failed."""


class _Board:
    """Hold the messages and the positions of all owners."""

    def __init__(self, count: int) -> None:
        self.change = threading.Condition()
        self.inboxes: list[dict[tuple[Place, int], bytes]] = [{} for _ in range(count)]  # by place and sender
        self.positions: list[Place | None] = [None] * count
        self.is_aborted = False

    def has_passed(self, owner: int, place: Place) -> bool:
        position = self.positions[owner]
        return position is not None and position > place


class MemoryLinks:
    """Carry the messages of one owner (see ``Links``). Nobody is ever silent here, so ``may_skip`` leaves out only
    senders that have gone on without sending. The object outlasts ``close``: a restarted owner uses it again."""

    def __init__(self, board: _Board, me: int) -> None:
        self._board, self._me = board, me
        self.sent_bytes = self.received_bytes = 0
        self.largest = 0  # as between machines; it bounds nothing here

    def exchange(
        self, place: Place, messages: Mapping[int, bytes], senders: Sequence[int], limit: int, may_skip: bool = False
    ) -> dict[int, bytes]:
        """Deliver the messages, and return those of the senders."""
        board, inbox = self._board, self._board.inboxes[self._me]
        with board.change:
            if board.has_passed(self._me, place):
                raise ValueError(f"{place} is in the journal, and its messages are deleted")
            for receiver, message in messages.items():
                if not board.has_passed(receiver, place):
                    board.inboxes[receiver].setdefault((place, self._me), bytes(message))
            board.change.notify_all()
            board.change.wait_for(
                lambda: board.is_aborted or all((place, k) in inbox or board.has_passed(k, place) for k in senders)
            )
            if board.is_aborted:
                raise Aborted("another owner has failed")
            received = {k: inbox[place, k] for k in senders if (place, k) in inbox}
        for sender in senders:
            if sender not in received and not may_skip:
                raise UsageError(f"owner {sender} has gone on without sending its message: start a new run.")
            if (size := len(received.get(sender, b""))) > limit:
                raise UsageError(f"the message of owner {sender} is too large: {size:,} bytes instead of {limit:,}.")
        self.sent_bytes += sum(map(len, messages.values()))
        self.received_bytes += sum(map(len, received.values()))
        return received

    def advance(self, position: Place) -> None:
        """Delete the messages of all exchanges before this place."""
        board, inbox = self._board, self._board.inboxes[self._me]
        with board.change:
            if not board.has_passed(self._me, position):
                board.positions[self._me] = position
                for name in [name for name in inbox if name[0] < position]:
                    del inbox[name]
                board.change.notify_all()

    def close(self, linger: bool = False) -> None:
        """Do nothing: messages stay for as long as any owner has its links."""

    def abort(self) -> None:
        """Make all owners raise :class:`Aborted`, in the exchange that they wait in or in their next one."""
        with self._board.change:
            self._board.is_aborted = True
            self._board.change.notify_all()


def make_memory_links(count: int) -> list[MemoryLinks]:
    """Return the links of each of so many owners."""
    board = _Board(count)
    return [MemoryLinks(board, me) for me in range(count)]
