"""Never overwrite a table that a person has edited: cleaned.csv, label_check.csv, scores.csv and columns.csv.

A digest beside each file tells whether it is still as a command wrote it.
"""

from __future__ import annotations

import hashlib
from pathlib import Path

from decentralized.storage.run_files import write_atomically
from decentralized.utils.process.progress import say_once


def write_sparing_edits(usual_path: Path, content: bytes) -> Path:
    """Write a table, and return its path. An edited file stays, and the new one gets a number."""
    path = usual_path
    number = 1
    while is_edited(path) and path.read_bytes() != content:
        number += 1
        path = usual_path.with_stem(f"{usual_path.stem}_{number}")
    if path != usual_path:
        say_once(f"{usual_path} may hold your edits, and stays: the new table is {path.name}")
    write_atomically(path, lambda file: file.write(content))
    write_atomically(_locate_digest(path), lambda file: file.write(_digest(content)))
    return path


def find_unedited(usual_path: Path) -> Path:
    """Return the path at which a table was written last, or will be written next."""
    path = usual_path
    number = 1
    while is_edited(path):
        number += 1
        path = usual_path.with_stem(f"{usual_path.stem}_{number}")
    return path


def find_latest(usual_path: Path) -> Path:
    """Return the table to read: the one that is as it was written, or else the usual one."""
    path = find_unedited(usual_path)
    return path if path.is_file() else usual_path


def list_unedited(usual_path: Path) -> list[Path]:
    """Return the versions of a table that are as they were written, and their digests."""
    paths = [
        path for path in usual_path.parent.glob(f"{usual_path.stem}*.csv") if path.is_file() and not is_edited(path)
    ]
    return [*paths, *map(_locate_digest, paths)]


def is_edited(path: Path) -> bool:
    """Return whether a file differs from what was written. One without a digest may do so."""
    if not path.is_file():
        return False
    digest_path = _locate_digest(path)
    return not digest_path.is_file() or digest_path.read_bytes() != _digest(path.read_bytes())


def _locate_digest(path: Path) -> Path:
    return path.with_name(f".{path.name}.sha256")


def _digest(content: bytes) -> bytes:
    return hashlib.sha256(content).hexdigest().encode()
