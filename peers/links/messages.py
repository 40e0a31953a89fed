"""The names of messages, and what owners ask of their links."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple, Protocol


class Place(NamedTuple):
    """Name an exchange. Every owner goes through places in ascending order; ``index`` counts those of a step."""

    phase: int
    step: int
    index: int  # type: ignore[assignment]  # it hides a method of tuples


class Links(Protocol):
    """Carry the messages of one owner. Owners are numbers: their places in the team's list."""

    def exchange(
        self, place: Place, messages: Mapping[int, bytes], senders: Sequence[int], limit: int, may_skip: bool = False
    ) -> dict[int, bytes]:
        """Deliver a message to each of some owners, and return those of the senders. Both wait without end.

        The same call may come again after a crash, until :meth:`advance` has passed its place. ``limit``: the most
        bytes of a message here. ``may_skip``: owners that are absent may be left out, as receivers and as senders.
        """

    def advance(self, position: Place) -> None:
        """Say that all exchanges before this place are in the journal, so their messages can be deleted."""

    def close(self, linger: bool = False) -> None:
        """End all connections. ``linger``: first serve mailboxes until the others have reached this position."""
