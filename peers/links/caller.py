"""The end of a link that dials. A thread asks for the listener's status; messages travel while that succeeds.

The status has a connection of its own. On a slow line it would wait for minutes behind a long message, and then a slow
link could not be told from a dead one.
"""

from __future__ import annotations

import contextlib
import itertools
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from decentralized.peers.links.addresses import Proxy, UnusableProxy, find_proxy, is_loopback
from decentralized.peers.links.mailboxes import Outcome
from decentralized.peers.links.messages import Place
from decentralized.peers.links.owner_keys import TLS_HOST, Card, Key
from decentralized.peers.links.presence import Presence
from decentralized.peers.links.seals import Label
from decentralized.peers.links.transfers import Transfer
from decentralized.peers.links.wire import (
    OPTIONS,
    SERVICE,
    Head,
    Traffic,
    grpc,
    read_frame,
    read_news,
    write_frames,
    write_news,
)
from decentralized.utils.errors import UsageError

DIALLING = [
    ("grpc.default_authority", TLS_HOST),
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 1000),
    ("grpc.min_reconnect_backoff_ms", 5000),  # in spite of its name, the time that an attempt may take
    ("grpc.dns_min_time_between_resolutions_ms", 5000),
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.enable_retries", 0),
]
REFUSALS = (grpc.StatusCode.INVALID_ARGUMENT, grpc.StatusCode.PERMISSION_DENIED, grpc.StatusCode.UNIMPLEMENTED)
REASONS = [  # words in gRPC's errors, and what they mean
    (("certificate_verify_failed", "certificate verify failed"), "{} shows another certificate: compare team files"),
    (("proxy",), "the proxy does not connect to {}: ask for that, or add the host to no_proxy"),
    (("resolving", "dns", "lookup"), "the name in {} is not known"),
    (("connection refused", "timed out", "timeout", "unreachable", "no route"), "it is not reachable at {}"),
    (("socket closed", "reset by peer", "handshake", "broken pipe", "alert", "end of tcp"),
     "it closed the connection: if it is running, compare your team file with theirs"),
]  # fmt: skip


class Errand:
    """Let one thread end what another one does for a message, and see what is in its way."""

    def __init__(self, owner: int) -> None:
        self.owner = owner
        self.outcome = Outcome.LATER
        self.stopped = threading.Event()
        self._call: Any = None

    def watch(self, call: Any) -> Any:
        """Return a call of gRPC, which :meth:`stop` will cancel."""
        self._call = call
        if self.stopped.is_set():
            call.cancel()
        return call

    def stop(self) -> None:
        """End the errand."""
        self.stopped.set()
        if self._call is not None:
            self._call.cancel()


class Channels:
    """Hold the two connections to a listener, and the calls that go over them."""

    def __init__(self, card: Card, key: Key, proxy: Proxy | None) -> None:
        own_certificate = key.card.certificate.encode()
        credentials = grpc.ssl_channel_credentials(card.certificate.encode(), key.tls_key, own_certificate)
        proxy_options = proxy.list_options() if proxy else [("grpc.enable_http_proxy", 0)]
        options = [*OPTIONS, *DIALLING, *proxy_options]
        self._for_status = grpc.secure_channel(f"dns:///{card.address}", credentials, options)
        self._for_messages = grpc.secure_channel(f"dns:///{card.address}", credentials, options)
        self.status = self._for_status.unary_unary(f"/{SERVICE}/Status")
        self.room = self._for_messages.unary_unary(f"/{SERVICE}/Room")
        self.put = self._for_messages.stream_unary(f"/{SERVICE}/Put")
        self.get = self._for_messages.unary_stream(f"/{SERVICE}/Get")
        self.is_closed = False
        self._errands: set[Errand] = set()  # those with an open call
        self._moved_at = time.monotonic()

    @contextlib.contextmanager
    def carry(self, errand: Errand | None) -> Iterator[None]:
        """Count the block as an open call for a message. None stands for a status."""
        if errand is None:
            yield
            return
        if not self._errands:
            self.note_movement()
        self._errands.add(errand)
        try:
            yield
        finally:
            self._errands.discard(errand)
        self.note_movement()

    def note_movement(self) -> None:
        """Note that the connection for messages has carried something."""
        self._moved_at = time.monotonic()

    def measure_stall(self) -> float:
        """Return the seconds for which calls for messages have been open without any movement."""
        return time.monotonic() - self._moved_at if self._errands else 0.0

    def close(self) -> None:
        """End both connections and all their calls."""
        self.is_closed = True
        self._for_status.close()
        self._for_messages.close()


