"""Measure the cost of the links between real owners, and their recovery. It needs root, for network namespaces.

    python -m benchmarks.applications.peer_links                         all parts, in about two minutes
    python -m benchmarks.applications.peer_links --parts small --owners 16

Each owner is a process on a machine of its own, and exchanges messages with its neighbours on a ring, without training.
small: many short messages; the processor time includes a flushed journal. large: two owners send each other one long
message over a limited link. cut: one of two owners is cut off silently, and joined again.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from decentralized.benchmarks.applications.link_owners import Ring
from decentralized.benchmarks.harness import POSITIVE, OwnOptions, Report, benchmark, option
from decentralized.benchmarks.namespaces import Namespaces, can_make_namespaces, make_namespaces
from decentralized.benchmarks.tables import Table
from decentralized.utils.errors import UsageError

Rows = Iterator[list[str | None]]  # what is measured, the figure, and its aim
PARTS = ("small", "large", "cut")


class Options(OwnOptions):
    """Declare the flags."""

    parts: tuple[str, ...] = option(PARTS, "what to measure", names=PARTS)
    owners: int = option(4, "owners on the ring of small messages", (lambda count: count >= 2, "at least 2"))
    listeners: int | None = option(None, "how many of them have an address [all]", POSITIVE)
    rounds: int = option(300, "exchanges of small messages", POSITIVE)
    small: int = option(19_000, "bytes of a small message", POSITIVE)
    large: int = option(45_000_000, "bytes of a large message", (lambda size: 0 < size <= 10**9, "from 1 to 1e9"))
    megabits: float = option(100.0, "rate of the link for it, in Mbit/s", POSITIVE)
    cuts: tuple[float, ...] = option((8.0, 45.0), "seconds for which an owner is cut off", POSITIVE)


@contextlib.contextmanager
def start_ring(folder: Path, count: int, listeners: int) -> Iterator[tuple[Namespaces, Ring]]:
    """Start owners on their machines, and let them connect by a first exchange."""
    with make_namespaces(count) as machines:
        addresses = [f"{machines.get_address(k)}:7400" if k < listeners else None for k in range(count)]
        with Ring(folder, addresses, [machines.get_prefix(k) for k in range(count)]) as ring:
            ring.run_steps(1, 0)
            yield machines, ring


def compare_bytes(machines: Namespaces, figures: list[dict[str, Any]]) -> str:
    """Return the range of reported bytes over counted ones, among all owners and both directions."""
    pairs = [zip(own["bytes"], machines.read_counters(k), strict=True) for k, own in enumerate(figures)]
    errors = [100 * (reported / counted - 1) for pair in pairs for reported, counted in pair]
    return f"{min(errors):+.1f} to {max(errors):+.1f} %"


def measure_small(options: Options) -> Rows:
    """Measure exchanges of short messages."""
    with start_ring(options.folder / "small", options.owners, options.listeners or options.owners) as (machines, ring):
        figures = ring.run_steps(1 + options.rounds, options.small)
        difference = compare_bytes(machines, figures)
    costs = [1000 * own["processor_seconds"] / options.rounds for own in figures]
    name = f"{options.small:,} bytes, {options.owners} owners"
    yield [f"{name}: processor time of an exchange", f"{min(costs):.1f} to {max(costs):.1f} ms an owner", "20 ms"]
    yield [f"{name}: its duration", f"{1000 * max(own['seconds'] for own in figures) / options.rounds:.1f} ms", None]
    yield [f"{name}: reported bytes against the interfaces'", difference, "10 %"]


def measure_large(options: Options) -> Rows:
    """Measure one exchange of long messages, which travel in both directions at once."""
    with start_ring(options.folder / "large", 2, 1) as (machines, ring):
        machines.limit_rate(1, options.megabits)
        figures = ring.run_steps(2, options.large)
        difference = compare_bytes(machines, ring.run_steps(2, 0))  # once more: the listener was done before the caller
    seconds = max(own["seconds"] for own in figures)
    share = 8 * options.large / seconds / (options.megabits * 1e6)
    name = f"{options.large:,} bytes each way at {options.megabits:g} Mbit/s"
    yield [f"{name}: share of the rate", f"{100 * share:.0f} % ({seconds:.2f} s)", "80 %"]
    yield [f"{name}: processor time", f"{max(own['processor_seconds'] for own in figures):.2f} s an owner", None]
    yield [f"{name}: reported bytes against the interfaces'", difference, "10 %"]


def measure_cuts(options: Options) -> Rows:
    """Measure when an owner says that it waits, and when the exchange ends after the link has returned."""
    with start_ring(options.folder / "cut", 2, 1) as (machines, ring):
        for until, seconds in enumerate(options.cuts, start=2):
            machines.cut(1)
            begun, name = time.perf_counter(), f"cut of {seconds:g} s"
            for k in range(2):
                ring.give_order(k, until, options.small)
            if seconds > 6:  # a shorter wait is not told
                line = ring.read_answer(1)["line"].partition(": ")[2]
                yield [f"{name}: until '{line}'", f"{time.perf_counter() - begun:.1f} s", None]
            time.sleep(max(0, begun + seconds - time.perf_counter()))
            machines.join(1)
            begun = time.perf_counter()
            for k in range(2):
                ring.read_figures(k)
            yield [f"{name}: from its end until work goes on", f"{time.perf_counter() - begun:.1f} s", None]


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Print a row for each figure."""
    if not can_make_namespaces():
        raise UsageError("this benchmark makes network namespaces: run it as root on Linux, with iproute2 installed.")
    measures = {"small": measure_small, "large": measure_large, "cut": measure_cuts}
    rows = (row for part in PARTS if part in options.parts for row in measures[part](options))
    yield Table(["measured", "figure", "aim"], rows)


if __name__ == "__main__":
    raise SystemExit(main())
