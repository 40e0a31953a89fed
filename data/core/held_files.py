"""Stand in for files that have no path, for the readers that otherwise get paths."""

from __future__ import annotations

import tempfile
import threading
import weakref

from decentralized.utils.files import read_bytes


class HeldFile(str):
    """Stand for a file whose ``content`` a program or a table holds; the text is what messages call it."""

    _content: bytes

    @property
    def content(self) -> bytes:
        """Return the bytes of the file."""
        return self._content

    @classmethod
    def hold(cls, name: str, content: bytes) -> HeldFile:
        """Return a file of this name and content."""
        file = cls(name)
        file._content = content
        return file

    @classmethod
    def read(cls, path: str) -> HeldFile:
        """Return a file of the disk."""
        return cls.hold(path, read_bytes(path))

    def rename(self, name: str) -> HeldFile:
        """Return the same file under another name."""
        file = type(self)(name)
        vars(file).update(vars(self))
        return file


class Spool:
    """Keep the bytes of many files in one temporary file, so that they take no memory while they are decoded."""

    def __init__(self) -> None:
        self._file = tempfile.TemporaryFile()  # noqa: SIM115
        self._lock = threading.Lock()
        weakref.finalize(self, self._file.close)

    def hold(self, name: str, content: bytes) -> HeldFile:
        """Return a file of this name, which reads its content from here."""
        file = SpooledFile(name)
        with self._lock:
            file.place = self, self._file.seek(0, 2), len(content)
            self._file.write(content)
        return file

    def read(self, start: int, size: int) -> bytes:
        """Return some of the bytes."""
        with self._lock:
            self._file.seek(start)
            return self._file.read(size)


class SpooledFile(HeldFile):
    """Stand for a file in a :class:`Spool`. ``place``: the spool, the first byte and the number of bytes."""

    place: tuple[Spool, int, int]

    @property
    def content(self) -> bytes:
        """Return the bytes of the file."""
        spool, start, size = self.place
        return spool.read(start, size)


def read_content(file: str, what: str = "file") -> bytes:
    """Return the bytes of a file in memory or on the disk; ``what`` names it in errors."""
    return file.content if isinstance(file, HeldFile) else read_bytes(file, what)
