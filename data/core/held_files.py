"""Hold files in memory, for the readers that otherwise get paths."""

from __future__ import annotations

from decentralized.utils.files import read_bytes


class HeldFile(str):
    """Stand for a file whose ``content`` is in memory; the text is what messages call it."""

    content: bytes

    @classmethod
    def hold(cls, name: str, content: bytes) -> HeldFile:
        """Return a file of this name and content."""
        file = cls(name)
        file.content = content
        return file

    @classmethod
    def read(cls, path: str) -> HeldFile:
        """Return a file of the disk."""
        return cls.hold(path, read_bytes(path))


def read_content(file: str, what: str = "file") -> bytes:
    """Return the bytes of a file in memory or on the disk; ``what`` names it in errors."""
    return file.content if isinstance(file, HeldFile) else read_bytes(file, what)
