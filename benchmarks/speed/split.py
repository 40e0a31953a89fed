"""What does a network in two stages on two processes gain over the whole one on one thread?

    python -m benchmarks.speed.split                 a table: samples a second, memory, waiting, for each schedule
    python -m benchmarks.speed.split --quick

Sides take turns, ratios are medians over the turns. The bound is M sum / ((M - 1) max + sum) of the stages'
multiplications, which is S (1 - bubble) where they are equal; 'formula' is bubble = (S - 1) / (S - 1 + M), 'waits' the
share of a step that a stage is in no forward or backward pass, 'memory' what a process holds at most above what it
holds after its imports, the larger one of two.

Legend: S stages, M microbatches.
"""

from __future__ import annotations

import contextlib
import os
import statistics
import time
from collections.abc import Callable
from functools import partial
from typing import Any

import torch

from decentralized.benchmarks.common import (
    Probe,
    Stopwatch,
    find_free_port,
    machine,
    median_ratio,
    peak_memory,
    take_turns,
    together,
)
from decentralized.benchmarks.harness import POSITIVE, OwnOptions, Report, benchmark, option
from decentralized.benchmarks.tables import Table
from decentralized.data.core.batches import Batches, Samples
from decentralized.networks import load_model
from decentralized.workers.engines.engine import Engine
from decentralized.workers.engines.row_layout import RowLayout
from decentralized.workers.optimizers import SGD
from decentralized.workers.parallel import distributed
from decentralized.workers.parallel.stages import bubble, cut, speedup
from decentralized.workers.worker_vision import Fleet

SHAPE = (3, 32, 32)
STAGES = 2
LR = 0.01
WIDTHS = (12, 6, 4, 11, 7, 7, 7, 9, 11, 9)
HEADS = ("model", "sched.", "M", "samples/s", "ratio", "bound", "waits", "formula", "memory MiB", "share")


class Options(OwnOptions):
    models: tuple[str, ...] = option(("cnn", "resnet18", "mlp_deep"), "networks")
    microbatches: tuple[int, ...] = option((1, 2, 4, 8), "parts of a batch", POSITIVE)
    batch_size: int = option(64, "samples of a step", POSITIVE)
    steps: int = option(5, "of a turn", POSITIVE)
    repeats: int = option(5, "turns", POSITIVE)
    quick: bool = option(False, "the CNN, few steps")
    out: str | None = option(None, "a file for the figures", flag="--json")


def build(
    name: str, batch: int, threads: int, schedule: str, parts: int, rank: int = 0, port: int = 0
) -> Callable[[int], dict[str, float]]:
    """One worker that trains the network, whole on so many threads, or (``schedule``) the stage of a process; a
    function of the steps to make."""
    if schedule:
        from torch.distributed.pipelining import PipelineStage

        from decentralized.workers.parallel.pipeline import PipelineFleet
    before = peak_memory(torch.device("cpu"))
    generator = torch.Generator().manual_seed(0)
    images = torch.randint(256, (4 * batch, *SHAPE), dtype=torch.uint8, generator=generator)
    half_C = torch.full((3,), 0.5)
    samples = Samples(images, torch.arange(4 * batch) % 10, half_C, half_C, channels_last=True)
    batches, device = Batches([torch.arange(4 * batch)], batch, 0), torch.device("cpu")
    engine = Engine.on(device, load_model(name, 10, SHAPE, seed=0), "threads", threads, True, parts=parts)
    rows = engine.rows([engine.model], torch.float32), samples, batches
    watch = Stopwatch(device)
    if schedule:
        places = {"RANK": rank, "WORLD_SIZE": STAGES, "MASTER_ADDR": "127.0.0.1", "MASTER_PORT": port}
        os.environ |= {key: str(value) for key, value in places.items()}
        distributed.join(device)
        for method in ("forward_one_chunk", "backward_one_chunk"):
            setattr(PipelineStage, method, timed(getattr(PipelineStage, method), watch))
        stages = cut(engine.model, engine.layout, SHAPE, STAGES)
        fleet: Fleet = PipelineFleet(engine, *rows, optimizer=SGD(0.9), stages=stages, schedule=schedule)
    else:
        fleet = Fleet(engine, *rows, optimizer=SGD(0.9))
    done = 0

    def measure(steps: int) -> dict[str, float]:
        nonlocal done
        busy, start = watch.seconds(), time.perf_counter()
        for _ in range(steps):
            fleet.step(torch.tensor([done]), LR)
            done += 1
        elapsed = time.perf_counter() - start
        return {
            "rate": steps * batch / elapsed,
            "waits": 1 - (watch.seconds() - busy) / elapsed,
            "memory": peak_memory(device) - before,
        }

    measure(2)
    return measure


