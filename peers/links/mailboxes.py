"""Keep the messages of an owner's mailboxes on its disk, with every position that it knows.

A message is a file, which appears whole and flushed or not at all, and is deleted when its receiver's position has
passed it. Positions only grow. They are overwritten in place, which needs no room on the disk, and are not flushed:
after a power failure an older position only means that its owner has to tell it again.
"""

from __future__ import annotations

import contextlib
import enum
import os
import re
import secrets
import shutil
import struct
import threading
from collections import defaultdict
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import BinaryIO

from decentralized.peers.links.messages import Place
from decentralized.peers.links.seals import PIECE, Label, count_sealed_bytes
from decentralized.utils.errors import UsageError
from decentralized.utils.files import flush_folder, make_flushed_folder

POSITION = struct.Struct("<?7x3q")  # whether it is known, and the place; 32 bytes never lie in two sectors
MESSAGE_FILE = re.compile(r"(-?\d+)_(-?\d+)_(-?\d+)_(\d+)_(\d+)\.message")


class Outcome(enum.StrEnum):
    """Say what came of asking for room, putting or getting."""

    DONE = "done"  # the message is there, or its receiver no longer needs it
    FREE = "free"  # there is room for it
    LATER = "later"  # nothing has happened yet
    PASSED = "passed"  # the sender has gone on without putting it
    LARGE = "large"  # it has more bytes than the keeper stores for now, or than the receiver takes
    MANY = "many"  # too many messages wait for the receiver
    DISK = "disk"  # the keeper cannot write or read it
    BROKEN = "broken"  # it did not have the size that was announced


