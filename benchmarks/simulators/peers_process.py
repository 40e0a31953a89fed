"""One side of ``benchmarks.simulators.peers``: a process, with all that it starts, that trains in turns.

Legend: MiB is 2^20 bytes.
"""

from __future__ import annotations

import json
import os
import subprocess
import tempfile
import threading
import time
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any

from decentralized.benchmarks.simulators.peers_jobs import REPLY

ROOT = Path(__file__).parents[2]
LAST_LINES = 20  # of a failed side's log that are shown


class Side:
    """A side under way: constructed, it has made its first round. ``startup_seconds`` is what that took, less
    a later round; ``peak_memory_mib`` is of all its processes (None where the system does not tell).

    Raises RuntimeError, with the end of its log, where it fails.
    """

    def __init__(self, command: Sequence[str]):
        self._log = tempfile.TemporaryFile("w+")
        answers, theirs = os.pipe()
        environment = os.environ | {
            "OMP_NUM_THREADS": "1", "PYTHONPATH": str(ROOT), REPLY: str(theirs),
            "FLWR_TELEMETRY_ENABLED": "0", "RAY_USAGE_STATS_ENABLED": "0",
        }  # fmt: skip
        start = time.perf_counter()
        self._process = subprocess.Popen(
            command, cwd=ROOT, env=environment, pass_fds=[theirs], text=True, start_new_session=True,
            stdin=subprocess.PIPE, stdout=self._log, stderr=subprocess.STDOUT,
        )  # fmt: skip
        os.close(theirs)
        self._answers = os.fdopen(answers)
        self.peak_memory_mib: float | None = None
        started = threading.Event()
        watcher = threading.Thread(target=self._watch, args=(started,))
        watcher.start()
        try:
            self.about = self._answer()
        finally:
            started.set()
            watcher.join()
        self._first_seconds = time.perf_counter() - start
        self._round_seconds: float | None = None

    def turn(self, seconds: float) -> dict[str, Any]:
        """Train for so many seconds, a round at least: ``rounds``, ``seconds`` they took, ``losses``."""
        print(seconds, file=self._process.stdin, flush=True)
        answer = self._answer()
        self._note_memory()
        if self._round_seconds is None:
            self._round_seconds = answer["seconds"] / answer["rounds"]
        return answer

    @property
    def startup_seconds(self) -> float:
        """From the start of the process to the end of the first round, less a round of the first turn."""
        return self._first_seconds - (self._round_seconds or 0.0)

    def close(self) -> None:
        """End it: it ends by itself when nobody asks any more."""
        self._process.stdin.close()
        try:
            self._process.wait(timeout=60)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.wait()
        self._answers.close()
        self._log.close()

    def _answer(self) -> dict[str, Any]:
        text = self._answers.readline()
        if text:
            return json.loads(text)
        self._process.wait()
        self._log.seek(0)
        tail = "".join(self._log.readlines()[-LAST_LINES:])
        raise RuntimeError(
            f"{' '.join(self._process.args)} ended with code {self._process.returncode}:\n{tail}"
        )

    def _watch(self, started: threading.Event) -> None:
        while not started.wait(0.5):
            self._note_memory()

    def _note_memory(self) -> None:
        memory = memory_mib(family(self._process.pid))
        if memory is not None:
            self.peak_memory_mib = max(self.peak_memory_mib or 0.0, memory)


def family(pid: int) -> list[int]:
    """A process and all its descendants that are alive."""
    children: dict[int, list[int]] = {}
    for folder in Path("/proc").glob("[0-9]*"):
        try:  # the name in parentheses may hold spaces; the parent is the second field after it
            parent = int((folder / "stat").read_text().rpartition(")")[2].split()[1])
        except OSError:
            continue
        children.setdefault(parent, []).append(int(folder.name))
    found = [pid]
    for member in found:
        found += children.get(member, [])
    return found


def memory_mib(pids: Iterable[int]) -> float | None:
    """Resident memory of some processes: what is their own is added up, and of each mapped file (a library,
    shared memory) the largest share that any of them holds counts once. None where /proc does not tell."""
    own_kib, shared_kib = 0, {}
    for pid in pids:
        resident: dict[str, int] = {}
        mapped = ""
        try:
            text = Path(f"/proc/{pid}/smaps").read_text()
        except OSError:  # ended meanwhile, or not Linux
            continue
        for word, *rest in map(str.split, text.splitlines()):
            if word == "Rss:":
                size = int(rest[0])
            elif word == "Anonymous:":
                own_kib += int(rest[0])
                resident[mapped] = resident.get(mapped, 0) + size - int(rest[0])
            elif not word.endswith(":"):  # address, then: rights, offset, device, inode, path
                mapped = f"{rest[2]} {rest[3]}"
        for name, size in resident.items():
            shared_kib[name] = max(shared_kib.get(name, 0), size)
    total = own_kib + sum(shared_kib.values())
    return total / 1024 if total else None
