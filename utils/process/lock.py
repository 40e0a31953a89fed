"""Let one process at a time hold a folder.

The lock is the system's, on the file ``.lock`` in the folder, so it is free at once after ``kill -9``. The file names
its holder.
"""

from __future__ import annotations

import contextlib
import errno
import os
import platform
import sys
import warnings
from collections.abc import Iterator
from pathlib import Path

from filelock import FileLock, Timeout

from decentralized.utils.errors import UsageError
from decentralized.utils.files import remove_leftovers

NAME = ".lock"
UNSUPPORTED = (errno.ENOLCK, errno.ENOSYS, errno.EOPNOTSUPP, errno.EINVAL)


class UnwritableFolder(UsageError):
    """A folder cannot be locked, because nothing can be written into it."""


@contextlib.contextmanager
def locked(folder: Path, other: str = "choose another --run_name") -> Iterator[None]:
    """Hold ``folder`` until the block ends. Make it if it is missing, and remove it again if it stays empty.
    A block that ends well also removes the temporary files that earlier holders have left.

    Raise UsageError if another process holds it. ``other`` says what to do instead of waiting."""
    path = folder / NAME
    lock = FileLock(path, blocking=False, thread_local=False, fallback_to_soft=False, on_acquired=_write_holder)
    try:
        folder.mkdir(parents=True, exist_ok=True)  # filelock would also make the target of a broken link
        with contextlib.suppress(Timeout, FileNotFoundError):  # the latter: the holder has just removed the folder
            lock.acquire()
        if not lock.is_locked:
            raise UsageError(f"{folder} is in use by {_read_holder(path)}: wait until it ends, or {other}.")
    except OSError as error:
        if error.errno not in UNSUPPORTED or not path.is_file():
            raise UnwritableFolder(f"cannot write {path}: {error.strerror}; choose another --results_dir.") from error
        warnings.warn(f"{folder} is on a file system without locks: start only one process per run", stacklevel=3)
    try:
        yield
        with contextlib.suppress(OSError):  # the lock's age is by the clock of the file system
            remove_leftovers(folder, before=path.stat().st_mtime)
    finally:
        # The name goes before the lock does, so nobody can hold a lock that others do not see. Windows keeps the name
        # of a file that is open: there it goes last, and stays if the next process has opened it by then.
        with contextlib.suppress(OSError):
            try:
                path.unlink()
            except PermissionError:
                lock.release()
                path.unlink()
        lock.release()
        with contextlib.suppress(OSError):
            folder.rmdir()  # a run that was refused leaves nothing


def _write_holder(descriptor: int) -> None:
    holder = f"process {os.getpid()} on {platform.node()} ({' '.join(sys.argv)[:100]})"
    with contextlib.suppress(OSError):  # on a full disk, the lock holds without a name
        os.ftruncate(descriptor, 0)
        os.write(descriptor, f" {holder}".encode(errors="replace"))


def _read_holder(path: Path) -> str:
    holder = ""
    with contextlib.suppress(OSError), path.open("rb", buffering=0) as file:
        file.seek(1)  # Windows lets nobody else read the byte that is locked
        holder = file.read(400).decode(errors="replace")
    return holder if holder.startswith("process ") and holder.isprintable() else "another process"