class Mailboxes:
    """Store messages for threads that put and get them. Sizes are those of sealed messages, except ``largest``."""

    MOST_WAITING = 16  # messages of one sender for one receiver

    def __init__(self, folder: Path, team: str, count: int, me: int, largest: int) -> None:
        self.folder = folder
        self.me = me
        self.largest = largest
        self.positions: list[Place | None] = [None] * count
        self.disk_error = ""  # why the last message could not be written
        self._lock = threading.RLock()
        self._is_closed = False
        # These three are by sender and receiver.
        self._sizes: dict[tuple[int, int], dict[Place, int]] = defaultdict(dict)
        self._changes: dict[tuple[int, int], threading.Condition] = defaultdict(lambda: threading.Condition(self._lock))
        self._refused: dict[tuple[int, int], tuple[Place, int]] = {}  # the last message that was too large
        try:
            self._read_folder(team)
        except OSError as error:
            raise UsageError(f"cannot use {folder} for the mailboxes: {error.strerror}.") from error

    def has_passed(self, owner: int, place: Place) -> bool:
        """Return whether an owner is known to have this exchange in its journal."""
        position = self.positions[owner]
        return position is not None and position > place

    def note_position(self, owner: int, position: Place) -> None:
        """Remember a position unless a later one is known, and delete the messages that it has passed."""
        with self._lock:
            if self._is_closed or self.positions[owner] == position or self.has_passed(owner, position):
                return
            self.positions[owner] = position
            with contextlib.suppress(OSError):  # some file systems need room even for this
                self._record.seek(owner * POSITION.size)
                self._record.write(POSITION.pack(True, *position))
            for other in range(len(self.positions)):
                sizes = self._sizes[other, owner]
                for place in [place for place in sizes if place < position]:
                    del sizes[place]
                    _delete_file(self._locate(Label(place, other, owner)))
                self._changes[other, owner].notify_all()
                self._changes[owner, other].notify_all()

    def set_largest(self, largest: int) -> None:
        """Change the most bytes of a message that is stored for another sender."""
        with self._lock:
            self.largest = largest
            for change in self._changes.values():
                change.notify_all()

    def ask_room(self, label: Label, size: int, seconds: float) -> Outcome:
        """Wait at most so long until a message may be put. Return FREE, DONE, or what is in its way."""
        with self._lock:
            change = self._changes[label[1:]]
            if self._find_room(label, size) is Outcome.LARGE:
                self._refused[label[1:]] = label.place, size
                change.notify_all()
            change.wait_for(lambda: self._find_room(label, size) not in (Outcome.LARGE, Outcome.MANY), seconds)
            outcome = self._find_room(label, size)
        with contextlib.suppress(OSError):  # writing will tell
            if outcome is Outcome.FREE and size > PIECE and shutil.disk_usage(self.folder).free < size:
                self.disk_error = f"there is no room for {size:,} bytes"
                return Outcome.DISK
        return outcome

    def put(self, label: Label, size: int, pieces: Iterable[bytes]) -> Outcome:
        """Store a message and return DONE, or return what is in its way. One that is there stays as it is."""
        if (outcome := self.ask_room(label, size, 0)) is not Outcome.FREE:
            return outcome
        temporary = self.folder / f"{secrets.token_hex(8)}.part"
        try:
            if not _write_pieces(temporary, size, pieces):
                return Outcome.BROKEN
            with self._lock:
                if (outcome := self._find_room(label, size)) is not Outcome.FREE:
                    return outcome
                os.replace(temporary, self._locate(label))
            flush_folder(self.folder)
            self.disk_error = ""
        except OSError as error:
            self.disk_error = error.strerror or "it cannot be written"
            return Outcome.DISK
        finally:
            _delete_file(temporary)
        with self._lock:
            if self.has_passed(label.receiver, label.place):
                _delete_file(self._locate(label))
            else:
                self._sizes[label[1:]][label.place] = size
                self._changes[label[1:]].notify_all()
        return Outcome.DONE

    def get(self, label: Label, limit: int, seconds: float) -> tuple[Outcome, Iterable[bytes]]:
        """Wait at most so long for a message. Return DONE and its pieces, or why there are none."""
        with self._lock:
            self._changes[label[1:]].wait_for(
                lambda: self._is_closed or self._find_message(label, limit) is not Outcome.LATER, seconds
            )
            outcome = self._find_message(label, limit)
        return outcome, self._read_pieces(label) if outcome is Outcome.DONE else ()

    def get_size(self, label: Label) -> int:
        """Return the bytes of a stored message, or 0 if there is none."""
        with self._lock:
            return self._sizes[label[1:]].get(label.place, 0)

    def list_receivers(self) -> list[int]:
        """Return the owners for whom a message is stored."""
        with self._lock:
            return sorted({receiver for (_, receiver), sizes in self._sizes.items() if sizes})

    def close(self) -> None:
        """End all waiting, and store nothing more."""
        with self._lock:
            self._is_closed = True
            self._record.close()
            for change in self._changes.values():
                change.notify_all()

    def _find_room(self, label: Label, size: int) -> Outcome:
        sizes = self._sizes[label[1:]]
        if label.place in sizes or self.has_passed(label.receiver, label.place):
            return Outcome.DONE
        if self._is_closed:
            return Outcome.LATER
        if label.sender != self.me and size > count_sealed_bytes(self.largest):
            return Outcome.LARGE
        return Outcome.MANY if len(sizes) >= self.MOST_WAITING else Outcome.FREE

    def _find_message(self, label: Label, limit: int) -> Outcome:
        """Look under the lock, since a sender puts its message before its position passes it."""
        if (size := self._sizes[label[1:]].get(label.place)) is not None:
            return Outcome.DONE if size <= limit else Outcome.LARGE
        if self.has_passed(label.sender, label.place) or self.has_passed(label.receiver, label.place):
            return Outcome.PASSED
        place, size = self._refused.get(label[1:], (None, 0))
        return Outcome.LARGE if place == label.place and size > limit else Outcome.LATER

    def _read_pieces(self, label: Label) -> Iterator[bytes]:
        with open(self._locate(label), "rb") as file:
            while piece := file.read(PIECE):
                yield piece

    def _locate(self, label: Label) -> Path:
        return self.folder / f"{'_'.join(map(str, (*label.place, label.sender, label.receiver)))}.message"

    def _read_folder(self, team: str) -> None:
        """Take up what an earlier process has left."""
        make_flushed_folder(self.folder)
        path, count = self.folder / f"{team[:16]}.positions", len(self.positions)
        if any(other != path for other in self.folder.glob("*.positions")):
            raise UsageError(f"{self.folder} has the mailboxes of another team: use its team file, or another folder.")
        if not path.exists() or path.stat().st_size != count * POSITION.size:
            path.write_bytes(bytes(count * POSITION.size))
        for owner, (is_known, *place) in enumerate(POSITION.iter_unpack(path.read_bytes())):
            self.positions[owner] = Place(*place) if is_known else None
        for file in list(self.folder.iterdir()):
            if found := MESSAGE_FILE.fullmatch(file.name):
                phase, step, index, sender, receiver = map(int, found.groups())
                if receiver < count and not self.has_passed(receiver, Place(phase, step, index)):
                    self._sizes[sender, receiver][Place(phase, step, index)] = file.stat().st_size
                    continue
            if found or file.suffix == ".part":
                _delete_file(file)
        flush_folder(self.folder)
        self._record: BinaryIO = open(path, "r+b", buffering=0)


def _write_pieces(path: Path, size: int, pieces: Iterable[bytes]) -> bool:
    """Write and flush a file of this size, and never more. Return whether the pieces had that size."""
    with open(path, "wb") as file:
        for piece in pieces:
            size -= len(piece)
            if size < 0:
                return False
            file.write(piece)
        file.flush()
        os.fsync(file.fileno())
    return size == 0


def _delete_file(path: Path) -> None:
    with contextlib.suppress(OSError):  # Windows keeps a file that is being read; the next start deletes it
        path.unlink()