def timed(method: Callable, watch: Stopwatch) -> Callable:
    """A method, its seconds counted."""

    def run(*arguments: Any, **options: Any) -> Any:
        with watch:
            return method(*arguments, **options)

    return run


def rows_of(name: str, options: Options) -> list[dict[str, Any]]:
    """A row of figures for the whole network on one and on two threads, and for each schedule."""
    settings = [("1 thr.", 1), ("2 thr.", 1), *((s, m) for s in ("gpipe", "1f1b") for m in options.microbatches)]
    settings = [(s, m) for s, m in settings if s != "1f1b" or m >= STAGES]
    sides: dict[tuple[str, int], Callable[[], list[Any]]] = {}
    with contextlib.ExitStack() as running:
        for schedule, parts in settings:
            if schedule.endswith("thr."):
                processes: list[tuple] = [(int(schedule[0]), "", int(schedule[0]))]
            else:
                port = find_free_port()
                processes = [(1, schedule, parts, rank, port) for rank in range(STAGES)]
            several = [running.enter_context(Probe(build, name, options.batch_size, *one)) for one in processes]
            for probe in several:
                probe.wait()
            sides[schedule, parts] = partial(together, several, options.steps)
        turns = take_turns(sides, options.repeats)
    rates = {setting: [min(p["rate"] for p in turn) for turn in turns[setting]] for setting in settings}
    memory = {setting: max(p["memory"] for turn in turns[setting] for p in turn) for setting in settings}
    whole, model = settings[0], load_model(name, 10, SHAPE, seed=0)
    costs = [stage.products for stage in cut(model, RowLayout(model), SHAPE, STAGES)]
    rows = []
    for setting in settings:
        schedule, parts = setting
        split = not schedule.endswith("thr.")
        rows.append({
            "model": name, "schedule": schedule, "microbatches": parts,
            "rate": statistics.median(rates[setting]),
            "ratio": median_ratio(rates[setting], rates[whole]),
            "bound": speedup(costs, parts) if split else None,
            "waits": statistics.median(p["waits"] for turn in turns[setting] for p in turn) if split else None,
            "bubble": bubble(STAGES, parts) if split else None,
            "memory": memory[setting],
            "memory_share": memory[setting] / memory[whole],
        })  # fmt: skip
    return rows


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Measure each network."""
    if options.quick:
        options.models, options.microbatches, options.steps, options.repeats = ("cnn",), (1, 4), 3, 3
    yield Table(HEADS, widths=WIDTHS)
    rows = []
    for name in options.models:
        for row in rows_of(name, options):
            rows.append(row)
            texts = [row["model"], row["schedule"], row["microbatches"], f"{row['rate']:.0f}", f"{row['ratio']:.2f}"]
            texts += [None if row[key] is None else f"{row[key]:.2f}" for key in ("bound", "waits", "bubble")]
            yield [*texts, f"{row['memory']:.0f}", f"{row['memory_share']:.2f}"]
    yield {"machine": machine(torch.device("cpu")), "rows": rows}


if __name__ == "__main__":
    raise SystemExit(main())
