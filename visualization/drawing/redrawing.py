"""Spare a command the pictures that it has drawn before, and the garbage collector's work while it draws others."""

from __future__ import annotations

import gc
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path


def is_up_to_date(picture: Path, records: Iterable[Path]) -> bool:
    """Return whether a picture was written after all the records that it shows."""
    if not picture.is_file():
        return False
    drawn_at = picture.stat().st_mtime_ns
    return all(record.stat().st_mtime_ns < drawn_at for record in records if record.exists())


@contextmanager
def pause_garbage_collection() -> Iterator[None]:
    """Collect the figures of a block once, after it.

    They consist of so many objects that Python would search all of PyTorch's for garbage in between.
    """
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            gc.enable()
