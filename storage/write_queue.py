"""Write files one after the other in a thread, so that a GPU trains on while the disk works."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor


class WriteQueue:
    """Run writes in their order. Outside :meth:`use_thread`, each is done when :meth:`put` returns."""

    def __init__(self) -> None:
        self._thread: ThreadPoolExecutor | None = None
        self._writes: list[Future[None]] = []

    @contextlib.contextmanager
    def use_thread(self) -> Iterator[None]:
        """Write in the background. The block ends only when everything is written, also after an error."""
        try:
            with ThreadPoolExecutor(1, "writer") as self._thread:
                yield
                self.wait()
        finally:
            self._thread = None

    def put(self, write: Callable[[], None]) -> None:
        """Run a write after all earlier ones."""
        if self._thread is None:
            write()
        else:
            self._writes.append(self._thread.submit(write))

    def wait(self) -> None:
        """Wait for all writes, and raise the first error."""
        while self._writes:
            self._writes.pop(0).result()

    def is_busy(self) -> bool:
        """Return whether a write is under way. Raise the error of one that has failed."""
        while self._writes and self._writes[0].done():
            self._writes.pop(0).result()
        return bool(self._writes)
