"""Encode the gRPC calls between callers and listeners, and count their bytes.

    Status   once a second: the heads, each followed by news
    Room     wait until a message may be put; asked before a long message, and after a refusal
    Put      send a message, and return when it is on the disk
    Get      wait for a message, and return it

Every call and every answer begins with a head, a line of JSON. The first piece of a message follows in the same frame,
and each further piece is a frame. A head holds numbers and fixed words, so no text of another owner is ever shown.
News are JSON too.
"""

from __future__ import annotations

import json
import os
import re
import threading
from collections.abc import Iterable, Iterator
from dataclasses import astuple
from typing import Any, NamedTuple

from decentralized.peers.links.mailboxes import Outcome
from decentralized.peers.links.messages import Place
from decentralized.peers.links.seals import PIECE
from decentralized.peers.links.transfers import Transfer
from decentralized.utils.files import parse_json

os.environ.setdefault("GRPC_VERBOSITY", "NONE")  # gRPC reads this once, and would print every refused handshake

import grpc as grpc  # noqa: E402

SERVICE = "decentralized.peers.1"  # the number changes with the calls
LONGEST_HEAD = 2**16  # bytes
LONGEST_WAIT = 10  # seconds for which Room and Get wait
VERSION_WORD = re.compile(r"[A-Za-z0-9.+!-]{0,48}")
OPTIONS = [
    ("grpc.keepalive_time_ms", 10_000),
    ("grpc.keepalive_timeout_ms", 20_000),
    ("grpc.http2.ping_timeout_ms", 1_800_000),  # on a slow line a ping waits behind megabytes in a relay's buffers
    ("grpc.keepalive_permit_without_calls", 1),
    ("grpc.http2.max_ping_strikes", 0),
    ("grpc.http2.max_pings_without_data", 0),
    ("grpc.max_receive_message_length", LONGEST_HEAD + PIECE),
]


class Guest(NamedTuple):
    """Tell a caller about a third owner whose mailbox with it the listener keeps. ``silence``: in milliseconds."""

    owner: int
    position: Place | None
    silence: int
    without: frozenset[int]


class Head(NamedTuple):
    """Begin a call or an answer."""

    team: str
    without: frozenset[int]
    position: Place | None
    seen: Place | None  # the furthest position that the other end has confirmed
    is_behind: bool  # this end has lost what it confirmed
    other: int = 0  # in a call: the other owner of the mailbox
    place: Place | None = None
    size: int = 0  # of the message; in a call of Get its limit
    may_wait: bool = False
    outcome: Outcome = Outcome.LATER  # in an answer
    guests: tuple[Guest, ...] = ()


class Version(NamedTuple):
    """Name the code that an owner runs now. ``revision``: its commit, or '' where that is not known."""

    number: str
    revision: str


class News(NamedTuple):
    """Follow the head of a status: the version of its sender and of that one's guests, and a listener's transfers."""

    versions: dict[int, Version]
    transfers: list[Transfer]


def write_news(news: News) -> bytes:
    """Return news as they travel."""
    versions = [[owner, *version] for owner, version in news.versions.items()]
    transfers = [astuple(transfer) for transfer in news.transfers]
    return json.dumps({"versions": versions, "transfers": transfers}, separators=(",", ":")).encode()


def read_news(piece: bytes, count: int) -> News:
    """Return the news of a team of so many owners. Those that cannot be read count as none."""
    try:
        record = parse_json(piece)
        versions = {
            _read_number(owner, 0, count): Version(_read_word(number), _read_word(revision))
            for owner, number, revision in record["versions"]
        }
        return News(versions, [Transfer(*map(_read_number, numbers)) for numbers in record["transfers"]])
    except (KeyError, TypeError, ValueError):
        return News({}, [])


def write_frames(head: Head, pieces: Iterable[bytes] = ()) -> Iterator[bytes]:
    """Yield the frames of a call or an answer."""
    line = json.dumps(head, default=sorted, separators=(",", ":"))
    pieces = iter(pieces)
    yield f"{line}\n".encode() + next(pieces, b"")
    yield from pieces


def read_frame(frame: bytes, team: str, count: int) -> tuple[Head, bytes]:
    """Return the head and the piece in a first frame, for a team of so many owners. Raise ValueError for anything
    else. The head of another team says only that."""
    line, _, piece = frame.partition(b"\n")
    try:
        values = parse_json(line[:LONGEST_HEAD])
        if not isinstance(values, list):
            raise ValueError("a head is a list")
        given = Head(*values)
        if given.team != team:
            return Head("", frozenset(), None, None, False), b""
        guests = tuple(
            Guest(_read_number(k, 0, count), _read_place(position), _read_number(silence), _read_owners(without, count))
            for k, position, silence, without in given.guests
        )
        return Head(
            team, _read_owners(given.without, count), _read_place(given.position), _read_place(given.seen),
            given.is_behind is True, _read_number(given.other, 0, count), _read_place(given.place),
            _read_number(given.size), given.may_wait is True, Outcome(given.outcome), guests,
        ), piece  # fmt: skip
    except TypeError as error:
        raise ValueError("a head has other parts") from error


def _read_number(value: Any, least: int = 0, end: int = 2**63) -> int:
    if type(value) is not int or not least <= value < end:
        raise ValueError("a number is out of range")
    return value


def _read_word(value: Any) -> str:
    if not VERSION_WORD.fullmatch(value):
        raise ValueError("a version has other letters")
    return str(value)


def _read_place(value: Any) -> Place | None:
    return None if value is None else Place(*(_read_number(number, -(2**63)) for number in value))


def _read_owners(value: Any, count: int) -> frozenset[int]:
    return frozenset(_read_number(owner, 0, count) for owner in value)


class Traffic:
    """Count the bytes of a process on the wire. gRPC does not tell them, so what HTTP/2, TLS and TCP add to the frames
    is estimated; benchmarks/applications/peer_links.py compares the result with the counters of an interface."""

    HANDSHAKE = 2000  # bytes in each direction
    CALL = 270  # likewise
    FRAMING = 0.025  # of a frame's bytes; packets of 1,500 bytes add 0.05, and those of a virtual interface 0.005

    def __init__(self) -> None:
        self.sent = self.received = 0
        self._lock = threading.Lock()

    def count_bytes(self, sent: int = 0, received: int = 0, both: int = 0) -> None:
        """Add the bytes of frames, and those that go in both directions besides."""
        with self._lock:
            self.sent += both + round(sent * (1 + self.FRAMING))
            self.received += both + round(received * (1 + self.FRAMING))

    def count_frames(self, frames: Iterable[bytes]) -> Iterator[bytes]:
        """Yield frames that are being sent."""
        for frame in frames:
            self.count_bytes(sent=len(frame))
            yield frame
