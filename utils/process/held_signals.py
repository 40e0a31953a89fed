"""Ctrl-C, and the SIGTERM that clusters send before they kill, take effect between two steps of some work."""

from __future__ import annotations

import signal
import threading
from collections.abc import Callable
from types import FrameType, TracebackType
from typing import Any

SIGNALS = (signal.SIGINT, signal.SIGTERM)


class HeldSignals:
    """Hold back the first signal that arrives within the block until its end, if ``may_wait()`` is then true. The next
    one takes effect at once. Once a signal has ``arrived``, the block should end."""

    def __init__(self, may_wait: Callable[[], bool]):
        self.may_wait = may_wait
        self._held: int | None = None
        self._former: dict[int, Any] = {}

    @property
    def arrived(self) -> bool:
        """Return whether a signal is held back."""
        return self._held is not None

    def __enter__(self) -> HeldSignals:
        if threading.current_thread() is threading.main_thread():  # Python lets no other handle signals
            for number in SIGNALS:
                if signal.getsignal(number) not in (None, signal.SIG_IGN):
                    self._former[number] = signal.signal(number, self._hold)
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, _: TracebackType | None) -> None:
        self._put_back()
        if self._held is not None and error is None:
            signal.raise_signal(self._held)

    def _hold(self, number: int, frame: FrameType | None) -> None:
        self._put_back()
        if self.may_wait():
            self._held = number
        else:
            signal.raise_signal(number)

    def _put_back(self) -> None:
        while self._former:
            signal.signal(*self._former.popitem())
