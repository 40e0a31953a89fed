"""The space that the cache takes: which files are its own, the limit of its features, and which of them go first."""

from __future__ import annotations

import contextlib
import math
import os
import re
from dataclasses import dataclass
from pathlib import Path

from decentralized.data.cache import default_cache_dir
from decentralized.utils.errors import UsageError

LIMIT_VARIABLE = "DECENTRALIZED_FEATURE_CACHE_GB"
DEFAULT_GB = 10.0
FEATURES = r"[0-9a-f]{64}\.safetensors"  # the name of a file of features
DATA_SETS = r".+-[0-9a-f]{16}\.safetensors"  # the name of a file of a decoded data set


@dataclass(frozen=True, order=True)
class CachedFile:
    """A file of the cache. ``used``: when it was last written or, if it holds features, read."""

    used: int
    path: Path
    size: int


def locate_features() -> Path:
    """Return the folder of the cached features."""
    return default_cache_dir() / "features"


def read_limit() -> int:
    """Return the bytes that cached features may take. Raises UsageError where the environment gives no such number."""
    text = os.environ.get(LIMIT_VARIABLE) or str(DEFAULT_GB)
    with contextlib.suppress(ValueError):
        if 0 <= (limit := 1e9 * float(text)) < math.inf:
            return round(limit)
    raise UsageError(f"{LIMIT_VARIABLE} is {text!r}: set it to a number of GB, such as 20, or to 0 for no cache.")


def list_features() -> list[CachedFile]:
    """List the files of features, the least recently used first."""
    return _list_files(locate_features(), FEATURES)


def list_data_sets() -> list[CachedFile]:
    """List the files of decoded data sets."""
    return _list_files(default_cache_dir(), DATA_SETS)


def _list_files(folder: Path, name: str) -> list[CachedFile]:
    """List the files of such a name, and what a kill has left of them while they were written. Links are not ours."""
    found = []
    for path in folder.glob("*"):
        if re.fullmatch(rf"{name}|\.{name}\.[0-9a-f]{{8}}\.tmp", path.name):
            with contextlib.suppress(OSError):  # another process has deleted it
                if path.is_file() and not path.is_symlink():
                    status = path.stat()
                    found.append(CachedFile(status.st_mtime_ns, path, status.st_size))
    return sorted(found)


def make_room(path: Path, size: int) -> None:
    """Delete the least recently used features until the limit has room for this file of so many bytes."""
    others = [file for file in list_features() if file.path != path]
    excess = size + sum(file.size for file in others) - read_limit()
    for file in others:
        if excess <= 0:
            return
        with contextlib.suppress(OSError):  # Windows deletes no file that is in use
            file.path.unlink(missing_ok=True)
            excess -= file.size
