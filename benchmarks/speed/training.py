"""How fast the fleet trains, against the limit of the machine.

    python -m benchmarks.speed.training                         everything, a quarter of an hour on 2 cores
    python -m benchmarks.speed.training --quick                 a glance
    python -m benchmarks.speed.training --models cnn --workers 16 --seconds 10
    python -m benchmarks.speed.training --whole                 main.py as a user calls it, five minutes of it
    python -m benchmarks.speed.training --device cuda           16 workers against one model at 16 times the batch

The limit on a CPU: bare PyTorch loops of one model (data ready in memory, ``torch.optim.SGD``), a process
a core, one thread each. The fleet: rounds of one local step of all workers and one gossip on a ring, from
IID shards. Limit and fleet take turns in one run; ratios are medians over the turns. On a GPU the fleet is
compared with one model at the joint batch, and with a plain loop over N models.

A node-step is one SGD step of one worker on 32 samples.

Legend: N workers.
"""

from __future__ import annotations

import contextlib
import dataclasses
import statistics
from collections.abc import Callable, Generator, Sequence
from functools import partial
from typing import Any

import torch

from decentralized.benchmarks.common import (
    MIB,
    Probe,
    format_machine,
    machine,
    machine_memory,
    median_ratio,
    spread,
    take_turns,
    together,
)
from decentralized.benchmarks.harness import POSITIVE, OwnOptions, Report, benchmark, option
from decentralized.benchmarks.speed.bars import BARS, GPU_BARS, check_bars, describe
from decentralized.benchmarks.speed.training_probes import (
    BATCH,
    IMAGE_SHAPES,
    Setting,
    automatic,
    bare_loop,
    build_model,
    fleet_rounds,
)
from decentralized.benchmarks.speed.whole import BAR, QUICK, Size, describe_whole, measure_whole
from decentralized.benchmarks.tables import Table
from decentralized.utils.errors import UsageError
from decentralized.utils.process.machine import cores
from decentralized.workers.engines.row_layout import RowLayout

WORKERS = (4, 16, 64, 256, 1024)
MOST_WORKERS = {"mlp": 1024, "mlp_wide": 256, "cnn": 1024, "resnet18": 16}  # but for --workers
LAYOUTS = ("nchw", "channels_last")
ENGINES = ("threads", "loop", "graph")
EXECUTIONS = ("auto", "vmap/nchw", *(f"{engine}/{layout}" for engine in ENGINES for layout in LAYOUTS))
MATRICES = 4.5  # parameters, their mix, momentum, the copy that gossip is compared with; and gradients


class Options(OwnOptions):
    device: str = option("cpu", "cpu, cuda or cuda:K")
    models: tuple[str, ...] = option(None, "networks; by default all", names=IMAGE_SHAPES)
    workers: tuple[int, ...] | None = option(None, "fleet sizes; by default 4 to 1024, less for large models", POSITIVE)
    executions: tuple[str, ...] | None = option(None, "ENGINE/LAYOUT", names=EXECUTIONS)
    whole: bool = option(False, "main.py from start to plots, against bare loops; by default of the cnn")
    minutes: float = option(5.0, "that bare loops take for --whole", POSITIVE)
    threads: int = option(cores(), "of the fleet; by default one a core", POSITIVE)
    amp: bool = option(False, "time bfloat16 as well")
    augment: str = option("none", "the fleet's data", choices=("none", "crop", "crop_flip"))
    seconds: float = option(3.0, "that each side of a row is timed", POSITIVE)
    repeats: int = option(5, "turns that they are split into", POSITIVE)
    quick: bool = option(False, "small fleets, a fraction of a second each")
    out: str = option("results/benchmarks/training.json", "JSON file to write")

    @property
    def amps(self) -> tuple[bool, ...]:
        """For each precision that is timed, whether it is mixed."""
        return (False, True) if self.amp else (False,)


