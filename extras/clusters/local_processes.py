"""Run tasks in processes of this machine. They talk through pipes, so no other user can reach them."""

from __future__ import annotations

import os
import signal
import sys
import threading
from collections.abc import Callable, Generator
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor, as_completed
from concurrent.futures.process import BrokenProcessPool
from multiprocessing.connection import Connection
from multiprocessing.context import SpawnContext, SpawnProcess
from queue import SimpleQueue
from types import ModuleType

from tqdm import tqdm

ATTEMPTS = 3
STARTING = threading.Lock()


class ScriptlessProcess(SpawnProcess):
    """Start without the caller's script. Python would run it again, unless it has a guard. No task needs it."""

    def start(self) -> None:
        """Start the process while the script is hidden."""
        with STARTING:
            script = sys.modules["__main__"]
            sys.modules["__main__"] = ModuleType("__main__")
            try:
                super().start()
            finally:
                sys.modules["__main__"] = script


class ScriptlessContext(SpawnContext):
    """Make such processes. A fork would inherit threads and the GPU's state."""

    Process = ScriptlessProcess


PROCESSES = ScriptlessContext()


def run_locally(
    count: int, tasks: list[str], work: Callable[[str], str]
) -> Generator[tuple[int, str | None], None, None]:
    """Yield (k, ``work(tasks[k])``) as ``count`` processes finish them.

    A task whose process dies is repeated in a new one. Its result is None if that happens at every attempt.
    """
    os.environ.setdefault("OMP_NUM_THREADS", "1")  # for the processes, which share the cores
    lifeline, held_end = PROCESSES.Pipe(duplex=False)
    idle: SimpleQueue[ProcessPoolExecutor] = SimpleQueue()

    def make_pool() -> ProcessPoolExecutor:
        return ProcessPoolExecutor(1, PROCESSES, follow_parent, (lifeline,))  # one process: a death breaks a whole pool

    def attempt(task: str) -> str | None:
        for _ in range(ATTEMPTS):
            if held_end.closed:
                break
            pool = idle.get()
            try:
                return pool.submit(work, task).result()
            except BrokenProcessPool:
                pool = make_pool()
            finally:
                idle.put(pool)
        return None

    for _ in range(count):
        idle.put(make_pool())
    with lifeline, ThreadPoolExecutor(count, initializer=block_interrupts) as threads, held_end:
        index = {threads.submit(attempt, task): k for k, task in enumerate(tasks)}
        for future in as_completed(index):
            yield index[future], future.result()
        for _ in range(count):
            idle.get().shutdown()


def block_interrupts() -> None:
    """Keep Ctrl-C from this thread, and so from the processes that it starts, even while they load their modules."""
    if hasattr(signal, "pthread_sigmask"):  # Windows lacks it
        signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT})


def follow_parent(lifeline: Connection) -> None:
    """Leave Ctrl-C to the parent, and end this process as soon as the parent closes its end or dies."""

    def await_end() -> None:
        lifeline.poll(None)
        os._exit(1)

    tqdm.set_lock(threading.RLock())  # its default lock is a semaphore, which os._exit would leak
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    threading.Thread(target=await_end, daemon=True).start()
