"""Where the mailbox of each pair of owners lies, and so who dials whom.

It is at the first of the two that has an address. Where neither has one, it is at the team's first owner with an
address. The owner that has a mailbox on its disk is its *keeper*.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from decentralized.peers.links.owner_keys import Card
from decentralized.utils.errors import UsageError


class Routes:
    """Hold the routes of one owner. ``keepers``: of its mailbox with each other owner that takes part."""

    def __init__(self, cards: Sequence[Card], me: int, without: frozenset[int]) -> None:
        if me in without:
            raise UsageError(f"{cards[me].name} cannot go on without itself: name only other owners.")
        self.cards = cards
        self.me = me
        self.without = without
        self.others = [k for k in range(len(cards)) if k != me and k not in without]
        self._reachable = [k for k, card in enumerate(cards) if card.address is not None and k not in without]
        if self.others and not self._reachable:
            raise UsageError("no owner that takes part has an address: at least one must be reachable by the others.")
        self.keepers = {k: self.find_keeper(me, k) for k in self.others}
        self.listeners = sorted(set(self.keepers.values()) - {me})  # whom this owner dials
        self.callers = [k for k in self.others if self.keepers[k] == me]

    def find_keeper(self, one: int, other: int) -> int:
        """Return the owner that has the mailbox of two owners."""
        return min((k for k in (one, other) if k in self._reachable), default=self._reachable[0])

    def list_guests(self, caller: int) -> list[int]:
        """Return the third owners whose mailboxes with a caller this owner keeps."""
        return [k for k in self.others if k != caller and self.find_keeper(caller, k) == self.me]

    def count_kept_directions(self) -> int:
        """Return for how many pairs of a sender and a receiver this owner stores messages."""
        return sum(2 + len(self.list_guests(caller)) for caller in self.callers)

    def join_names(self, owners: Iterable[int]) -> str:
        """Return the names of some owners as a sentence lists them."""
        return _join([self.cards[k].name for k in sorted(owners)])


def describe_routes(cards: Sequence[Card], me: int, without: frozenset[int] = frozenset()) -> list[str]:
    """Say whom an owner dials, who dials it, and through whom sealed messages go."""
    routes, name = Routes(cards, me, without), cards[me].name
    lines = [f"{name} connects to {_join([f'{cards[k].name} at {cards[k].address}' for k in routes.listeners])}."]
    if routes.callers:
        lines.append(f"{name} listens at {cards[me].address} for {routes.join_names(routes.callers)}.")
    else:
        lines.append(f"Nobody connects to {name}, so it opens no port.")
    if distant := [k for k in routes.others if routes.keepers[k] not in (me, k)]:
        keeper = cards[routes.keepers[distant[0]]].name
        lines.append(
            f"Messages to and from {routes.join_names(distant)} go through {keeper}, encrypted: {keeper} cannot read "
            "them, but must be running."
        )
    if guests := [k for k in routes.callers if routes.list_guests(k)]:
        lines.append(f"{name} relays encrypted messages between {routes.join_names(guests)}, which have no address.")
    return lines


def _join(words: list[str]) -> str:
    if not words:
        return "nobody"
    if len(words) == 1:
        return words[0]
    return f"{', '.join(words[:-1])} and {words[-1]}"