# ---- comparing ---------------------------------------------------------------------------------------


def sum_rates(probes: Sequence[Probe], seconds: float) -> float:
    """Return the node-steps a second of processes that run side by side."""
    return sum(answer["rate"] for answer in together(probes, seconds))


def measure_row(
    setting: Setting,
    num_workers: int,
    threads: int,
    limits: dict[str, list[Probe]],
    seconds: float,
    repeats: int,
) -> dict[str, Any]:
    """One line of the table: a fleet and its limits, taking turns. ``limits``: processes that run side by
    side, by the name of the ratio that they are the denominator of."""
    turn = seconds / repeats
    with Probe(fleet_rounds, setting, num_workers, threads) as fleet:
        fleet.wait()
        sides: dict[str, Callable] = {name: partial(sum_rates, probes, turn) for name, probes in limits.items()}
        turns = take_turns({**sides, "fleet": lambda: fleet(turn)}, repeats, enough=4 * seconds)
    answers = turns["fleet"]
    rates = [a["rate"] for a in answers]

    def middle(value: Callable[[dict], float]) -> float:
        return statistics.median(value(a) for a in answers)

    return {
        "model": setting.model,
        "workers": num_workers,
        "execution": f"{setting.engine} {setting.layout}",
        "channels_last": setting.channels_last,
        "amp": setting.amp,
        "node_steps_per_second": statistics.median(rates),
        **{f"ratio_{name}": median_ratio(rates, turns[name]) for name in limits},
        "gossip_share": middle(lambda a: a["gossip_seconds"] / a["round_seconds"]),
        "gossip_us_per_worker": 1e6 * middle(lambda a: a["gossip_seconds"]) / num_workers,
        "gossip_gb_per_second": 1e-9 * middle(lambda a: a["gossip_bytes"] / a["gossip_seconds"]),
        "copy_gb_per_second": 1e-9 * middle(lambda a: a["copy_bytes"] / a["copy_seconds"]),
        "gossip_in_copies": middle(lambda a: a["gossip_seconds"] / a["copy_seconds"]),
        "matrix_mib": answers[0]["copy_bytes"] / 2 / MIB,
        "peak_memory_mib": answers[0]["peak_memory"],
        "memory_before_fleet_mib": answers[0]["memory_before"],
        "spread": spread(rates),
        "turns": {**{name: turns[name] for name in limits}, "fleet": rates},
    }


def compare_on_cpu(options: Options, model: str, record: dict[str, Any]) -> Report:
    """Yield all rows of one model against bare processes, one a core, and add them to ``record``."""
    base, plain = Setting(model, "cpu", augmentation=options.augment), Setting(model, "cpu")
    layouts = (False, True) if has_convolutions(model) else (False,)
    bare = [Setting(model, "cpu", channels_last=layout, amp=amp) for amp in options.amps for layout in layouts]
    with contextlib.ExitStack() as running:
        limits = {one: [running.enter_context(Probe(bare_loop, one)) for _ in range(options.threads)] for one in bare}
        for setting, probes in limits.items():
            record["limits"].append(limit := measure_limit(setting, probes, options.seconds, options.repeats))
            yield LIMIT.format(**limit)
        for num_workers in (yield from choose_worker_counts(options, model)):
            for setting in executions(options, base, num_workers):
                sides = {"limit": limits[setting.bare()]}
                if setting.bare() != plain:
                    sides["plain"] = limits[plain]
                row = measure_row(setting, num_workers, options.threads, sides, options.seconds, options.repeats)
                row.setdefault("ratio_plain", row["ratio_limit"])
                record["rows"].append(row)
                yield [text(row) for _, text in COLUMNS.values()]


