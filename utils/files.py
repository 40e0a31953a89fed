"""Files: what somebody else wrote is read, or refused in one line; what is written takes its place at once. A leaf.

A pipe may never answer and a device never end, so only regular files are read, and only so much of them.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
import reprlib
import secrets
import stat
import time
import unicodedata
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from decentralized.utils.errors import UsageError, spell_flags

PathLike = str | os.PathLike[str]

LARGEST_FILE = 10**9  # bytes: a matrix of 10,000 workers, ids of a hundred million samples
SIGNED_NUMBER = re.compile(r"[+-](inf|nan|[$€£]?[.,]?\d[\d.,' ]*(e[+-]?\d+)? ?[%$€£]?)", re.IGNORECASE)
HALF_WRITTEN = re.compile(r"\..+\.[0-9a-f]{8}\.tmp|\.tmp[0-9A-Za-z]{6}")  # files of replaced(), and of safetensors
RETRIES = (0.05, 0.2, 0.5, 1.0)  # seconds to wait for a file that another program holds


@contextlib.contextmanager
def replaced(path: PathLike) -> Iterator[Path]:
    """A path beside ``path`` to write a file to. At the end the file is flushed to the disk and takes the place of
    ``path``: readers see the old content or the new one, never a part.

    Missing parent folders are made. Whatever is raised inside goes on, as an OSError of the disk does (full,
    read-only, no permission): then the new file is removed, and the old content stays.
    """
    path = Path(path)
    temporary = path.with_name(f".{path.name}.{secrets.token_hex(4)}.tmp")  # several processes may write the same file
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        yield temporary
        with open(temporary, "rb+") as file:  # Windows flushes only what may be written
            os.fsync(file.fileno())
        replace_file(temporary, path)
    except BaseException:
        with contextlib.suppress(OSError):  # the first error is the one to tell
            temporary.unlink(missing_ok=True)
        raise


def remove_leftovers(folder: Path, before: float) -> None:
    """Delete what :func:`replaced` had begun below a folder when a process was killed. A file that was written after
    the time ``before`` may belong to a living process, and stays."""
    for parent, _, names in os.walk(folder):
        for name in filter(HALF_WRITTEN.fullmatch, names):
            with contextlib.suppress(OSError):
                if Path(parent, name).stat().st_mtime <= before:
                    Path(parent, name).unlink()


def replace_file(source: PathLike, target: PathLike) -> None:
    """Move a file over another. Windows refuses that while a program, such as Excel or a scanner, holds either."""
    for seconds in (*RETRIES, None):
        try:
            os.replace(source, target)
            return
        except PermissionError as error:
            if seconds is None:
                advice = f"{error.strerror or 'Permission denied'} (if another program has the file open, close it)"
                raise PermissionError(error.errno, advice, str(target)) from error
            time.sleep(seconds)


def flush_folder(folder: Path) -> None:
    """Make the names in a folder survive a power failure, on systems that can."""
    with contextlib.suppress(OSError):  # Windows does not open folders
        descriptor = os.open(folder, os.O_RDONLY)
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)


def make_flushed_folder(folder: Path) -> None:
    """Make a folder and its missing parents, so that they survive a power failure. Raise OSError where that fails."""
    missing = [path for path in (folder, *folder.parents) if not path.exists()]
    folder.mkdir(parents=True, exist_ok=True)
    for path in missing:
        flush_folder(path.parent)


def read_bytes(path: PathLike, what: str = "file", limit: float = LARGEST_FILE) -> bytes:
    """The content of a regular file of at most ``limit`` bytes; ``what`` names it in errors (a flag, say).

    Raises UsageError where it is missing, may not be read, is no regular file or is too large.
    """
    try:
        found = os.stat(path)
        if not stat.S_ISREG(found.st_mode):
            reason = "it is not a regular file"
        elif found.st_size > limit:
            reason = f"it has {found.st_size:,} bytes, more than the limit of {limit:,}"
        else:
            with open(path, "rb") as file:
                return file.read(found.st_size)
    except OSError as error:
        reason = error.strerror or str(error)
    except ValueError:  # NUL characters and lone surrogates
        reason = "the file name is invalid"
    raise UsageError(f"cannot read {spell_flags(what)} {path}: {reason}; check the path.")


def check_text(what: str, text: str) -> None:
    """Raises UsageError for a text that no path can hold: one with NUL characters or lone surrogates (but for
    those by which argv stands for bytes that are not UTF-8)."""
    try:
        sound = b"\0" not in os.fsencode(text)
    except UnicodeEncodeError:
        sound = False
    if not sound:
        raise UsageError(f"{spell_flags(what)} is {reprlib.repr(text)}: remove NUL characters and lone surrogates.")


def parse_json(data: str | bytes, allows_nan: bool = False) -> Any:
    """Strict JSON: no key twice, and no NaN or Infinity unless these are allowed. Raises ValueError otherwise."""

    def refuse(literal: str) -> None:
        raise ValueError(f"{literal} is not JSON")

    def object_of(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
        record = dict(pairs)
        if len(record) < len(pairs):
            [(key, _)] = Counter(key for key, _ in pairs).most_common(1)
            raise ValueError(f"the key {reprlib.repr(key)} is duplicated")
        return record

    try:
        return json.loads(data, parse_constant=float if allows_nan else refuse, object_pairs_hook=object_of)
    except RecursionError as error:
        raise ValueError("it is nested too deeply") from error


def protect_cell(text: str) -> str:
    """Return a text as a cell that no spreadsheet computes: with an apostrophe before =, +, - or @, unless it is a
    number or only signs, such as the class +."""
    text = text.replace("\r", " ")  # csv would write it without quotes, as the end of a line
    plain = unicodedata.normalize("NFKC", text).strip()  # white space is skipped, and wide characters count too
    if not plain.startswith(("=", "+", "-", "@")) or SIGNED_NUMBER.fullmatch(plain) or not plain.strip("+-"):
        return text
    return f"'{text}"


def encode_csv(text: str) -> bytes:
    """Return a CSV file for people in UTF-8. Excel needs a byte-order mark for letters outside ASCII."""
    return text.encode("utf-8" if text.isascii() else "utf-8-sig", errors="replace")
