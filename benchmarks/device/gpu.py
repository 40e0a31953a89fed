"""Ten minutes that certify a GPU for this project.

    python -m benchmarks.device.gpu                          everything, on the first GPU
    python -m benchmarks.device.gpu --only correctness speed-rounds
    python -m benchmarks.device.gpu --quick --device cuda:1  small sizes, as in make test-gpu
    python -m benchmarks.device.gpu --quick --device cpu     no certificate: tries the command itself, without a GPU

The checks run side by side: a GPU computes what a CPU computes, each named network is pruned, steps do not wait, and a
killed run resumes. Then the timings run one after the other: rounds beside the textbook loop and a central network, and
the steps of a whole main_pruned.py. Each check has processes of its own and a limit in seconds, so that one that fails,
crashes or hangs leaves the others alone. The record is written after every figure.
"""

from __future__ import annotations

import queue
import re
import threading
import time
import traceback
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import Any

import torch

from decentralized.benchmarks.common import format_machine, machine, machine_memory
from decentralized.benchmarks.device.gpu_checks import CHECKS, Check, Task, reason
from decentralized.benchmarks.harness import Ended, OwnOptions, Report, benchmark, option
from decentralized.benchmarks.speed.bars import judged
from decentralized.training.setup.execution import find_device
from decentralized.utils.errors import UsageError, unknown_name
from decentralized.utils.process.machine import cores

MIB_A_CHECK = 4096  # of the device's memory


class Options(OwnOptions):
    device: str = option("cuda", "cuda, cuda:K, or cpu with --quick")
    only: tuple[str, ...] = option((), "checks whose names begin so")
    quick: bool = option(False, "small sizes; the figures of speed mean little")
    data: str = option("--dataset_name cifar10 --download", "the flags for the data of whole commands, as one word")
    list: bool = option(False, "print the names of the checks, and stop")
    out: str | None = option(None, "JSON file to write; by default results/benchmarks/gpu-DEVICE.json")


def run_checks(checks: Sequence[Check], at_once: int, options: Options, record: dict[str, Any]) -> Report:
    """Run so many checks at once. Add their figures to the record, and yield both as each comes."""
    news: queue.SimpleQueue[tuple[str, dict[str, Any]]] = queue.SimpleQueue()
    for check in checks:
        record["checks"][check.name] = {"ok": False, "failure": None, "seconds": None, "figures": []}
    threads = ThreadPoolExecutor(at_once)
    try:
        running = {check.name: threads.submit(run_check, check, options, news.put) for check in checks}
        while running:
            name, item = news.get()
            result = record["checks"][name]
            if "what" in item:
                result["figures"].append(item)
                yield judged(item, name, item["what"])
            else:
                running.pop(name).result()  # Ctrl-C ends the command
                result |= item
                result["ok"] = result["failure"] is None and all(figure["ok"] for figure in result["figures"])
                if result["failure"]:
                    yield f"failed  {name}: {result['failure']}"
            yield record
    finally:
        threads.shutdown(cancel_futures=True)


def run_check(check: Check, options: Options, tell: Callable[[tuple[str, dict[str, Any]]], None]) -> None:
    """Tell each figure of a check, and at last how it has ended. Whatever goes wrong is a result too."""
    ending: dict[str, Any] = {}
    start = time.monotonic()
    task = Task(options.device, options.quick, options.folder / check.name, start + check.seconds, options.data)
    with time_limit(task) as expired:
        try:
            task.folder.mkdir()
            for figure in check.measure(task):
                tell((check.name, figure))
        except Exception as error:
            late = f"not done after {check.seconds:g} s: " if expired.is_set() else ""
            ending = {"failure": late + reason(str(error)), "traceback": traceback.format_exc()}
        finally:
            tell((check.name, ending | {"seconds": time.monotonic() - start}))


@contextmanager
def time_limit(task: Task) -> Iterator[threading.Event]:
    """At its deadline the measuring processes of a task are killed, which fails whoever waits for them; the event says
    that it was for this reason."""
    expired = threading.Event()

    def expire() -> None:
        expired.set()
        for probe in task.probes:
            probe.kill()

    timer = threading.Timer(task.seconds_left(), expire)
    timer.daemon = True
    timer.start()
    try:
        yield expired
    finally:
        timer.cancel()


def describe_machine(device: torch.device) -> dict[str, Any]:
    """What the figures were measured on, and in which precision float32 is multiplied."""
    record = {**machine(device), "memory_mib": machine_memory(device)}
    if device.type == "cuda":
        record |= {"cuda": torch.version.cuda, "cudnn": torch.backends.cudnn.version()}
        record["capability"] = torch.cuda.get_device_capability(device)
    record["tf32_convolutions"] = torch.backends.cudnn.allow_tf32
    record["tf32_products"] = torch.backends.cuda.matmul.allow_tf32
    return record


def chosen_checks(only: Sequence[str], device: str) -> list[Check]:
    """The checks whose names begin with one of ``only`` (none: all) and that this device can do."""
    for name in only:
        if not any(check.name.startswith(name) for check in CHECKS):
            raise unknown_name("check (--only)", name, [check.name for check in CHECKS])
    chosen = [c for c in CHECKS if c.name.startswith(tuple(only)) or not only]
    possible = [c for c in chosen if c.on_cpu or device != "cpu"]
    if not possible:
        raise UsageError(f"{', '.join(c.name for c in chosen)}: there is nothing to check without a GPU.")
    return possible


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Run the checks. The exit code is 0 where everything is met, 1 where something is not, 2 where nothing could be
    checked."""
    if options.list:
        yield from (check.name for check in CHECKS)
        return
    if options.device.startswith("cuda") and not torch.cuda.is_available():
        raise UsageError("there is no GPU here to certify; --quick --device cpu tries the command itself.")
    device = find_device(options.device)
    options.device = str(device)
    checks = chosen_checks(options.only, options.device)
    if device.type == "cpu" and not options.quick:
        raise UsageError("--device cpu only tries this command: add --quick.")
    if options.out is None:
        name = "cpu" if device.type == "cpu" else torch.cuda.get_device_name(device)
        options.out = f"results/benchmarks/gpu-{re.sub(r'[^A-Za-z0-9]+', '-', name)}{'-quick' * options.quick}.json"
    record: dict[str, Any] = {"machine": describe_machine(device), "settings": options.list_values()}
    record |= {"ok": False, "complete": False, "checks": {}}
    yield record
    yield format_machine(record["machine"])
    start = time.monotonic()
    at_once = max(1, min(cores(), int(machine_memory(device) // MIB_A_CHECK)))
    yield from run_checks([check for check in checks if not check.is_timed], at_once, options, record)
    yield from run_checks([check for check in checks if check.is_timed], 1, options, record)
    missed = [name for name, result in record["checks"].items() if not result["ok"]]
    record |= {"ok": not missed, "complete": True, "seconds": time.monotonic() - start}
    yield record
    verdict = f"not met: {', '.join(missed)}" if missed else "all met"
    yield f"\n{verdict}; {record['seconds']:.0f} s; {options.out}"
    if missed:
        raise Ended(1)


if __name__ == "__main__":
    raise SystemExit(main())
