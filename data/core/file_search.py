"""Find the files of a data set in a folder, and name those that are skipped."""

from __future__ import annotations

import gzip
import lzma
import os
import re
from collections.abc import Callable, Collection, Iterator
from pathlib import Path
from typing import Any

from decentralized.utils.errors import UsageError, protect_names

SYSTEM_FILES = {"thumbs.db", "desktop.ini"}  # what Windows leaves behind; hidden files are left out anyway
PACKED: dict[str, Callable[..., Any]] = {".gz": gzip.open, ".xz": lzma.open}
SHEETS = (".xlsx", ".xlsm", ".xls", ".ods")
SUFFIXES = (".csv", ".tsv", ".txt", ".parquet", *SHEETS)


def files_under(folder: Path | str, unreadable: Callable[[OSError], None] | None = None) -> Iterator[str]:
    """All files in the folder and its subfolders, hidden ones left out. Links are followed, but each folder
    is read once, in the order of names, and those around the first one never: links may form circles.
    ``unreadable`` is told of folders that cannot be read."""
    if not os.path.isdir(folder):
        return
    seen = {_identity(parent) for parent in Path(os.path.realpath(folder)).parents}
    waiting = [os.fspath(folder)]
    while waiting:
        here = waiting.pop()
        identity = _identity(here)
        if identity in seen:
            continue
        seen.add(identity)
        # One level of os.walk at a time: as a whole it recurses, and Python ends that some hundred folders deep.
        _, folders, files = next(os.walk(here, onerror=unreadable), (here, [], []))
        waiting += [os.path.join(here, name) for name in sorted(folders, reverse=True) if visible(name)]
        yield from (os.path.join(here, name) for name in files if visible(name))


def visible(name: str) -> bool:
    """Whether a file or folder counts: neither hidden, nor what macOS adds to archives."""
    return not name.startswith(".") and name != "__MACOSX"


def _identity(folder: Path | str) -> tuple[int, int]:
    """What a folder has in common under all of its names."""
    status = os.stat(folder)
    return status.st_dev, status.st_ino


def find_files(folder: Path | str, suffixes: Collection[str]) -> tuple[list[str], list[str]]:
    """The files in the folder and its subfolders that end so, sorted by path, and the others."""

    def refuse(error: OSError) -> None:
        raise UsageError(f"cannot read the folder {displayable(error.filename)}: {error.strerror}") from error

    wanted, others = [], []
    for file in sorted(files_under(folder, refuse), key=lambda file: file.replace(os.sep, "/")):  # on Windows too
        # not a pipe or a device either: opening one may take forever
        fits = os.path.splitext(file)[1].lower() in suffixes and os.path.isfile(file)
        (wanted if fits else others).append(file)
    return wanted, others


def say_skipped(files: list[str], one: str, many: str, folder: Path | None = None) -> tuple[str, ...]:
    """A note on files that were left out, with the reason for one file ('not an image') and for several ('files that
    are not images'); no note where there are none. ``folder``: name them by their path from there on."""
    files = [file for file in files if os.path.basename(file).lower() not in SYSTEM_FILES]
    names = [os.path.relpath(file, folder) if folder else os.path.basename(file) for file in files]
    if len(names) < 2:
        return tuple(f"{displayable(name)} ({one})" for name in names)
    return (f"{len(names):,} {many} ({listed(names, most=2)})",)


def listed(names: list[str], most: int, separator: str = ", ") -> str:
    """The first ``most`` of these names in a row, with dots if there are more."""
    protect_names(names[:most])
    return separator.join(map(displayable, names[:most])) + (f"{separator}..." if len(names) > most else "")


def displayable(name: str) -> str:
    """A file's name as one line of valid text: names may hold line breaks and bytes that are no UTF-8."""
    return " ".join(name.encode("utf-8", "surrogateescape").decode("utf-8", "replace").splitlines())


ABOUT = re.compile(r"read.?me|licen[sc]e|copying|about", re.IGNORECASE)  # texts beside tables that are none of the data


def is_about(file: str) -> bool:
    """Return whether a text file describes the data beside it, by its name."""
    name = os.path.basename(file)
    return name.lower().endswith(".txt") and ABOUT.match(name) is not None


def is_table(file: Path) -> bool:
    """Whether the name is that of a table."""
    return suffix_of(file) in SUFFIXES


def suffix_of(file: Path) -> str:
    """What the name ends in, in lower case, but for what packs it."""
    return Path(file.stem if file.suffix.lower() in PACKED else file).suffix.lower()
