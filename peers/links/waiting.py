"""The lines that tell for whom an owner waits, since when and why, and when the wait is over."""

from __future__ import annotations

import math
import time
from collections.abc import Callable
from typing import NamedTuple

from decentralized.peers.links.mailboxes import Outcome
from decentralized.peers.links.presence import Presence
from decentralized.utils.wording import format_bytes

SLOW = "it is connected, but at an earlier step or still transferring"
TRANSFER = "a transfer is under way"  # stands for all lines of progress


class Told(NamedTuple):
    """Hold when the last line on an owner was told, and its reason."""

    time: float
    reason: str


class Waiting:
    """Tell of waits that are long, and seldom of the same one. Only the thread that exchanges uses it."""

    FIRST = 5.0  # seconds before the first line, and before one that says that an owner has gone or come
    SILENCE = 3.0  # after which an owner no longer counts as connected
    TRANSFER_SILENCE = 10.0  # likewise while a long message fills the line
    PROGRESS = 10.0  # between lines of progress; it grows by half with each of them
    LONGEST_PROGRESS = 60.0
    CHANGED = 30.0  # between lines with different troubles
    REPEATED = 600.0  # between lines with the same reason

    def __init__(self, presence: Presence, tell: Callable[[str], None]) -> None:
        self._presence = presence
        self._routes = presence.routes
        self._tell = tell
        self._lines: dict[int, Told] = {}
        self._progress_pauses: dict[int, float] = {}  # seconds before the next line of progress on an owner
        self._awaited: set[int] = set()  # owners whose return is still to be told
        self._skipped: set[int] = set()  # likewise

    def tell_wait(self, owner: int, seconds: float, outcomes: list[Outcome]) -> None:
        """Say that an owner has been awaited for so long, if a line is due. ``outcomes``: of its open messages."""
        if seconds < self.FIRST:
            return
        progress = self._describe_progress(owner)
        reason = TRANSFER if progress else self._find_reason(owner, outcomes)
        last = self._lines.get(owner, Told(-math.inf, ""))
        pause = self._choose_pause(owner, reason, last.reason)
        if time.monotonic() - last.time < pause:
            return
        self._lines[owner] = Told(time.monotonic(), reason)
        self._awaited.add(owner)
        if progress:
            self._progress_pauses[owner] = min(max(1.5 * pause, self.PROGRESS), self.LONGEST_PROGRESS)
        self._tell(f"waiting for {self._routes.cards[owner].name} since {_format_time(seconds)}: {progress or reason}")

    def tell_end(self, owner: int) -> None:
        """Say that an owner has done its part, if a line said that it was awaited."""
        if owner not in self._awaited:
            return
        self._awaited.remove(owner)
        name = self._routes.cards[owner].name
        reason = self._lines[owner].reason
        if reason == TRANSFER:
            self._tell(f"the transfer with {name} is complete")
        elif reason == SLOW:
            self._tell(f"{name} has caught up")
        else:
            del self._lines[owner]  # the other two may happen in every round, so their last line is remembered
            self._tell(f"{name} is back")

    def tell_skip(self, owner: int) -> None:
        """Say that an absent owner is left out, once for each absence."""
        if owner not in self._skipped:
            self._skipped.add(owner)
            self._awaited.discard(owner)
            self._lines.pop(owner, None)
            name, seconds = self._routes.cards[owner].name, self._presence.skip_after
            reason = "been silent" if self._presence.is_silent(owner) else "made no progress"
            self._tell(f"going on without {name}, which has {reason} for {seconds:g} s")

    def tell_returns(self) -> None:
        """Name the owners that were left out and are heard again."""
        for owner in sorted(self._skipped):
            is_heard = self._presence.measure_silence(owner) < (self._presence.skip_after or 0) / 2
            if is_heard and not self._presence.is_stalled(owner):
                self._skipped.remove(owner)
                self._tell(f"{self._routes.cards[owner].name} is back")

    def _choose_pause(self, owner: int, reason: str, last_reason: str) -> float:
        """Return the seconds that must lie between the last line on an owner and one with this reason."""
        if reason == TRANSFER:
            return self._progress_pauses.get(owner, self.FIRST)
        if reason == last_reason or (reason, last_reason) == (SLOW, TRANSFER):
            return self.REPEATED
        if reason == SLOW or last_reason in (SLOW, TRANSFER):
            return self.FIRST
        return self.CHANGED

    def _describe_progress(self, owner: int) -> str:
        """Return how far the long messages from and to an owner have come; '' if there are none, or it is silent."""
        if self._presence.measure_silence(owner) >= self.TRANSFER_SILENCE:
            return ""
        me = self._routes.me
        parts = []
        for sender, receiver, which in ((owner, me, "its message"), (me, owner, "the message for it")):
            if transfer := self._presence.transfers.find(sender, receiver):
                parts.append(f"{format_bytes(transfer.arrived)} of {format_bytes(transfer.size)} of {which}")
        return f"transferred {' and '.join(parts)}" if parts else ""

    def _find_reason(self, owner: int, outcomes: list[Outcome]) -> str:
        presence, routes = self._presence, self._routes
        keeper = routes.keepers[owner]
        name, mailboxes = routes.cards[keeper].name, presence.mailboxes
        if Outcome.DISK in outcomes and keeper == routes.me:
            return f"the message for it cannot be written to {mailboxes.folder} ({mailboxes.disk_error}): make room"
        if keeper not in (routes.me, owner) and (trouble := self._find_trouble(keeper)):
            return f"its messages go through {name}, and {trouble}"
        if trouble := self._find_trouble(owner):
            return trouble
        if Outcome.DISK in outcomes:
            return f"the disk of {name} is full or cannot be written"
        if Outcome.LARGE in outcomes:
            return f"{name} does not yet take a message of this size"
        if keeper == routes.me and mailboxes.disk_error:
            return f"its message cannot be written to {mailboxes.folder} ({mailboxes.disk_error}): make room"
        return SLOW

    def _find_trouble(self, owner: int) -> str | None:
        presence, routes = self._presence, self._routes
        if trouble := presence.troubles.get(owner):
            return trouble
        if presence.measure_silence(owner) >= self.SILENCE:
            keeper = routes.cards[routes.keepers[owner]]
            if routes.keepers[owner] == owner:
                return f"it is not reachable at {keeper.address}"
            if presence.heard[owner] == -math.inf:
                return f"it has not reached {keeper.address}: if it is running, check that port and compare team files"
            return f"it no longer connects to {keeper.address}"
        if presence.withouts[owner] != routes.without:
            theirs, ours = routes.join_names(presence.withouts[owner]), routes.join_names(routes.without)
            return f"its --without names {theirs}, and this owner's names {ours}: all must name the same owners"
        return None


def _format_time(seconds_ago: float) -> str:
    pattern = "%H:%M:%S" if seconds_ago < 12 * 3600 else "%Y-%m-%d %H:%M"
    return time.strftime(pattern, time.localtime(time.time() - seconds_ago))
