"""Progress bars with one look for all long work. Without a terminal, as in the logs of clusters, they are a line from
time to time.

    with within("pruning by IF, 80 % kept"):
        with bar(rounds, "gossip 8 workers", unit="round") as ticks: ...

draws "pruning by IF, 80 % kept: gossip 8 workers: 12 %|...".
"""

from __future__ import annotations

import contextlib
import contextvars
import sys
import time
from collections.abc import Callable, Iterator, Sequence

from tqdm import tqdm

from decentralized.utils.process.command import in_notebook, undo_at_end

Progress = Callable[[int], object]  # called with the number of ticks that were done since the last call

_SAID: set[str] = set()
_AROUND: contextvars.ContextVar[tuple[str, ...]] = contextvars.ContextVar("around", default=())
_SPELL: contextvars.ContextVar[Callable[[str], str]] = contextvars.ContextVar("spell", default=str)


@contextlib.contextmanager
def within(label: str) -> Iterator[None]:
    """Begin every bar that is opened in the block with ``label``. Blocks nest."""
    token = _AROUND.set((*_AROUND.get(), label))
    try:
        yield
    finally:
        _AROUND.reset(token)


class Bar(tqdm):
    """A bar that puts its first result, such as the loss, before its times, and leaves out what does not fit. It prints
    no traceback when Ctrl-C interrupts its constructor."""

    def __str__(self) -> str:
        state = self.format_dict
        width = state["ncols"]
        if not width or not state["postfix"]:
            return super().__str__()

        def fill(template: str) -> str:
            return self.format_meter(**state | {"ncols": None, "bar_format": template})

        first_result, *other_results = state["postfix"].split(", ")
        line = fill("{percentage:3.0f}%|{bar:10}| ") + first_result
        line = state["prefix"][: max(0, width - len(line) - 2)] + ": " + line
        for item in (fill("{remaining} left"), *other_results, fill("{n_fmt}/{total_fmt} in {elapsed}")):
            if len(f"{line}, {item}") <= width:
                line += f", {item}"
        return line[:width]

    def __del__(self) -> None:
        if hasattr(self, "start_t"):  # tqdm sets it last, and cannot close a bar that is half built
            self.close()


class LogBar(Bar):
    """A bar for files, in which nothing can be drawn again: it prints a line after 10 seconds, 20, 40, and then each
    minute. All bars share these pauses, so that many short pieces of work are reported as a long one is."""

    pause, last_line = 10.0, time.monotonic()

    def display(self, msg: str | None = None, pos: int | None = None) -> None:
        """Print a line if one is due. tqdm calls this after every change."""
        now = time.monotonic()
        if now - LogBar.last_line >= LogBar.pause:
            LogBar.last_line, LogBar.pause = now, min(2 * LogBar.pause, 60.0)
            print(self, file=sys.stderr)

    def clear(self, nolock: bool = False) -> None:
        """Leave what is printed. tqdm calls this before it writes a line."""


def bar(total: float, what: str, unit: str = "it", quiet: bool = False, initial: int = 0) -> tqdm:
    """Return a bar of ``total`` ticks (0 or more), to be used as a context; ``quiet``: nothing is drawn."""
    settings = {"total": total, "initial": initial, "unit": unit, "desc": ": ".join((*_AROUND.get(), what))}
    if in_notebook():  # it cannot go up a line, so bars inside each other share one; and it keeps all that was drawn
        return Bar(**settings, disable=quiet, position=0, mininterval=1.0)
    if quiet or has_terminal():
        return Bar(**settings, disable=quiet)
    return LogBar(**settings, gui=True, mininterval=0, miniters=1, ncols=0)  # gui: tqdm itself draws nothing


def has_terminal() -> bool:
    """Return whether somebody may be looking at what is drawn on stderr."""
    return sys.stderr is not None and sys.stderr.isatty()


def say(line: str) -> None:
    """Print a line on stderr, above the bars that are open."""
    tqdm.write(_SPELL.get()(line), file=sys.stderr)


@contextlib.contextmanager
def respell_lines(spell: Callable[[str], str]) -> Iterator[None]:
    """Pass what the block says through a function."""
    token = _SPELL.set(spell)
    try:
        yield
    finally:
        _SPELL.reset(token)


def say_once(line: str) -> None:
    """:func:`say` a line unless the running command has done so: it may train several times on the same data."""
    if line not in _SAID:
        _SAID.add(line)
        undo_at_end(_SAID.clear)
        say(line)


def say_changes(lines: Sequence[str]) -> None:
    """Say the lines that are new. If a command has several trainings, first name the one that they describe."""
    new_lines = [line for line in lines if line not in _SAID]
    if new_lines and _AROUND.get():
        say(f"{': '.join(_AROUND.get())}:")
    for line in new_lines:
        say_once(line)


def ignored(ticks: int) -> None:
    """Show nothing: a :data:`Progress` for work that no bar counts."""