def compare_on_gpu(options: Options, model: str, record: dict[str, Any]) -> Report:
    """Yield all rows of one model against one model at batch 32 N, and against a plain loop over N models."""
    base = Setting(model, options.device, augmentation=options.augment)
    for num_workers in (yield from choose_worker_counts(options, model)):
        for setting in executions(options, base, num_workers):
            bare = setting.bare()
            with (
                Probe(bare_loop, bare, 1, BATCH * num_workers) as joint,
                Probe(bare_loop, bare, num_workers) as loop,
            ):
                sides = {"limit": [joint], "plain": [loop]}
                row = measure_row(setting, num_workers, options.threads, sides, options.seconds, options.repeats)
                row["peak_memory_joint_mib"] = joint(0.0)["peak_memory"]
                row["peak_memory_loop_mib"] = loop(0.0)["peak_memory"]
            record["rows"].append(row)
            yield [text(row) for _, text in COLUMNS.values()]


def measure_limit(setting: Setting, probes: list[Probe], seconds: float, repeats: int) -> dict[str, Any]:
    """The machine's limit: one bare process alone, and one a core side by side, taking turns."""
    turn = seconds / repeats
    sides = {"alone": lambda: probes[0](turn)["rate"], "together": lambda: sum_rates(probes, turn)}
    alone, side_by_side = map(statistics.median, take_turns(sides, repeats).values())
    return {
        "model": setting.model,
        "layout": setting.layout,
        "processes": len(probes),
        "one_process": alone,
        "limit": side_by_side,
    }


# ---- the command -------------------------------------------------------------------------------------


def has_convolutions(model: str) -> bool:
    """Whether the memory layout matters."""
    return any(p.dim() == 4 for p in build_model(model).parameters())


def executions(options: Options, base: Setting, num_workers: int) -> list[Setting]:
    """The settings to time: those of --executions, or those that make sense for the model."""
    engines = ["threads"] if base.device == "cpu" else ["graph", "loop"]
    layouts = LAYOUTS if has_convolutions(base.model) else LAYOUTS[:1]
    names = list(options.executions or (f"{engine}/{layout}" for engine in engines for layout in layouts))
    if not options.executions and (base.device != "cpu" or len(layouts) == 1):
        names.insert(0, "vmap/nchw")
    settings = []
    for amp in options.amps:
        for name in names:
            engine, _, layout = name.partition("/")
            setting = dataclasses.replace(base, engine=engine, channels_last=layout == "channels_last", amp=amp)
            if engine == "auto":
                with Probe(automatic, setting, num_workers, options.threads) as probe:
                    setting = probe()
            settings.append(setting)
    return settings


def choose_worker_counts(options: Options, model: str) -> Generator[str, None, list[int]]:
    """Return the fleet sizes to time: those that were asked for, or the usual ones. Yield a line for each that does not
    fit."""
    counts = options.workers or ([16] if options.device != "cpu" else [n for n in WORKERS if n <= MOST_WORKERS[model]])
    row_mib = 4 * RowLayout(build_model(model)).D / MIB
    room = 0.7 * machine_memory(torch.device(options.device))
    for n in counts:
        if MATRICES * n * row_mib > room:
            yield f"{model}, N = {n}: skipped, {MATRICES * n * row_mib:.0f} MiB do not fit in this machine"
    return [n for n in counts if MATRICES * n * row_mib <= room]


