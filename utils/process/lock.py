"""One process a folder: a lock that the kernel gives back however its holder ends.

The lock is one of the system's (``flock``; ``LockFileEx`` on Windows) on the file ``.lock`` in the folder, not the
existence of that file: after ``kill -9`` it is free at once. The file says who holds it.

Only filelock's lock on an open file is used: its FileLock does not say who holds it, leaves its file behind, and on a
file system without locks takes the existence of a file for one, which a kill leaves there.
"""

from __future__ import annotations

import contextlib
import errno
import json
import os
import platform
import stat
import sys
import warnings
from collections.abc import Iterator
from pathlib import Path

from filelock import lock_descriptor

from decentralized.utils.errors import UsageError

NAME = ".lock"
ATTEMPTS = 1000  # each but the last fails because another process has just removed the folder or its lock
UNSUPPORTED = (errno.ENOLCK, errno.ENOSYS, errno.EOPNOTSUPP, errno.EINVAL)
# Neither through a link, whose target would be overwritten, nor waiting for the other end of a pipe. (Windows has no
# such flags: its pipes lie elsewhere, and only administrators make links to files.)
OPEN = os.O_RDWR | os.O_CREAT | getattr(os, "O_NOFOLLOW", 0) | getattr(os, "O_NONBLOCK", 0)


class UnwritableFolder(UsageError):
    """A folder cannot be locked, because nothing can be written into it."""


@contextlib.contextmanager
def locked(folder: Path, other: str = "choose another --run_name") -> Iterator[None]:
    """Hold ``folder`` (made if it is not there) until the block ends; an empty one is removed again. ``other``: what
    to do instead of waiting, where somebody holds it.

    Raises :class:`UsageError` that names the process which holds it. On a file system without locks it
    warns and goes on.
    """
    descriptor = _acquire(folder, other)
    try:
        yield
    finally:
        # The name goes before the lock does, so nobody can hold a lock that others do not see. Windows keeps the name
        # of a file that is open: there it goes last, and stays if the next process has opened it by then.
        deleted = _delete(folder / NAME)
        if descriptor is not None:
            os.close(descriptor)
        if not deleted:
            _delete(folder / NAME)
        with contextlib.suppress(OSError):
            folder.rmdir()  # a run that was refused leaves nothing


def _delete(path: Path) -> bool:
    """Delete a file. False where the system refuses."""
    try:
        path.unlink()
    except PermissionError:
        return False
    except OSError:  # it is gone, or its folder is
        pass
    return True


def _acquire(folder: Path, other: str) -> int | None:
    """The open, locked file; None where there are no locks."""
    path = folder / NAME
    for _ in range(ATTEMPTS):
        try:
            folder.mkdir(parents=True, exist_ok=True)
            descriptor = os.open(path, OPEN, 0o644)
        except FileNotFoundError:
            continue  # the holder before us removed the folder it left empty
        except OSError as error:
            raise UnwritableFolder(f"cannot write {path}: {error.strerror}; choose another --results_dir.") from error
        if not stat.S_ISREG(os.fstat(descriptor).st_mode):
            os.close(descriptor)
            raise UsageError(f"{path} is not a regular file: delete it, or choose another --results_dir.")
        try:
            free = lock_descriptor(descriptor, blocking=False)
        except OSError as error:
            os.close(descriptor)
            if error.errno not in UNSUPPORTED:
                raise
            warnings.warn(f"{folder} is on a file system without locks: start only one process per run", stacklevel=3)
            return None
        if not free:
            os.lseek(descriptor, 1, os.SEEK_SET)  # Windows lets nobody else read the byte that is locked, the first
            holder = os.read(descriptor, 4096)
            os.close(descriptor)
            raise UsageError(f"{folder} is in use by {_name(holder)}: wait until it ends, or {other}.")
        with contextlib.suppress(FileNotFoundError):
            if os.fstat(descriptor).st_ino == path.stat().st_ino:
                break
        os.close(descriptor)  # the holder before us has removed this file: lock the next one
    else:
        raise UsageError(f"cannot create {folder}, because another process deletes it: choose another --results_dir.")
    who = {"pid": os.getpid(), "host": platform.node(), "command": sys.argv}
    with contextlib.suppress(OSError):  # on a full disk, the lock holds without a name
        os.ftruncate(descriptor, 0)
        os.write(descriptor, f" {json.dumps(who)}".encode()[:4096])
    return descriptor


def _name(holder: bytes) -> str:
    """Who wrote the lock file, for people."""
    try:
        who = json.loads(holder)
        return f"process {who['pid']} on {who['host']} ({' '.join(who['command'])[:100]})"
    except (ValueError, KeyError, TypeError, RecursionError):
        return "another process"
