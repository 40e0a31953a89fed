"""Does the rule that picks a run's execution pick well? (``--engine auto``; ``workers/tuning.py``)

    python -m benchmarks.speed.rule            a table: what the rule takes, against the fastest of all candidates
    python -m benchmarks.speed.rule --quick

Every candidate trains the same fleet on a ring, gossip included; they take turns in one run, and ratios are
medians over the turns. The rule reads shapes and never a clock, so on another kind of machine it may be
wrong: this command tells by how much.

Legend: N workers.
"""

from __future__ import annotations

import contextlib
import dataclasses
import statistics
from functools import partial
from typing import Any

import torch

from decentralized.benchmarks.common import Probe, machine, median_ratio, take_turns
from decentralized.benchmarks.harness import POSITIVE, OwnOptions, Report, benchmark, option
from decentralized.benchmarks.speed.training_probes import IMAGE_SHAPES, Setting, automatic, build_model, fleet_rounds
from decentralized.benchmarks.tables import Table
from decentralized.utils.process.machine import cores
from decentralized.workers.tuning import splits

WORKERS = (1, 4, 8, 64)
PARTS_GAIN = 1.3  # that cutting batches, where the rule does so, is worth with one worker on two cores
GOOD = 0.8  # of the fastest candidate: what lies above is within what single runs differ by
WIDTHS = (12, 5, 24, 24, 10)


class Options(OwnOptions):
    device: str = option("cpu", "cpu, cuda or cuda:K")
    models: tuple[str, ...] = option(tuple(IMAGE_SHAPES), "networks", choices=IMAGE_SHAPES)
    workers: tuple[int, ...] = option(WORKERS, "fleet sizes", POSITIVE)
    threads: int = option(cores(), "of the fleet; by default one a core", POSITIVE)
    seconds: float = option(2.0, "that each candidate is timed")
    repeats: int = option(5, "turns that they are split into", POSITIVE)
    quick: bool = option(False, "one small fleet, a fraction of a second each")
    out: str = option("results/benchmarks/rule.json", "JSON file to write")


def candidates(model: str, device: str, num_workers: int, threads: int) -> list[Setting]:
    """All executions that a run with this model may have: with fewer workers than threads, batches in parts too."""
    convolutions = any(p.dim() == 4 for p in build_model(model).parameters())
    engines = ["graph", "loop"] if device != "cpu" else ["threads"]
    settings = [Setting(model, device, engine, layout) for engine in engines for layout in ({convolutions, False})]
    parts = threads // num_workers
    if device == "cpu" and parts > 1 and splits(build_model(model)):
        settings += [dataclasses.replace(s, parts=parts) for s in settings]
    return settings if convolutions else [*settings, Setting(model, device, "vmap")]


def measure(model: str, num_workers: int, options: Options) -> dict[str, Any]:
    """Node-steps a second of each candidate, and how the rule's choice compares with the fastest."""
    settings = candidates(model, options.device, num_workers, options.threads)
    with Probe(automatic, Setting(model, options.device), num_workers, options.threads) as probe:
        chosen = name_of(probe())
    with contextlib.ExitStack() as running:
        start = running.enter_context
        probes = {name_of(s): start(Probe(fleet_rounds, s, num_workers, options.threads)) for s in settings}
        for probe in probes.values():
            probe.wait()
        sides = {name: partial(probe, options.seconds / options.repeats) for name, probe in probes.items()}
        turns = {name: [a["rate"] for a in answers] for name, answers in take_turns(sides, options.repeats).items()}
    fastest = max(turns, key=lambda name: statistics.median(turns[name]))
    whole = chosen.removesuffix(f" {options.threads // num_workers} parts")
    return {
        "model": model,
        "workers": num_workers,
        "rule": chosen,
        "fastest": fastest,
        "ratio": median_ratio(turns[chosen], turns[fastest]),
        "parts_gain": median_ratio(turns[chosen], turns[whole]) if whole != chosen else None,
        "rates": {name: statistics.median(values) for name, values in turns.items()},
    }


def name_of(setting: Setting) -> str:
    """An execution, for people."""
    return f"{setting.engine} {setting.layout}"


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Hold the rule's choice for each network and fleet size against the fastest candidate."""
    if options.quick:
        options.models, options.workers, options.seconds, options.repeats = ("mlp", "cnn"), (4,), 0.2, 2
    rows = []
    yield Table(["model", "N", "the rule takes", "the fastest is", "ratio"], widths=WIDTHS)
    for model in options.models:
        for num_workers in options.workers:
            rows.append(row := measure(model, num_workers, options))
            yield [model, num_workers, row["rule"], row["fastest"], f"{row['ratio']:.2f}"]
    yield f"\n{sum(row['ratio'] >= GOOD for row in rows)} of {len(rows)} choices reach {GOOD} of the fastest"
    for row in rows:
        if row["parts_gain"] is not None:
            verdict = "ok" if row["parts_gain"] >= PARTS_GAIN else "missed"
            yield f"{verdict}: {row['model']} N={row['workers']}, parts are {row['parts_gain']:.2f} x whole batches"
    yield {"machine": machine(torch.device(options.device)), "rows": rows}
    yield options.out


if __name__ == "__main__":
    raise SystemExit(main())
