"""The end of a connection that is dialled: it serves each caller the mailboxes that are the caller's own."""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor

from decentralized.peers.links import wire
from decentralized.peers.links.mailboxes import Outcome
from decentralized.peers.links.owner_keys import Key
from decentralized.peers.links.presence import Presence
from decentralized.peers.links.seals import Label
from decentralized.peers.links.wire import Head, Traffic
from decentralized.utils.errors import UsageError


class Listener:
    """Answer the calls of the team's owners, each of which is known by its whole certificate."""

    GRACE = 1.0  # seconds in which answers that are under way may arrive, at the end

    def __init__(self, addresses: Sequence[str], key: Key, presence: Presence, traffic: Traffic) -> None:
        self._presence, self._traffic = presence, traffic
        self._routes = routes = presence.routes
        self._mailboxes = presence.mailboxes
        self._owners = {card.certificate.encode(): k for k, card in enumerate(routes.cards) if k != routes.me}
        self._connections: set[str] = set()  # where callers have called from
        handlers = {
            "Status": wire.grpc.unary_unary_rpc_method_handler(self._answer_status),
            "Room": wire.grpc.unary_unary_rpc_method_handler(self._answer_room),
            "Put": wire.grpc.stream_unary_rpc_method_handler(self._answer_put),
            "Get": wire.grpc.unary_stream_rpc_method_handler(self._answer_get),
        }
        # A caller has a Status open, and a Put and a Get for each mailbox. The calls of broken connections stay for a
        # while. Threads are made only when they are needed.
        calls = sum(3 + 2 * len(routes.list_guests(k)) for k in routes.callers)
        self._threads = ThreadPoolExecutor(4 * calls + len(routes.cards), "listener")
        self._server = wire.grpc.server(
            self._threads,
            [wire.grpc.method_handlers_generic_handler(wire.SERVICE, handlers)],
            options=[*wire.OPTIONS, ("grpc.so_reuseport", 0)],
        )
        own = [(key.tls_key, key.card.certificate.encode())]
        credentials = wire.grpc.ssl_server_credentials(own, b"".join(self._owners), require_client_auth=True)
        for address in addresses:
            try:
                self._server.add_secure_port(address, credentials)
            except RuntimeError as error:
                raise UsageError(f"cannot listen at {address}: the port is in use; choose another port.") from error
        self._server.start()

    def close(self) -> None:
        """Stop listening, and close the mailboxes so that no call waits any longer."""
        stopped = self._server.stop(self.GRACE)
        self._mailboxes.close()
        stopped.wait()
        self._threads.shutdown()

    def _answer_status(self, frame: bytes, context: wire.grpc.ServicerContext) -> bytes:
        caller, head, piece = self._read_call(frame, context)
        presence = self._presence
        is_same_version = presence.accept_versions(caller, wire.read_news(piece, len(self._routes.cards)))
        news = [wire.write_news(presence.make_news(caller))]
        if is_same_version and presence.accept_head(caller, head):
            return next(self._write_answer(caller, Outcome.DONE, news, guests=presence.describe_guests(caller)))
        return next(self._write_answer(caller, Outcome.LATER, news))

    def _answer_room(self, frame: bytes, context: wire.grpc.ServicerContext) -> bytes:
        caller, head, _ = self._read_call(frame, context)
        outcome = Outcome.LATER
        if self._presence.accept_head(caller, head):
            label = self._make_label(head, caller, head.other, context)
            outcome = self._mailboxes.ask_room(label, head.size, wire.LONGEST_WAIT if head.may_wait else 0)
        return next(self._write_answer(caller, outcome))

    def _answer_put(self, frames: Iterator[bytes], context: wire.grpc.ServicerContext) -> bytes:
        caller, head, piece = self._read_call(next(frames, b""), context)
        outcome = Outcome.LATER
        if self._presence.accept_head(caller, head):
            label = self._make_label(head, caller, head.other, context)
            pieces = itertools.chain([piece], self._receive(caller, frames))
            with self._presence.transfers.track(label, head.size, pieces) as counted_pieces:
                outcome = self._mailboxes.put(label, head.size, counted_pieces)
        return next(self._write_answer(caller, outcome))

    def _answer_get(self, frame: bytes, context: wire.grpc.ServicerContext) -> Iterator[bytes]:
        caller, head, _ = self._read_call(frame, context)
        if not self._presence.accept_head(caller, head):
            yield from self._write_answer(caller, Outcome.LATER)
            return
        label = self._make_label(head, head.other, caller, context)
        try:
            outcome, pieces = self._mailboxes.get(label, head.size, wire.LONGEST_WAIT if head.may_wait else 0)
            served_pieces = self._presence.transfers.serve(pieces)
            yield from self._write_answer(caller, outcome, served_pieces, size=self._mailboxes.get_size(label))
        except OSError:
            context.abort(wire.grpc.StatusCode.DATA_LOSS, "the message cannot be read")

    def _read_call(self, frame: bytes, context: wire.grpc.ServicerContext) -> tuple[int, Head, bytes]:
        """Return who calls, its head, and the first piece."""
        certificate = next(iter(context.auth_context().get("x509_pem_cert", ())), b"")
        if certificate not in self._owners:
            context.abort(wire.grpc.StatusCode.PERMISSION_DENIED, "not an owner of this team")
        caller = self._owners[certificate]
        self._traffic.count_bytes(received=len(frame), both=Traffic.CALL)
        if context.peer() not in self._connections:
            self._connections.add(context.peer())
            self._traffic.count_bytes(both=Traffic.HANDSHAKE)
        try:
            head, piece = wire.read_frame(frame, self._presence.team, len(self._routes.cards))
        except ValueError:
            context.abort(wire.grpc.StatusCode.INVALID_ARGUMENT, "the head cannot be read")
        return caller, head, piece

    def _make_label(self, head: Head, sender: int, receiver: int, context: wire.grpc.ServicerContext) -> Label:
        """Name the message that a call means, of which the caller is one end, if its mailbox lies here."""
        routes = self._routes
        is_here = sender != receiver and routes.find_keeper(sender, receiver) == routes.me
        if head.place is None or head.other in routes.without or not is_here:
            context.abort(wire.grpc.StatusCode.PERMISSION_DENIED, "no such mailbox")
        assert head.place is not None
        return Label(head.place, sender, receiver)

    def _receive(self, caller: int, frames: Iterator[bytes]) -> Iterator[bytes]:
        for frame in frames:
            self._presence.hear(caller)
            self._traffic.count_bytes(received=len(frame))
            yield frame

    def _write_answer(
        self, caller: int, outcome: Outcome, pieces: Iterable[bytes] = (), **parts: object
    ) -> Iterator[bytes]:
        head = self._presence.make_head(caller, outcome=outcome, **parts)
        return self._traffic.count_frames(wire.write_frames(head, pieces))
