"""The results of an owner's exchanges, on its disk. A restart and a replay read them, and need no network.

An entry is a file PHASE/STEP-INDEX: a checksum, the owners that were left out, and the result.
"""

from __future__ import annotations

import re
import zlib
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from decentralized.peers.links.messages import Place
from decentralized.utils.errors import UsageError
from decentralized.utils.files import flush_folder, make_flushed_folder, replaced

ENTRY = re.compile(r"(\d+)-(\d+)")
NEW_RUN = "restore the folder, or start a new run with a new team file"


class Entry(NamedTuple):
    """Hold the result of an exchange, and the senders that it was made without."""

    result: bytes
    left_out: tuple[int, ...] = ()


class Journal:
    """Keep entries in a folder. ``position``: the place after the last one."""

    def __init__(self, folder: Path):
        self.folder = folder
        phases = sorted(int(path.name) for path in folder.glob("*") if path.name.isdecimal())
        places = next(filter(None, map(self.list_places, reversed(phases))), [])
        self.position = follow(places[-1]) if places else Place(0, 0, 0)

    def list_places(self, phase: int) -> list[Place]:
        """Return the places of a phase that have an entry, in order."""
        names = (ENTRY.fullmatch(path.name) for path in (self.folder / str(phase)).glob("*"))
        return sorted(Place(phase, int(name[1]), int(name[2])) for name in names if name)

    def read(self, place: Place) -> Entry | None:
        """Return an entry; None where the exchange is still to come. Raise UsageError where it is lost or damaged."""
        if place >= self.position:
            return None
        path = self._locate(place)
        data = path.read_bytes() if path.is_file() else b""
        if len(data) < 5 or zlib.crc32(data[4:]).to_bytes(4) != data[:4]:
            raise UsageError(f"{path} is missing or damaged, and the other owners cannot send it again: {NEW_RUN}.")
        return Entry(data[5 + data[4] :], tuple(data[5 : 5 + data[4]]))

    def write(self, place: Place, entry: Entry) -> None:
        """Add an entry, which is on the disk when this returns."""
        data = bytes([len(entry.left_out), *entry.left_out]) + entry.result
        self._write(self._locate(place), zlib.crc32(data).to_bytes(4) + data)
        self._locate(place).with_suffix(".own").unlink(missing_ok=True)
        self.position = follow(place)

    def fix_contribution(self, place: Place, compute: Callable[[], bytes]) -> bytes:
        """Return what this owner adds to a sum: the same after a restart, since one mask must not cover two values."""
        path = self._locate(place).with_suffix(".own")
        if not path.is_file():
            self._write(path, compute())
        return path.read_bytes()

    def has_contribution(self, place: Place) -> bool:
        """Return whether this owner has fixed its part of a sum that is not complete yet."""
        return self._locate(place).with_suffix(".own").is_file()

    def delete_before(self, place: Place) -> None:
        """Delete the earlier entries of a phase. The last of all stays, because it is the position."""
        for earlier in self.list_places(place.phase):
            if earlier < place and follow(earlier) < self.position:
                self._locate(earlier).unlink()

    def delete_phase(self, phase: int) -> None:
        """Delete the entries of a phase that a later one has followed."""
        if phase < self.position.phase:
            for place in self.list_places(phase):
                self._locate(place).unlink()

    def _locate(self, place: Place) -> Path:
        return self.folder / str(place.phase) / f"{place.step:08d}-{place.index}"

    def _write(self, path: Path, data: bytes) -> None:
        try:
            make_flushed_folder(path.parent)
            with replaced(path) as draft:
                draft.write_bytes(data)
        except OSError as error:
            raise UsageError(f"cannot write {path}: {error}. Free some disk space, and repeat the command.") from error
        flush_folder(path.parent)  # others delete their messages next, so the name must survive a power cut too


def follow(place: Place) -> Place:
    """Return the place of the next exchange of the same step."""
    return place._replace(index=place.index + 1)