class Caller:
    """Use the mailboxes at one listener. Where it cannot be reached, the outcome is LATER."""

    RETRY = 0.1  # seconds after a call that failed; more after each further one
    STATUS_TIMEOUT = 30.0  # seconds without an answer after which the link counts as dead, and is dialled anew
    STALL = 50.0  # likewise for the connection of messages alone

    def __init__(
        self, listener: int, key: Key, presence: Presence, traffic: Traffic, beat: float, tell: Callable[[str], None]
    ) -> None:
        self._listener = listener
        self._key = key
        self._presence = presence
        self._traffic = traffic
        self._beat = beat
        self._card = card = presence.routes.cards[listener]
        self.confirmed: Place | None = None  # the own position as the listener knows it
        self.has_told_behind = False
        self._is_up = threading.Event()
        self._is_due = threading.Event()
        self._is_closed = False
        self._is_connected = False
        self._proxy = choose_proxy(card, tell)
        self._longest_stall = self.STALL
        self._dialling = threading.Lock()
        self._channels = Channels(card, key, self._proxy)
        self._thread = threading.Thread(target=self._repeat_status, name=f"caller of {card.name}", daemon=True)
        self._thread.start()

    def ask_room(self, label: Label, size: int, may_wait: bool, errand: Errand) -> Outcome:
        """Ask whether a message may be put (see ``Mailboxes``)."""
        if self._is_up.wait(self.RETRY):
            with self._survive_failure(errand) as channels:
                [frame] = self._write_call(other=label.receiver, place=label.place, size=size, may_wait=may_wait)
                return self._read_answer(errand.watch(channels.room.future(frame)).result())[0].outcome
        return Outcome.LATER

    def put(self, label: Label, size: int, pieces: Iterable[bytes], errand: Errand) -> Outcome:
        """Send a message."""
        if self._is_up.wait(self.RETRY):
            with self._survive_failure(errand) as channels:
                frames = self._write_call(pieces, other=label.receiver, place=label.place, size=size)
                return self._read_answer(errand.watch(channels.put.future(frames)).result())[0].outcome
        return Outcome.LATER

    def get(
        self, label: Label, limit: int, may_wait: bool, read: Callable[[Iterable[bytes]], bytes | None], errand: Errand
    ) -> tuple[Outcome, bytes | None]:
        """Fetch a message, and return what ``read`` makes of its pieces."""
        if self._is_up.wait(self.RETRY):
            with self._survive_failure(errand) as channels:
                [frame] = self._write_call(other=label.sender, place=label.place, size=limit, may_wait=may_wait)
                frames = errand.watch(channels.get(frame))
                head, piece = self._read_answer(next(frames, b""))
                if head.outcome is not Outcome.DONE:
                    return head.outcome, None
                pieces = itertools.chain([piece], self._receive(frames))
                with self._presence.transfers.track(label, head.size, pieces) as counted_pieces:
                    return head.outcome, read(counted_pieces)
        return Outcome.LATER, None

    def hasten_status(self) -> None:
        """Tell the listener the own position now."""
        self._is_due.set()

    def close(self) -> None:
        """End the connections and all their calls."""
        with self._dialling:
            self._is_closed = True
            self._is_due.set()
            self._channels.close()
        self._thread.join()

    def _repeat_status(self) -> None:
        failures = 0
        while not self._is_closed:
            self._is_due.clear()
            failures += 1
            is_behind = self._presence.is_behind
            pause = min(self.RETRY * failures, self._beat / 2)
            try:
                with self._survive_failure(None) as channels:
                    self._exchange_status(channels)
                    self.has_told_behind = is_behind
                    pause = self._beat
                    failures = 0
            except UsageError as error:
                self._presence.failure = str(error)
                pause = self._beat
            if not self._is_closed:
                self._is_due.wait(pause)

    def _exchange_status(self, channels: Channels) -> None:
        presence = self._presence
        [frame] = write_frames(presence.make_head(self._listener), [write_news(presence.make_news())])
        answer = channels.status(frame, timeout=self.STATUS_TIMEOUT)
        self._traffic.count_bytes(sent=len(frame), both=Traffic.CALL)
        if not self._is_connected:
            self._traffic.count_bytes(both=2 * Traffic.HANDSHAKE)
        self._is_connected = True
        head, piece = self._parse_answer(answer)
        news = read_news(piece, len(presence.routes.cards))
        if not presence.accept_versions(self._listener, news):
            self._is_up.clear()
        elif self._accept_head(head) and head.outcome is Outcome.DONE:
            self._is_up.set()
            self._watch_transfers(news.transfers)

    def _watch_transfers(self, transfers: list[Transfer]) -> None:
        """Note what the listener is receiving. Dial again if it answers while no message moves."""
        if self._presence.transfers.note_reported(self._listener, transfers):
            self._channels.note_movement()
        if self._channels.measure_stall() > self._longest_stall:
            self._longest_stall *= 2  # the line may be so slow that a single piece takes longer
            self._dial_again()

    def _dial_again(self) -> None:
        """Replace the connections. A relay that has stopped forwarding keeps them open, so gRPC would go on waiting."""
        with self._dialling:
            if not self._is_closed:
                dead_channels = self._channels
                self._channels = Channels(self._card, self._key, self._proxy)
                dead_channels.close()

    def _write_call(self, pieces: Iterable[bytes] = (), **parts: object) -> Iterator[bytes]:
        self._traffic.count_bytes(both=Traffic.CALL)
        return self._traffic.count_frames(write_frames(self._presence.make_head(self._listener, **parts), pieces))

    def _receive(self, frames: Iterator[bytes]) -> Iterator[bytes]:
        for frame in frames:
            self._presence.hear(self._listener)
            self._channels.note_movement()
            self._traffic.count_bytes(received=len(frame))
            yield frame

    def _read_answer(self, frame: bytes) -> tuple[Head, bytes]:
        head, piece = self._parse_answer(frame)
        return (head, piece) if self._accept_head(head) else (head._replace(outcome=Outcome.LATER), b"")

    def _parse_answer(self, frame: bytes) -> tuple[Head, bytes]:
        self._traffic.count_bytes(received=len(frame))
        try:
            return read_frame(frame, self._presence.team, len(self._presence.routes.cards))
        except ValueError as error:
            raise UsageError(f"the answer of {self._card.name} cannot be read: use the same version.") from error

    def _accept_head(self, head: Head) -> bool:
        if not self._presence.accept_head(self._listener, head):
            self._is_up.clear()
            return False
        self.confirmed = head.seen
        return True

    @contextlib.contextmanager
    def _survive_failure(self, errand: Errand | None) -> Iterator[Channels]:
        """Leave the block where the connection fails, and note why. Raise UsageError where trying again is no use."""
        name = self._card.name
        channels = self._channels
        try:
            with channels.carry(errand):
                yield channels
        except grpc.FutureCancelledError:
            pass
        except grpc.RpcError as error:
            if channels.is_closed or (errand is not None and errand.stopped.is_set()):
                return
            if error.code() in REFUSALS or "larger than max" in (error.details() or ""):
                raise UsageError(f"a call to {name} was refused: use the same team file and version.") from error
            if error.code() is grpc.StatusCode.DATA_LOSS:
                raise UsageError(f"{name} cannot read a message in its mailboxes: it must check its disk.") from error
            self._note_trouble(error.details() or "")
            is_silent = self._presence.measure_silence(self._listener) >= self.STATUS_TIMEOUT
            if error.code() is grpc.StatusCode.DEADLINE_EXCEEDED and is_silent:
                self._dial_again()
            if errand is not None:
                self._is_due.set()
                errand.stopped.wait(self.RETRY)
        except ValueError:  # gRPC's word for a closed channel
            if not channels.is_closed:
                raise

    def _note_trouble(self, details: str) -> None:
        self._is_up.clear()
        self._is_connected = False
        trouble = explain_failure(details, str(self._card.address))
        if self._proxy:
            trouble += f" (calls go through the proxy {self._proxy.address})"
        self._presence.troubles[self._listener] = trouble
        self._presence.transfers.note_reported(self._listener, [])


def choose_proxy(card: Card, tell: Callable[[str], None]) -> Proxy | None:
    """Return the proxy through which a listener is dialled. Tell of it, and of one that cannot be used."""
    if is_loopback(str(card.address)):
        return None
    try:
        proxy = find_proxy(str(card.address))
    except UnusableProxy as error:
        tell(f"{card.name} is dialled without a proxy, since {error}")
        return None
    if proxy:
        tell(f"{card.name} is dialled through the proxy {proxy.address}; to dial directly, add its host to no_proxy")
    return proxy


def explain_failure(details: str, address: str) -> str:
    """Return in the project's own words why a call failed. gRPC's text may come from the other end."""
    details = details.lower().replace(address.rpartition(":")[0].lower(), "")
    reasons = (reason for words, reason in REASONS if any(word in details for word in words))
    return next(reasons, "it is not reachable at {}").format(address)
