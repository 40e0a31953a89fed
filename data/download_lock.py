"""Let one process at a time fetch a data set, because all would write to the same files."""

from __future__ import annotations

import contextlib
import os
import socket
from collections.abc import Iterator
from pathlib import Path

from filelock import FileLock, Timeout

from decentralized.data.cache import default_cache_dir
from decentralized.utils.process.progress import say

SILENT_SECONDS = 120  # after which a download fails, so that the waiting processes get their turn


@contextlib.contextmanager
def guard_download(folder: Path, cache_dir: str | os.PathLike[str] | None) -> Iterator[None]:
    """Wait for other downloads into a folder. The lock lies beside it, or else in the cache."""
    folder = folder.resolve()
    with contextlib.ExitStack() as stack:
        for home in (folder.parent, Path(cache_dir or default_cache_dir()).expanduser()):
            with contextlib.suppress(OSError):  # it is read-only, or has no locks
                lock = FileLock(home / f".{folder.name}.lock", fallback_to_soft=False)
                try:
                    stack.enter_context(lock.acquire(blocking=False))
                except Timeout:
                    say(f"waiting for another process that fetches {folder}")
                    stack.enter_context(lock)
                break
        stack.callback(socket.setdefaulttimeout, socket.getdefaulttimeout())
        socket.setdefaulttimeout(socket.getdefaulttimeout() or SILENT_SECONDS)
        yield
