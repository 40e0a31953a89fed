"""Say which trainings a command will make, and how long it took.

The times lie in times.json in the run's folder, an entry for each command that has trained. Only the report reads them.
"""

from __future__ import annotations

import contextlib
import time
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from decentralized.storage.checked_json import Record, read_json
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import write_json
from decentralized.utils.errors import UsageError
from decentralized.utils.process.command import take_start_time
from decentralized.utils.process.progress import say

TRAINING = "training"
CHOOSING = "choosing"
CONTROLS = "controls"
AUDITING = "auditing"
PARTS = (TRAINING, CHOOSING, CONTROLS, AUDITING)
SPELLED = {CHOOSING: "choosing samples"}
WHOLE = "whole"

Times = Mapping[str, float]  # seconds of the WHOLE command, and of its PARTS


@dataclass
class Stopwatch:
    """Hold the times of the running command. ``plan``: a line that is said when its work begins. ``part``: the one
    that is being counted."""

    folder: Path | None
    plan: str
    start: float
    seconds: dict[str, float] = field(default_factory=dict)
    part: str | None = None
    has_trained: bool = False

    def read(self) -> Times:
        """Return the times so far."""
        return {WHOLE: time.monotonic() - self.start, **self.seconds}


_running: list[Stopwatch] = []


@contextlib.contextmanager
def time_command(folder: Path | None, plan: str = "", is_quiet: bool = False) -> Iterator[None]:
    """Time a command, and say its time at the end. Without a ``folder``, its parts are not timed: those of an
    experiment run side by side."""
    watch = Stopwatch(folder, "" if is_quiet else plan, take_start_time())
    _running.append(watch)
    try:
        yield
    finally:
        _running.pop()
        if folder and watch.has_trained and folder.is_dir():  # also after an interruption, whose work is kept
            with contextlib.suppress(OSError, UsageError):
                write_json(RunFolder(folder).times_path, {"commands": [*read_times(folder), watch.read()]})
    if not is_quiet:
        shares = describe_shares([watch.read()])
        say(f"time: {format_seconds(watch.read()[WHOLE])}{f' ({shares})' if shares else ''}")


@contextlib.contextmanager
def count_time(part: str) -> Iterator[None]:
    """Count a block or a function as one of PARTS.

    A training only counts as such if it serves no other part: a control's training is a control, and so are the simple
    models at the end of a training. Of the other parts, the outermost counts."""
    watch = _running[-1] if _running else None
    if watch is None or watch.folder is None:
        yield
        return
    if watch.plan:  # not earlier, so that a refused command prints only its reason
        say(watch.plan)
        watch.plan = ""
    watch.has_trained |= part == TRAINING
    outer_part = watch.part
    if outer_part not in (None, TRAINING):
        yield
        return
    watch.part = part
    start = time.monotonic()
    try:
        yield
    finally:
        seconds = time.monotonic() - start
        watch.part = outer_part
        watch.seconds[part] = watch.seconds.get(part, 0.0) + seconds
        if outer_part:  # which will add the time of its whole block
            watch.seconds[outer_part] = watch.seconds.get(outer_part, 0.0) - seconds


def read_times(folder: Path) -> list[Times]:
    """Return the times of the commands that have trained in a folder, with the running one. Damaged ones are lost."""
    path = RunFolder(folder).times_path
    times: list[Times] = []
    with contextlib.suppress(UsageError):
        times = Record(path, read_json(path)).get("commands", list[dict[str, float]]) if path.is_file() else []
    return [*times, *(watch.read() for watch in _running if watch.folder == folder and watch.has_trained)]


def add_times(times: Sequence[Times]) -> Times:
    """Return the sums over several commands."""
    sums: Counter[str] = Counter()
    for one in times:
        sums.update(one)
    return sums


def describe_shares(times: Sequence[Times]) -> str:
    """Return the share of each part in the time of these commands; empty where no part was timed."""
    sums = add_times(times)
    if not sums[WHOLE] > 0:
        return ""
    percents = {part: round(100 * sums[part] / sums[WHOLE]) for part in PARTS if part in sums}
    if percents:
        percents["loading, drawing and the rest"] = max(0, 100 - sum(percents.values()))
    return "; ".join(f"{SPELLED.get(part, part)} {percent} %" for part, percent in percents.items())


def format_seconds(seconds: float) -> str:
    """Return a time in seconds, minutes or hours."""
    if seconds < 120:
        return f"{seconds:.0f} s"
    return f"{seconds / 60:.0f} min" if seconds < 2 * 3600 else f"{seconds / 3600:.1f} h"
