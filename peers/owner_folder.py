"""Open the folder of an owner's run: for one process, for this user alone, and with fitting advice for a full disk."""

from __future__ import annotations

import contextlib
import errno
import os
import stat
import warnings
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from decentralized.extras.hub.hub_files import HubError
from decentralized.peers.owner_state import OwnerState, read_state
from decentralized.storage.checked_json import Record, read_json
from decentralized.storage.run_files import write_json
from decentralized.utils.errors import UsageError
from decentralized.utils.files import flush_folder, make_flushed_folder
from decentralized.utils.process.lock import locked

JOURNAL = "journal"  # the names of two folders in it
MAILBOXES = "mailboxes"
WARNINGS = ".warnings.json"  # hidden, since a run begins only in a folder without visible files
OTHER_USERS = 0o077  # permissions
NO_ROOM = (errno.ENOSPC, errno.EDQUOT, errno.EFBIG)
NO_RIGHT = (errno.EACCES, errno.EPERM, errno.EROFS)
ONLY_HERE = "repeat the same command: nothing is lost, and the run can continue only in this folder"


@contextlib.contextmanager
def open_owner_folder(folder: Path, team: str, owner: str) -> Iterator[OwnerState]:
    """Yield the state of an owner whose run begins or continues. ``team``: the digest of the team's file."""
    with advise_on_disk(folder):
        make_flushed_folder(folder)
        with lock_owner_folder(folder):
            state = read_state(folder, team, owner)
            if state.is_cleaned:
                raise UsageError(
                    f"the journal in {folder} was deleted by 'clean', so this run cannot be trained, scored or pruned "
                    "any more: its results are in that folder, and a new run needs a new team file."
                )
            make_private(folder)
            yield state


def lock_owner_folder(folder: Path) -> contextlib.AbstractContextManager[None]:
    """Return the lock that keeps a second process out of the folder."""
    return locked(folder, "end that process")


def make_private(folder: Path) -> None:
    """Keep other users out of a folder. Warn where its file system cannot."""
    if os.name != "posix":
        return
    with contextlib.suppress(OSError):  # the warning tells
        folder.chmod(stat.S_IMODE(folder.stat().st_mode) & ~OTHER_USERS)
    flush_folder(folder)
    if folder.stat().st_mode & OTHER_USERS:
        warnings.warn(f"other users can read {folder}, which quotes your samples: restrict its access", stacklevel=2)


@contextlib.contextmanager
def advise_on_disk(folder: Path) -> Iterator[None]:
    """Replace the advice of errors of the disk. The writers of ordinary runs offer --resume, which owners lack, and
    another --results_dir, in which an owner would begin anew."""
    try:
        yield
    except HubError:  # its cache may lie on another disk
        raise
    except (UsageError, OSError) as error:
        cause = error if isinstance(error, OSError) else error.__cause__
        if not isinstance(cause, OSError) or cause.errno is None:
            raise
        reason = os.strerror(cause.errno)
        if cause.errno in NO_ROOM:
            raise UsageError(f"cannot write to {folder}: {reason}. Free some disk space, and {ONLY_HERE}.") from error
        if cause.errno in NO_RIGHT and isinstance(cause.filename, str) and Path(cause.filename).is_relative_to(folder):
            raise UsageError(f"cannot write to {folder}: {reason}. Allow that, and {ONLY_HERE}.") from error
        raise


@contextlib.contextmanager
def keep_warnings(folder: Path) -> Iterator[None]:
    """Also store the warnings that are shown meanwhile, for the owner's report."""
    show_warning = warnings.showwarning

    def show_and_keep(message: Warning | str, *details: Any, **options: Any) -> None:
        show_warning(message, *details, **options)
        with contextlib.suppress(UsageError, OSError):  # a warning must not end the run
            write_json(folder / WARNINGS, {"lines": sorted({*read_warnings(folder), str(message)})})

    with warnings.catch_warnings():
        warnings.showwarning = show_and_keep
        yield


def read_warnings(folder: Path) -> list[str]:
    """Return the warnings of an owner's commands."""
    path = folder / WARNINGS
    return Record(path, read_json(path)).get("lines", list[str]) if path.is_file() else []
