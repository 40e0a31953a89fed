"""What a round of each algorithm costs, against a round of gossip.

    python -m benchmarks.speed.rounds                                     16 workers, CNN on the digits
    python -m benchmarks.speed.rounds --image_size 32 --turns 7           the same on 32 x 32 pixels
    python -m benchmarks.speed.rounds --model mlp --num_workers 256       many short rows
    python -m benchmarks.speed.rounds --long                              does a round cost more after 10,000 others?

Every algorithm and gossip take turns, a few rounds each, in one process; the median over turns of the ratio within a
turn counts. Averaging by servers and over local epochs is compared a local step: a round has others' number of them.
With --long every protocol trains 256 workers for 100, 1,000 and 10,000 rounds instead, without the gradients, and what
the last rounds of each run cost is compared: ten minutes. Further flags are those of main.py.
"""

from __future__ import annotations

import dataclasses
import time
import warnings
from collections.abc import Callable

from decentralized.benchmarks.common import median_ratio, spread, take_warm_turns
from decentralized.benchmarks.harness import POSITIVE, FurtherOptions, Report, benchmark, option
from decentralized.benchmarks.settings import ALGORITHMS, Changes
from decentralized.benchmarks.speed.rounds_long import LENGTHS, report_lengths
from decentralized.benchmarks.tables import Table
from decentralized.training.protocols import load_protocol
from decentralized.training.setup.build import build
from decentralized.utils.args import Config

LEFT_OUT = ("DiLoCo, 10 steps", "alone", "gossip")
MORE: dict[str, Changes] = {
    "DiLoCo, 1 step": {"protocol": "diloco"},
    "CHOCO, a bit each": {"protocol": "choco", "compression": "sign"},
    "CHOCO, random 5 %": {"protocol": "choco", "compression": "random_k"},
}


def rounds_of(base: Config, changes: Changes, rounds: int) -> Callable[[], float]:
    """A function that makes so many rounds, and returns the seconds of a local step of all workers."""
    config = dataclasses.replace(base, **changes)
    job = build(config)
    protocol, fleet = load_protocol(config), job.make_fleet()
    protocol.check(job)
    events = protocol.run(fleet, job)

    def turn() -> float:
        samples, start = 0, time.perf_counter()
        for _ in range(rounds):
            samples += next(events).samples
        return (time.perf_counter() - start) / samples

    return turn


class Options(FurtherOptions):
    turns: int = option(9, "turns of each side", POSITIVE)
    rounds: int = option(6, "rounds a turn", POSITIVE)
    long: tuple[int, ...] | None = option(
        None, "compare runs of so many rounds; without a number 100 1000 10000", (lambda n: n >= 2, "2 or more"),
        nargs="*",
    )  # fmt: skip


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Compare each algorithm with gossip, or long runs with short ones."""
    warnings.simplefilter("ignore")
    if options.long is not None:
        base = options.parse_further(Config, "--num_workers", "256", "--partition", "iid", "--quiet")
        yield from report_lengths(base, options.long or LENGTHS)
        return
    base = options.parse_further(Config, "--num_workers", "16", "--epochs", "4000", "--partition", "iid", "--quiet")
    gossip = rounds_of(base, ALGORITHMS["gossip"], options.rounds)
    yield Table(["algorithm", "a round, over gossip's", "spread of gossip's"])
    for name, changes in (ALGORITHMS | MORE).items():
        if name not in LEFT_OUT:
            times = take_warm_turns({"gossip": gossip, name: rounds_of(base, changes, options.rounds)}, options.turns)
            yield [name, f"{median_ratio(times[name], times['gossip']):.3f}", f"{spread(times['gossip']):.0%}"]


if __name__ == "__main__":
    raise SystemExit(main())
