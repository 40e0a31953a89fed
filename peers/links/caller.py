"""The end of a connection that dials. A thread asks for the listener's status; messages travel while that succeeds."""

from __future__ import annotations

import contextlib
import itertools
import threading
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from decentralized.peers.links.addresses import is_loopback
from decentralized.peers.links.mailboxes import Outcome
from decentralized.peers.links.messages import Place
from decentralized.peers.links.owner_keys import TLS_HOST, Key
from decentralized.peers.links.presence import Presence
from decentralized.peers.links.seals import Label
from decentralized.peers.links.wire import OPTIONS, SERVICE, Head, Traffic, grpc, read_frame, write_frames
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


class Caller:
    """Use the mailboxes at one listener. Where it cannot be reached, the outcome is LATER."""

    RETRY = 0.1  # seconds after a call that failed; more after each further one
    STATUS_TIMEOUT = 30.0  # seconds; a status may have to wait behind a long message

    def __init__(self, listener: int, key: Key, presence: Presence, traffic: Traffic, beat: float) -> None:
        self._listener = listener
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
        theirs, own = card.certificate.encode(), key.card.certificate.encode()
        credentials = grpc.ssl_channel_credentials(theirs, key.tls_key, own)
        options = [*OPTIONS, *DIALLING, ("grpc.enable_http_proxy", int(not is_loopback(str(card.address))))]
        self._channel = channel = grpc.secure_channel(f"dns:///{card.address}", credentials, options)
        self._status, self._room = (channel.unary_unary(f"/{SERVICE}/{name}") for name in ("Status", "Room"))
        self._put, self._get = channel.stream_unary(f"/{SERVICE}/Put"), channel.unary_stream(f"/{SERVICE}/Get")
        self._thread = threading.Thread(target=self._repeat_status, name=f"caller of {card.name}", daemon=True)
        self._thread.start()

    def ask_room(self, label: Label, size: int, may_wait: bool, errand: Errand) -> Outcome:
        """Ask whether a message may be put (see ``Mailboxes``)."""
        if self._is_up.wait(self.RETRY):
            with self._survive_failure(errand):
                [frame] = self._write_call(other=label.receiver, place=label.place, size=size, may_wait=may_wait)
                return self._read_answer(errand.watch(self._room.future(frame)).result())[0].outcome
        return Outcome.LATER

    def put(self, label: Label, size: int, pieces: Iterable[bytes], errand: Errand) -> Outcome:
        """Send a message."""
        if self._is_up.wait(self.RETRY):
            with self._survive_failure(errand):
                frames = self._write_call(pieces, other=label.receiver, place=label.place, size=size)
                return self._read_answer(errand.watch(self._put.future(frames)).result())[0].outcome
        return Outcome.LATER

    def get(
        self, label: Label, limit: int, may_wait: bool, read: Callable[[Iterable[bytes]], bytes | None], errand: Errand
    ) -> tuple[Outcome, bytes | None]:
        """Fetch a message, and return what ``read`` makes of its pieces."""
        if self._is_up.wait(self.RETRY):
            with self._survive_failure(errand):
                [frame] = self._write_call(other=label.sender, place=label.place, size=limit, may_wait=may_wait)
                frames = errand.watch(self._get(frame))
                head, piece = self._read_answer(next(frames, b""))
                if head.outcome is not Outcome.DONE:
                    return head.outcome, None
                return head.outcome, read(itertools.chain([piece], self._receive(frames)))
        return Outcome.LATER, None

    def hasten_status(self) -> None:
        """Tell the listener the own position now."""
        self._is_due.set()

    def close(self) -> None:
        """End the connection and all its calls."""
        self._is_closed = True
        self._is_due.set()
        self._channel.close()
        self._thread.join()

    def _repeat_status(self) -> None:
        failures = 0
        while not self._is_closed:
            self._is_due.clear()
            failures += 1
            is_behind = self._presence.is_behind
            pause = min(self.RETRY * failures, self._beat / 2)
            try:
                with self._survive_failure(None):
                    [frame] = write_frames(self._presence.make_head(self._listener))
                    answer = self._status(frame, timeout=self.STATUS_TIMEOUT)
                    self._traffic.count_bytes(sent=len(frame), both=Traffic.CALL)
                    if not self._is_connected:
                        self._traffic.count_bytes(both=Traffic.HANDSHAKE)
                    self._is_connected = True
                    if self._read_answer(answer)[0].outcome is Outcome.DONE:
                        self._is_up.set()
                    self.has_told_behind = is_behind
                    pause = self._beat
                    failures = 0
            except UsageError as error:
                self._presence.failure = str(error)
                pause = self._beat
            if not self._is_closed:
                self._is_due.wait(pause)

    def _write_call(self, pieces: Iterable[bytes] = (), **parts: object) -> Iterator[bytes]:
        self._traffic.count_bytes(both=Traffic.CALL)
        return self._traffic.count_frames(write_frames(self._presence.make_head(self._listener, **parts), pieces))

    def _receive(self, frames: Iterator[bytes]) -> Iterator[bytes]:
        for frame in frames:
            self._presence.hear(self._listener)
            self._traffic.count_bytes(received=len(frame))
            yield frame

    def _read_answer(self, frame: bytes) -> tuple[Head, bytes]:
        self._traffic.count_bytes(received=len(frame))
        try:
            head, piece = read_frame(frame, self._presence.team, len(self._presence.routes.cards))
        except ValueError as error:
            raise UsageError(f"the answer of {self._card.name} cannot be read: use the same version.") from error
        if not self._presence.accept_head(self._listener, head):
            self._is_up.clear()
            return head._replace(outcome=Outcome.LATER), b""
        self.confirmed = head.seen
        return head, piece

    @contextlib.contextmanager
    def _survive_failure(self, errand: Errand | None) -> Iterator[None]:
        """Leave the block where the connection fails, and note why. Raise UsageError where trying again is no use."""
        name = self._card.name
        try:
            yield
        except grpc.FutureCancelledError:
            pass
        except grpc.RpcError as error:
            if self._is_closed or (errand is not None and errand.stopped.is_set()):
                return
            if error.code() in REFUSALS or "larger than max" in (error.details() or ""):
                raise UsageError(f"a call to {name} was refused: use the same team file and version.") from error
            if error.code() is grpc.StatusCode.DATA_LOSS:
                raise UsageError(f"{name} cannot read a message in its mailboxes: it must check its disk.") from error
            self._is_up.clear()
            self._is_connected = False
            self._presence.troubles[self._listener] = explain_failure(error.details() or "", str(self._card.address))
            if errand is not None:
                self._is_due.set()
                errand.stopped.wait(self.RETRY)
        except ValueError:  # gRPC's word for a closed channel
            if not self._is_closed:
                raise


def explain_failure(details: str, address: str) -> str:
    """Return in the project's own words why a call failed. gRPC's text may come from the other end."""
    details = details.lower().replace(address.rpartition(":")[0].lower(), "")
    reasons = (reason for words, reason in REASONS if any(word in details for word in words))
    return next(reasons, "it is not reachable at {}").format(address)
