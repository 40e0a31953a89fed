"""Links between machines: gRPC with mutual TLS and pinned certificates, and a mailbox on a disk for each pair.

Nothing is lost when an owner is killed or cut off, because an exchange returns only when its messages are on a disk,
and they stay there until their receiver has the exchange in its journal. So every call may simply be made again.
"""

from __future__ import annotations

import contextlib
import functools
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent import futures
from pathlib import Path

from decentralized.peers.links.addresses import find_own_addresses, is_loopback
from decentralized.peers.links.caller import Caller, Errand
from decentralized.peers.links.listener import Listener
from decentralized.peers.links.mailboxes import Mailboxes, Outcome
from decentralized.peers.links.messages import Place
from decentralized.peers.links.owner_keys import Card, Key
from decentralized.peers.links.presence import NEW_RUN, Presence, Versions
from decentralized.peers.links.routes import Routes, describe_routes
from decentralized.peers.links.seals import PIECE, Label, count_sealed_bytes, open_message, seal_message
from decentralized.peers.links.waiting import Waiting
from decentralized.peers.links.wire import Traffic
from decentralized.utils.errors import UsageError

__all__ = ["NetworkLinks", "describe_routes"]


class NetworkLinks:
    """Carry the messages of one owner (see ``Links``), for one thread, which must call :meth:`close` in the end.

    ``team``: the digest of the team's file. ``folder``: for the mailboxes. ``position``: the first exchange that the
    journal lacks; it is never before one that :meth:`advance` was given. ``listen``: the address to listen at, if not
    that of the card. ``largest``: the most bytes of a message that is stored for others. ``tell`` prints a line.
    ``versions``: compares the code of the owners whenever they connect.

    ``run`` may be set to a name that all owners give this run, by each of them before the same exchange. Later messages
    are sealed for that run alone, so none of them opens in another run of the same team file.
    """

    BEAT = 1.0  # seconds between two calls for a listener's status
    TICK = 0.1  # between two looks at those who are awaited; a message that arrives ends the wait at once
    LINGER = 600.0  # for callers that have not reached the end, and fetch nothing
    LINGER_AGAIN = 10.0  # for those that do not call, where this owner had already ended before
    FAREWELL = 3.0  # to tell listeners the last position

    def __init__(
        self, cards: Sequence[Card], key: Key, team: str, folder: Path, position: Place, *, listen: str | None = None,
        skip_after: float | None = None, without: frozenset[int] = frozenset(), largest: int,
        tell: Callable[[str], None], versions: Versions | None = None,
    ) -> None:  # fmt: skip
        own = key.card.certificate, key.card.exchange_key
        me = next((k for k, card in enumerate(cards) if (card.certificate, card.exchange_key) == own), None)
        if me is None:
            raise UsageError(f"this key of {key.name} is not in the team file: use the key whose card is in it.")
        if listen is not None and cards[me].address is None:
            raise UsageError(f"{key.name} has no address in the team file, so nobody dials it: remove --listen.")
        self._routes = routes = Routes(cards, me, without)
        self._start = position
        self._tell = tell
        self._traffic = Traffic()
        self._key = key
        self._team = team
        self.run = ""
        addresses = self._find_addresses(listen) if routes.callers else []
        with contextlib.ExitStack() as parts:
            self._mailboxes = Mailboxes(folder, team, len(cards), me, largest)
            parts.callback(self._mailboxes.close)
            if self._mailboxes.has_passed(me, position):
                raise UsageError(f"the journal lacks steps that {key.name} has confirmed to the others: {NEW_RUN}.")
            self._mailboxes.note_position(me, position)
            self._presence = Presence(routes, team, self._mailboxes, skip_after, versions)
            self._waiting = Waiting(self._presence, tell)
            self._threads = futures.ThreadPoolExecutor(4 * len(cards), "errand")
            parts.callback(self._threads.shutdown)
            if addresses:
                parts.callback(Listener(addresses, key, self._presence, self._traffic).close)
            beat = min(self.BEAT, skip_after / 8) if skip_after else self.BEAT
            self._callers: dict[int, Caller] = {}
            for k in routes.listeners:
                self._callers[k] = Caller(k, key, self._presence, self._traffic, beat, tell)
                parts.callback(self._callers[k].close)
            self._parts: contextlib.ExitStack | None = parts.pop_all()

    @property
    def run(self) -> str:
        """Return the name of the run for which messages are sealed; '' while they are sealed for the team's file."""
        return self._run

    @run.setter
    def run(self, name: str) -> None:
        context = f"seal {self._team} {name}" if name else f"seal {self._team}"
        cards = self._routes.cards
        self._secrets = {k: self._key.derive_secret(cards[k], context.encode()) for k in self._routes.others}
        self._run = name

    @property
    def largest(self) -> int:
        """Return the most bytes of a message that is stored for others. Senders of larger ones wait until it grows."""
        return self._mailboxes.largest

    @largest.setter
    def largest(self, size: int) -> None:
        self._mailboxes.set_largest(size)

    @property
    def sent_bytes(self) -> int:
        """Return the bytes that this process has put on the wire, with an estimate of their framing."""
        return self._traffic.sent

    @property
    def received_bytes(self) -> int:
        """Return the bytes that this process has taken from the wire, likewise."""
        return self._traffic.received

    def exchange(
        self, place: Place, messages: Mapping[int, bytes], senders: Sequence[int], limit: int, may_skip: bool = False
    ) -> dict[int, bytes]:
        """Deliver the messages and fetch those of the senders, all side by side."""
        me, without = self._routes.me, self._routes.without
        if self._parts is None or self._mailboxes.has_passed(me, place):
            raise ValueError(f"the links are closed, or {place} is in the journal and its messages are deleted")
        self._presence.raise_failure()
        errands: dict[futures.Future[bytes | None], Errand] = {}
        try:
            for k in sorted(set(messages) - without):
                label, errand = Label(place, me, k), Errand(k)
                errands[self._threads.submit(self._deliver, label, messages[k], may_skip, errand)] = errand
            for k in sorted(set(senders) - without):
                label, errand = Label(place, k, me), Errand(k)
                errands[self._threads.submit(self._fetch, label, limit, may_skip, errand)] = errand
            self._await_errands(errands, may_skip)
        finally:
            for errand in errands.values():
                errand.stop()
        received = {errand.owner: message for task, errand in errands.items() if (message := task.result()) is not None}
        return {k: received[k] for k in senders if k in received}

    def advance(self, position: Place) -> None:
        """Say that all exchanges before this place are in the journal. The others learn it with the next call."""
        self._mailboxes.note_position(self._routes.me, position)

    def close(self, linger: bool = False) -> None:
        """End all connections. ``linger``: first tell listeners the position, and serve callers until they reach it."""
        parts, self._parts = self._parts, None
        if parts is not None:
            with parts:
                if self._presence.is_behind:
                    self._confess_loss()
                elif linger:
                    self._linger()

    def _find_addresses(self, listen: str | None) -> list[str]:
        address = listen or str(self._routes.cards[self._routes.me].address)
        addresses = find_own_addresses(address, may_be_wildcard=listen is not None)
        if not is_loopback(address) and all(map(is_loopback, addresses)):
            self._tell(f"{address} means {addresses[0]} here, which no other machine reaches: use --listen HOST:PORT")
        return addresses

    def _await_errands(self, errands: Mapping[futures.Future[bytes | None], Errand], may_skip: bool) -> None:
        begun, pending = time.monotonic(), set(errands)
        while pending:
            done, pending = futures.wait(pending, self.TICK, futures.FIRST_EXCEPTION)
            self._presence.raise_failure()
            self._waiting.tell_returns()
            for task in done:
                task.result()
            for owner in sorted({errand.owner for errand in errands.values()}):
                own = [errand for errand in errands.values() if errand.owner == owner]
                unfinished = [errands[task] for task in pending if errands[task].owner == owner]
                if unfinished and may_skip:
                    self._presence.watch_progress(owner, begun)
                if unfinished and may_skip and self._presence.is_absent(owner):
                    for errand in unfinished:
                        errand.stop()
                if any(errand.stopped.is_set() for errand in own):
                    self._waiting.tell_skip(owner)
                elif unfinished:
                    self._waiting.tell_wait(owner, time.monotonic() - begun, [one.outcome for one in unfinished])
                else:
                    self._waiting.tell_end(owner)

    def _may_try(self, errand: Errand, may_skip: bool, attempt: int) -> bool:
        """Return whether an errand goes on. That for an absent owner has one attempt, if its mailbox is in reach."""
        keeper = self._routes.keepers[errand.owner]
        if may_skip and self._presence.is_absent(errand.owner):
            if attempt or (keeper != self._routes.me and self._presence.is_silent(keeper)):
                errand.stop()
        return not errand.stopped.is_set()

    def _deliver(self, label: Label, message: bytes, may_skip: bool, errand: Errand) -> None:
        if self._mailboxes.has_passed(label.receiver, label.place):
            return
        caller = self._callers.get(self._routes.keepers[label.receiver])
        size, attempt = count_sealed_bytes(len(message)), 0
        while self._may_try(errand, may_skip, attempt) and not self._mailboxes.has_passed(label.receiver, label.place):
            if caller is None:
                outcome = self._mailboxes.ask_room(label, size, self.TICK if attempt else 0)
            elif attempt or size > PIECE:
                outcome = caller.ask_room(label, size, attempt > 0, errand)
            else:
                outcome = Outcome.FREE
            if outcome is Outcome.FREE:
                if errand.outcome is not Outcome.DISK:  # which only a message that is written disproves
                    errand.outcome = outcome
                sealed = label, size, seal_message(self._secrets[label.receiver], label, message)
                outcome = caller.put(*sealed, errand) if caller else self._mailboxes.put(*sealed)
            errand.outcome, attempt = outcome, attempt + 1
            if outcome is Outcome.DONE:
                return
            if outcome in (Outcome.DISK, Outcome.BROKEN):
                errand.stopped.wait(self.BEAT)

    def _fetch(self, label: Label, limit: int, may_skip: bool, errand: Errand) -> bytes | None:
        caller, name = self._callers.get(self._routes.keepers[label.sender]), self._routes.cards[label.sender].name
        most, attempt = min(count_sealed_bytes(limit), 2**62), 0
        read = functools.partial(open_message, self._secrets[label.sender], label, limit=limit)
        while self._may_try(errand, may_skip, attempt):
            attempt += 1
            may_wait = not (may_skip and self._presence.is_absent(label.sender))
            if caller is None:
                outcome, pieces = self._mailboxes.get(label, most, self.TICK if may_wait else 0)
                message = read(pieces)
            else:
                outcome, message = caller.get(label, most, may_wait, read, errand)
            if outcome is Outcome.DONE:
                if message is None:
                    raise UsageError(f"the message of {name} is cut short, damaged or forged: start a new run.")
                return message
            if outcome is Outcome.LARGE:
                raise UsageError(f"the message of {name} is too large, over {limit:,} bytes: use the same version.")
            if outcome is Outcome.PASSED:
                if may_skip:
                    return None
                raise UsageError(f"{name} has gone on, but its message is not in the mailbox: {NEW_RUN}.")
        return None

    def _linger(self) -> None:
        """Stay until the listeners know the own position, and the callers have reached it."""
        begun = time.monotonic()
        end = self._mailboxes.positions[self._routes.me] or self._start
        has_told = False
        for caller in self._callers.values():
            caller.hasten_status()
        while self._presence.failure is None:
            seconds = time.monotonic() - begun
            late_callers = [k for k in self._routes.callers if not _has_reached(self._mailboxes.positions[k], end)]
            names = self._routes.join_names(late_callers)
            are_listeners_told = all(_has_reached(caller.confirmed, end) for caller in self._callers.values())
            if are_listeners_told or seconds >= self.FAREWELL:
                if not late_callers:
                    return
                idle_seconds = time.monotonic() - max(begun, self._presence.transfers.last_served)
                if idle_seconds >= self._choose_patience(late_callers, end):
                    self._tell(f"{names} did not confirm the end: if they still wait, repeat this command")
                    return
            if late_callers and seconds >= Waiting.FIRST and not has_told:
                has_told = True
                self._tell(f"this owner is done, and keeps its mailboxes open for {names}; Ctrl-C ends that safely")
            time.sleep(min(self.TICK, 0.002 + seconds / 4))
        self._tell(self._presence.failure)  # the own result is complete, so it is no error here

    def _choose_patience(self, late_callers: list[int], end: Place) -> float:
        """Return the seconds for which an owner that is done waits for these callers."""
        has_just_ended = end != self._start
        is_called = any(self._presence.measure_silence(k) < self.LINGER_AGAIN for k in late_callers)
        return self.LINGER if has_just_ended or is_called else self.LINGER_AGAIN

    def _confess_loss(self) -> None:
        """Stay until the others can have heard that this owner is behind, so that they do not wait for it."""
        begun = time.monotonic()
        for caller in self._callers.values():
            caller.hasten_status()
        while (seconds := time.monotonic() - begun) < self.FAREWELL:
            are_callers_told = not self._routes.callers or seconds > 2 * self.BEAT
            if are_callers_told and all(caller.has_told_behind for caller in self._callers.values()):
                return
            time.sleep(self.TICK / 10)


def _has_reached(position: Place | None, place: Place) -> bool:
    return position is not None and position >= place
