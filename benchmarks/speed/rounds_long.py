"""Whether a run slows down or grows as it goes on: the long runs of ``python -m benchmarks.speed.rounds --long``.

A run is trained by the trainer, with its records, evaluations and checkpoints, but local steps only choose their
samples, and the network is as small as can be: what is left of a round is what could grow.
"""

from __future__ import annotations

import dataclasses
import itertools
import tempfile
import time
import warnings
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import torch
from torch import Tensor, nn

from decentralized.benchmarks.common import Probe, peak_memory
from decentralized.benchmarks.harness import Report
from decentralized.benchmarks.tables import Table
from decentralized.training.measuring.observers import Observer
from decentralized.training.protocols import Round, load_protocol
from decentralized.training.setup.build import build, change_length
from decentralized.training.trainer import Trainer
from decentralized.utils.args import Config
from decentralized.utils.registry import PROTOCOLS
from decentralized.utils.user_code import allow

LENGTHS = (100, 1_000, 10_000)
EVERY = 25  # rounds an evaluation: alike in all runs, as what was not used for long is no longer in the cache
LAST = 4  # evaluations that are measured, and the rounds between them
NETWORK = f"{__file__}:smallest"
NEEDED: dict[str, dict[str, Any]] = {
    "relay": {"mode": "tree"}, "pushsum": {"mode": "exponential"}, "fedavg": {"fraction_fit": 0.5},
    "chained": {"chain_order": "random"}, "fedasync": {"speed_spread": 0.5}, "choco": {"compression": "sign"},
}  # fmt: skip


@dataclasses.dataclass(frozen=True)
class Cost:
    """Milliseconds of processor time of planning a round, of the whole round without its gradients, and of an
    evaluation: the least at the end of a run, as others on the machine only add to it. ``memory``: MiB that the process
    held at most."""

    plan: float
    round: float
    evaluation: float
    memory: float


def smallest(outputs: int, shape: tuple[int, ...]) -> nn.Module:
    """The network of these runs: a linear layer."""
    return nn.Sequential(nn.AdaptiveAvgPool2d(2), nn.Flatten(), nn.Linear(4 * shape[0], outputs))


class Clock(Observer):
    """Seconds of processor time at the end of each round."""

    def __init__(self) -> None:
        self.times: list[float] = []

    def round(self, event: Round) -> None:
        self.times.append(time.process_time())


def cost_of(config: Config, rounds: int) -> Cost:
    """What the last rounds of a run of so many cost."""
    warnings.simplefilter("ignore")
    allow(NETWORK)
    job, protocol = build(dataclasses.replace(config, model=NETWORK, epochs=1000.0)), load_protocol(config)
    job = change_length(job, 1000.0 * (rounds + 1) / protocol.rounds(job), ())
    job.config = dataclasses.replace(job.config, max_rounds=rounds, eval_every=EVERY)
    protocol.check(job)
    spent: dict[str, list[float]] = {"plan": [], "evaluation": []}

    def timed(what: str, function: Callable[..., Any]) -> Callable[..., Any]:
        def call(*arguments: Any, **options: Any) -> Any:
            start = time.process_time()
            result = function(*arguments, **options)
            spent[what].append(1000 * (time.process_time() - start))
            return result

        return call

    with tempfile.TemporaryDirectory() as folder:
        trainer = Trainer(job, Path(folder))
        fleet, none_R = trainer.fleet, torch.zeros(trainer.fleet.num_rows)

        def step(steps_N: Tensor, lr: float, workers: list[int] | None = None) -> Tensor:
            fleet.schedule(steps_N)
            return none_R

        fleet.step = step  # type: ignore[method-assign]
        trainer.protocol.plan = timed("plan", trainer.protocol.plan)  # type: ignore[method-assign]
        trainer._evaluate = timed("evaluation", trainer._evaluate)  # type: ignore[method-assign]
        trainer.observers.append(clock := Clock())
        trainer.train()
    passed = [1000 * (after - before) for before, after in itertools.pairwise(clock.times)]
    plan, whole = min(spent["plan"][-LAST * EVERY :]), min(passed[-LAST * EVERY :])
    return Cost(plan, whole, min(spent["evaluation"][-LAST:]), peak_memory(torch.device("cpu")))


def in_own_process(config: Config, rounds: int) -> Cost:
    """:func:`cost_of` a run, whose memory is that of nothing else."""
    with Probe(_measure, config, rounds) as probe:
        return probe()


def _measure(config: Config, rounds: int) -> Callable[[], Cost]:
    return lambda: cost_of(config, rounds)


def report_lengths(base: Config, lengths: Sequence[int]) -> Report:
    """Yield the table: figures of the shortest run, and how many times as large those of longer ones are."""
    yield Table(
        ["protocol", "planning a round, ms", "a round without gradients, ms", "an evaluation, ms", "memory, MiB"]
    )
    for name in filter(lambda name: load_protocol(name).has_steps, PROTOCOLS):
        config = dataclasses.replace(base, protocol=name, **NEEDED.get(name, {}))
        costs = [dataclasses.astuple(in_own_process(config, rounds)) for rounds in lengths]
        cells = [
            f"{first:.3g}" + "".join(f", x {other / first:.2f}" for other in longer)
            for first, *longer in zip(*costs, strict=True)
        ]
        yield [name, *cells]
