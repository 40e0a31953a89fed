"""Walks side by side against one walk: hops a second of ``python -m homogeneous`` while an agent learns.

    python -m benchmarks.applications.homogeneous                     digits, MLP and CNN, 8 walks against 1
    python -m benchmarks.applications.homogeneous --side_by_side 16 --turns 9

Both sides have the machine's threads, take turns, and the median of the ratios of neighbouring turns counts. Every
walk goes round the nodes; a hop is an epoch on a node's samples and the measuring after it. Exit code 1 where a bar
is missed.
"""

from __future__ import annotations

import time
from collections.abc import Callable

from decentralized.benchmarks.common import median_ratio, spread, take_warm_turns
from decentralized.benchmarks.harness import POSITIVE, Ended, OwnOptions, Report, benchmark, option
from decentralized.benchmarks.tables import Table
from decentralized.homogeneous.args import WalkConfig
from decentralized.homogeneous.world import World

BARS = {"mlp": 4.0, "cnn": 1.7}


def hops_a_second(world: World, count: int, hops: int) -> Callable[[], float]:
    """A function that makes so many hops of so many walks, and returns hops a second of them together."""
    walking, N, first = world.walks(count), world.num_nodes, [0]

    def measure() -> float:
        walking.start(range(count), [1000 * first[0] + m for m in range(count)])
        first[0] += 1
        start = time.perf_counter()
        for hop in range(hops):
            walking.go(range(count), [(hop + m) % N for m in range(count)])
        return count * hops / (time.perf_counter() - start)

    return measure


class Options(OwnOptions):
    side_by_side: int = option(8, "walks in one fleet", POSITIVE)
    turns: int = option(5, "turns of each side", POSITIVE)
    hops: int = option(12, "hops of a turn", POSITIVE)
    models: tuple[str, ...] = option(tuple(BARS), "networks")
    threads: int | None = option(None, "threads of both sides; by default one a core")


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Let both sides take turns with each network."""
    is_missed, counts = False, {"many": options.side_by_side, "one": 1}
    yield Table(["network", f"{counts['many']} walks, hops/s", "one walk, hops/s", "ratio (median)", "bar", "spread"])
    for model in options.models:
        world = World.of(WalkConfig(quiet=True, model=model, threads=options.threads))
        sides = {name: hops_a_second(world, count, options.hops) for name, count in counts.items()}
        many, one = take_warm_turns(sides, options.turns).values()
        ratio, bar = median_ratio(many, one), BARS.get(model)
        is_missed |= bar is not None and ratio < bar
        noise = f"{spread(many):.0%}, {spread(one):.0%}"
        yield [model, f"{max(many):.1f}", f"{max(one):.1f}", f"{ratio:.2f}", bar or "", noise]
    if is_missed:
        raise Ended(1)


if __name__ == "__main__":
    raise SystemExit(main())
