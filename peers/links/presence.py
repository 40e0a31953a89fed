"""Track the other owners: when each was last heard, what is wrong with it, and whether it counts as absent.

Both ends of a connection send the same head, and both read it here. Each end judges only itself to be behind, by what
the other one has seen of it, and then says so. Calls overtake each other, so an earlier position in one proves nothing.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable
from typing import Any

from decentralized.peers.links.mailboxes import Mailboxes
from decentralized.peers.links.messages import Place
from decentralized.peers.links.routes import Routes
from decentralized.peers.links.transfers import Transfers
from decentralized.peers.links.wire import Guest, Head, News, Version
from decentralized.utils.errors import UsageError

NEW_RUN = "continue with the run's original folder, or let all owners start a new run"


class Versions:
    """Compare the code that the other owners run now with this owner's. An owner with another version number is
    refused, and another revision gives a warning."""

    def __init__(self, own: Version, tell: Callable[[str], None]) -> None:
        self.own = own
        self._tell = tell
        self._warnings: set[str] = set()

    def compare(self, name: str, theirs: Version) -> str | None:
        """Return why an owner with this version is refused, if it is. Warn once of a lesser difference."""
        own = self.own
        if theirs.number != own.number:
            difference = f"{name} runs version {theirs.number} of the project, and this owner {own.number}"
            return f"{difference}: install the same version, and repeat the command"
        if theirs.revision and own.revision and theirs.revision != own.revision:
            self._warn(f"{name} runs revision {theirs.revision} of the project, and this owner {own.revision}")
        return None

    def _warn(self, line: str) -> None:
        if line not in self._warnings:
            self._warnings.add(line)
            self._tell(f"warning: {line}")


class Presence:
    """Collect what the threads of an owner hear. Times are those of ``time.monotonic``."""

    def __init__(
        self,
        routes: Routes,
        team: str,
        mailboxes: Mailboxes,
        skip_after: float | None,
        versions: Versions | None = None,
    ) -> None:
        self.routes = routes
        self.team = team
        self.mailboxes = mailboxes
        self.skip_after = skip_after
        self.heard = dict.fromkeys(routes.others, -math.inf)
        self.withouts = dict.fromkeys(routes.others, routes.without)  # as each owner last named them
        self.troubles: dict[int, str] = {}  # why an owner cannot be talked to
        self.transfers = Transfers()
        self.failure: str | None = None  # what ends the command
        self.is_behind = False
        self._versions = versions
        self._their_versions: dict[int, Version] = {}  # as each owner last named it
        self._hearing_since = math.inf  # since when somebody has been heard, without a long break
        self._progress: dict[int, tuple[object, float]] = {}  # of each awaited owner: its last sign, and since when
        self._stalled_at: dict[int, Place | None] = {}  # the position at which an owner was given up

    def make_head(self, owner: int, **parts: Any) -> Head:
        """Return the head of a call or an answer to an owner."""
        positions = self.mailboxes.positions
        own = positions[self.routes.me]
        return Head(self.team, self.routes.without, own, positions[owner], self.is_behind, **parts)

    def make_news(self, caller: int | None = None) -> News:
        """Return what follows the head of a status: in a call, or in the answer to this caller."""
        versions = {self.routes.me: self._versions.own} if self._versions else {}
        if caller is None:
            return News(versions, [])
        for guest in self.routes.list_guests(caller):
            if guest in self._their_versions:
                versions[guest] = self._their_versions[guest]
        return News(versions, self.transfers.list_arriving(caller))

    def accept_versions(self, owner: int, news: News) -> bool:
        """Compare the versions in an owner's news with the own one, and return whether that owner may take part.

        Of two owners that differ, one that was already working with the other waits for its return.
        """
        if self._versions is None or owner in self.routes.without:
            return True
        for other, version in news.versions.items():
            if self.routes.keepers.get(other) == owner != other:  # a guest; its listener refuses it, if need be
                self._versions.compare(self.routes.cards[other].name, version)
        if owner not in news.versions:
            return True
        if refusal := self._versions.compare(self.routes.cards[owner].name, news.versions[owner]):
            self.troubles[owner] = refusal
            if owner not in self._their_versions:
                self.failure = f"{refusal}."
            return False
        self._their_versions[owner] = news.versions[owner]
        return True

    def accept_head(self, owner: int, head: Head) -> bool:
        """Note what an owner says of itself, and return whether messages may be exchanged with it."""
        routes, own = self.routes, self.mailboxes.positions[self.routes.me]
        name = routes.cards[owner].name
        if owner in routes.without:
            return False
        if head.team != self.team:
            self.troubles[owner] = "it has another team file now: compare the fingerprints"
            if self.mailboxes.positions[owner] is None:  # otherwise it had this one before, and may come back with it
                self.failure = f"{name} has another team file: compare the fingerprints, and use the same file."
            return False
        self.troubles.pop(owner, None)
        self.withouts[owner] = head.without
        self.hear(owner)
        if head.seen is not None and own is not None and head.seen > own:
            self.is_behind = True
            self.failure = f"{name} has seen this owner further in the run than its folder is now: {NEW_RUN}."
        elif head.is_behind and not self.is_behind:
            self.failure = f"{name} has lost steps of the run that it had confirmed: it must {NEW_RUN}."
        if self.is_behind or head.is_behind or head.without != routes.without:
            return False
        if head.position is not None:
            self.mailboxes.note_position(owner, head.position)
        for guest in head.guests:
            if routes.keepers.get(guest.owner) == owner != guest.owner:
                self.withouts[guest.owner] = guest.without
                self.hear(guest.owner, guest.silence / 1000)
                if guest.position is not None:
                    self.mailboxes.note_position(guest.owner, guest.position)
        return True

    def describe_guests(self, caller: int) -> tuple[Guest, ...]:
        """Return what a caller needs to know of its partners that also dial this owner."""
        return tuple(
            Guest(k, self.mailboxes.positions[k], round(1000 * self.measure_silence(k)), self.withouts[k])
            for k in self.routes.list_guests(caller)
            if self.heard[k] > -math.inf
        )

    def hear(self, owner: int, silence: float = 0) -> None:
        """Note that an owner was alive so many seconds ago."""
        now = time.monotonic()
        if not self._hears_anybody():
            self._hearing_since = now
        self.heard[owner] = max(self.heard[owner], now - silence)

    def measure_silence(self, owner: int) -> float:
        """Return the seconds since an owner was heard: infinite if this process never heard it."""
        return max(0, time.monotonic() - self.heard[owner])

    def watch_progress(self, owner: int, begun: float) -> None:
        """Note that an owner has stalled, if it has been awaited for ``skip_after`` seconds in which neither its
        position nor a transfer has moved. Only the wait counts, which has ``begun`` after this owner's own round."""
        now, me = time.monotonic(), self.routes.me
        position = self.mailboxes.positions[owner]
        transfers = self.transfers.find(owner, me), self.transfers.find(me, owner)
        sign = position, [transfer.arrived for transfer in transfers if transfer]
        if owner not in self._progress or self._progress[owner][0] != sign:
            self._progress[owner] = sign, now
        if self._has_waited_since(max(begun, self._progress[owner][1])):
            self._stalled_at[owner] = position

    def is_absent(self, owner: int) -> bool:
        """Return whether the others may go on without an owner."""
        return self.is_silent(owner) or self.is_stalled(owner)

    def is_stalled(self, owner: int) -> bool:
        """Return whether an owner is still where it has stalled. So it is awaited once, and not in every round."""
        is_unmoved = owner in self._stalled_at and self._stalled_at[owner] == self.mailboxes.positions[owner]
        return is_unmoved and self._has_waited_since(-math.inf)

    def is_silent(self, owner: int) -> bool:
        """Return whether an owner has not been heard for ``skip_after`` seconds."""
        return self._has_waited_since(self.heard[owner])

    def raise_failure(self) -> None:
        """Raise what another thread has found to be wrong."""
        if self.failure is not None:
            raise UsageError(self.failure)

    def _has_waited_since(self, moment: float) -> bool:
        """Return whether ``skip_after`` seconds have passed since then, in which others were heard. An owner that was
        itself cut off so gives all the others that time to be heard again."""
        if self.skip_after is None or not self._hears_anybody():
            return False
        if set(self.withouts.values()) != {self.routes.without}:  # a listener then tells nothing of its other callers
            return False
        return time.monotonic() - max(moment, self._hearing_since) >= self.skip_after

    def _hears_anybody(self) -> bool:
        return self.skip_after is not None and time.monotonic() - max(self.heard.values()) <= self.skip_after / 2
