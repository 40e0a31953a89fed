"""Private steps (DP-SGD) of a fleet, against its plain steps and against Opacus doing the same for one worker.

    python -m benchmarks.speed.privacy                          digits, 16 workers, MLP and CNN
    python -m benchmarks.speed.privacy --num_workers 64 --models mlp

All sides run in one process on one thread, on batches of 32, and take turns; the medians of the ratios of neighbouring
turns count, of the time of one worker's step. Without opacus (requirements/privacy.txt) its column stays empty.
"""

from __future__ import annotations

import copy
import warnings
from collections.abc import Callable

import torch
from torch.nn.functional import cross_entropy

from decentralized.benchmarks.common import median_ratio, spread, take_turns, time_calls
from decentralized.benchmarks.harness import POSITIVE, OwnOptions, Report, benchmark, option
from decentralized.benchmarks.settings import Changes
from decentralized.benchmarks.tables import Table
from decentralized.training.core.prepared_job import Job
from decentralized.training.setup.build import build
from decentralized.utils.args import Config


def fleet_steps(job: Job, steps: int) -> Callable[[], float]:
    """A function that makes so many steps of all workers, and returns the seconds of one of a worker."""
    fleet = job.make_fleet()

    def make_steps() -> None:
        for t in range(steps):
            fleet.step(torch.full((fleet.num_workers,), t), job.config.lr)

    return lambda: time_calls(make_steps) / steps / fleet.num_workers


def opacus_steps(job: Job, steps: int) -> Callable[[], float] | None:
    """The same of one worker by Opacus, on batches that are at hand already; None where it is not installed."""
    try:
        from opacus import GradSampleModule
        from opacus.optimizers import DPOptimizer
    except ImportError:
        return None
    config, size = job.config, int(job.batches.sizes_N[0])
    ids = job.batches.ids(torch.zeros(config.num_workers, dtype=torch.int64))[0, :size]
    inputs, targets = job.samples.plain(ids)
    model = GradSampleModule(copy.deepcopy(job.model))
    sgd = torch.optim.SGD(model.parameters(), config.lr, config.momentum, weight_decay=config.wd)
    optimizer = DPOptimizer(sgd, noise_multiplier=1.1, max_grad_norm=1.0, expected_batch_size=size)

    def make_step() -> None:
        optimizer.zero_grad()
        cross_entropy(model(inputs), targets).backward()
        optimizer.step()

    return lambda: time_calls(make_step, steps) / steps


class Options(OwnOptions):
    num_workers: int = option(16, "workers of the fleet")
    steps: int = option(30, "steps of a turn", POSITIVE)
    turns: int = option(5, "turns of each side", POSITIVE)
    models: tuple[str, ...] = option(("mlp", "cnn"), "networks")


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Let the sides of each network take turns."""
    warnings.simplefilter("ignore")  # of Opacus, on hooks
    yield Table(["network", "plain, ms", "private, ms", "Opacus, ms", "private / plain", "Opacus / private", "spread"])
    for model in options.models:
        common: Changes = dict(quiet=True, threads=1, model=model, num_workers=options.num_workers, partition="iid")
        plain, private = build(Config(**common)), build(Config(**common, dp_noise=1.1))
        sides = {"plain": fleet_steps(plain, options.steps), "private": fleet_steps(private, options.steps)}
        if theirs := opacus_steps(plain, options.steps):
            sides["opacus"] = theirs
        found = take_turns(sides, options.turns)
        cells = [f"{1e3 * min(found[name]):.2f}" if name in found else "-" for name in ("plain", "private", "opacus")]
        cells.append(f"{median_ratio(found['private'], found['plain']):.2f}")
        cells.append(f"{median_ratio(found['opacus'], found['private']):.2f}" if "opacus" in found else "-")
        yield [model, *cells, ", ".join(f"{spread(values):.0%}" for values in found.values())]


if __name__ == "__main__":
    raise SystemExit(main())