COLUMNS = {
    "model": (9, lambda r: r["model"]),
    "N": (5, lambda r: r["workers"]),
    "execution": (26, lambda r: r["execution"]),
    "steps/s": (8, lambda r: f"{r['node_steps_per_second']:.1f}"),
    "/limit": (7, lambda r: f"{r['ratio_limit']:.2f}"),
    "/plain": (7, lambda r: f"{r['ratio_plain']:.2f}"),
    "spread": (6, lambda r: f"{r['spread']:.0%}"),
    "gossip": (7, lambda r: f"{r['gossip_share']:.1%}"),
    "us/worker": (9, lambda r: f"{r['gossip_us_per_worker']:.1f}"),
    "GB/s": (6, lambda r: f"{r['gossip_gb_per_second']:.1f}"),
    "copy GB/s": (9, lambda r: f"{r['copy_gb_per_second']:.1f}"),
    "copies": (6, lambda r: f"{r['gossip_in_copies']:.1f}"),
    "peak MiB": (8, lambda r: f"{r['peak_memory_mib']:.0f}"),
}
LIMIT = (
    "limit of {model}, {layout}: {one_process:.1f} node-steps/s in one process, {limit:.1f} in {processes} side by side"
)
LEGEND = """
steps/s    node-steps a second, gossip included; spread: (largest - smallest) / median of the turns
/limit     over {limit}
/plain     over {plain}
gossip     share of a round; us/worker: its time over N; GB/s: bytes it reads and writes a second
copies     gossip's time over that of a plain copy of the fleet's matrix on as many threads
peak MiB   {peak}
"""
MEANING = {
    "cpu": {
        "limit": "bare processes, one a thread of the fleet, in the same layout and precision",
        "plain": "the same processes in nchw and float32",
        "peak": "resident in the fleet's process, PyTorch itself included",
    },
    "cuda": {
        "limit": "one bare model at batch 32 N, in the same layout and precision",
        "plain": "a bare loop over N models, in the same layout and precision",
        "peak": "allocated on the GPU by the fleet's process",
    },
}


def complete_options(options: Options) -> None:
    """Set the options that follow from others, and refuse those that do not go together."""
    if options.quick:
        options.seconds, options.repeats, options.workers = 0.2, 2, options.workers or (2 if options.whole else 4,)
    if options.whole and (options.device != "cpu" or set(options.models or ()) & {"mlp", "mlp_wide"}):
        raise UsageError("--whole trains a network for colour pictures on a CPU: leave out --device, --models mlp.")
    options.models = options.models or (("cnn",) if options.whole else tuple(IMAGE_SHAPES))
    if options.device.partition(":")[0] not in MEANING:
        raise UsageError(f"unknown device '{options.device}': use cpu, cuda or cuda:K.")
    if options.device != "cpu" and (torch.device(options.device).index or 0) >= torch.cuda.device_count():
        raise UsageError(f"device '{options.device}' is not there: use --device cpu.")


def report_whole(options: Options) -> Report:
    """Time main.py against bare loops."""
    size = QUICK if options.quick else Size(options.minutes)
    if options.workers:
        size = dataclasses.replace(size, workers=options.workers[0])
    rows = []
    for model in options.models:
        for amp in options.amps:
            rows.append(measure_whole(model, size, options.threads, amp))
            yield describe_whole(rows[-1])
    yield {"machine": machine(torch.device("cpu")), "settings": options.list_values(), "bar": BAR, "rows": rows}
    yield options.out


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Time the fleets of each network, and hold them against their bars."""
    complete_options(options)
    if options.whole:
        yield from report_whole(options)
        return
    device = torch.device(options.device)
    compare = compare_on_cpu if device.type == "cpu" else compare_on_gpu
    record: dict[str, Any] = {"machine": machine(device), "settings": options.list_values(), "limits": [], "rows": []}
    yield format_machine(record["machine"])
    yield LEGEND.format(**MEANING[device.type])
    yield Table(list(COLUMNS), widths=[width for width, _ in COLUMNS.values()])
    for model in options.models:
        yield from compare(options, model, record)
    record["bars"] = check_bars(record["rows"], BARS if device.type == "cpu" else GPU_BARS)
    if options.amp and device.type == "cpu" and not record["machine"]["fast_bf16"]:
        yield "\nthis processor has no bf16 instructions: the bar of --amp does not apply"
        record["bars"] = [c for c in record["bars"] if "bf16" not in c["execution"]]
    yield "\n" + "\n".join(describe(check) for check in record["bars"])
    yield record
    yield f"\n{options.out}"


if __name__ == "__main__":
    raise SystemExit(main())
