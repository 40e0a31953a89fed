"""What a ledger costs: rounds of gossip with one, against the same rounds without.

    python -m benchmarks.applications.ledger                          CNN, 16 workers, 4 local steps and 1
    python -m benchmarks.applications.ledger --model mlp --rounds 50

Both sides run in one process with the machine's threads and take turns, a stretch of rounds each; the median of the
ratios of neighbouring turns counts. Evaluations and checkpoints, which both have alike, are left out; states that
the ledger keeps for replay are in.
"""

from __future__ import annotations

import statistics
from collections.abc import Callable
from functools import partial

from decentralized.benchmarks.common import median_ratio, spread, take_turns, time_calls
from decentralized.benchmarks.harness import POSITIVE, OwnOptions, Report, benchmark, option
from decentralized.benchmarks.tables import Table
from decentralized.training.setup.build import build
from decentralized.training.trainer import Trainer
from decentralized.utils.args import Config


class Options(OwnOptions):
    model: str = option("cnn", "network")
    workers: int = option(16, "N")
    local_steps: tuple[int, ...] = option((4, 1), "steps a round")
    rounds: int = option(10, "rounds of a turn", POSITIVE)
    turns: int = option(5, "turns of each side", POSITIVE)
    threads: int | None = option(None, "threads of both sides; by default one a core")


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Let both sides take turns with each number of local steps."""
    yield Table(["network", "workers", "local steps", "a round, ms", "with a ledger, ms", "cost (median)", "spread"])
    for steps in options.local_steps:
        sides = {name: stretch(name == "ledger", steps, options) for name in ("plain", "ledger")}
        plain, signed = take_turns(sides, options.turns).values()
        ms = [f"{1e3 * statistics.median_high(times) / options.rounds:.1f}" for times in (plain, signed)]
        cost = median_ratio(signed, plain) - 1
        yield [options.model, options.workers, steps, *ms, f"{cost:+.1%}", f"{spread(plain):.0%}"]


def stretch(with_ledger: bool, steps: int, options: Options) -> Callable[[], float]:
    """A function that trains the next rounds and says how long they took."""
    from decentralized.ledger.signing.observer import LedgerObserver  # needs requirements/ledger.txt

    folder = options.folder / f"{steps} {'ledger' if with_ledger else 'plain'}"
    config = Config(
        model=options.model, num_workers=options.workers, local_steps=steps, threads=options.threads, min_shard=5,
        epochs=1000.0, quiet=True, ledger=str(folder / "ledger") if with_ledger else None,
    )  # fmt: skip
    trainer = Trainer(build(config), folder / "run")
    trainer.observers = [LedgerObserver(trainer)] if with_ledger else []
    trainer.start()
    for observer in trainer.observers:
        observer.begin(trainer)
    events = trainer.protocol.run(trainer.fleet, trainer.job)

    def train_round() -> None:
        event = next(events)
        for observer in trainer.observers:
            observer.round(event)

    return partial(time_calls, train_round, options.rounds)


if __name__ == "__main__":
    raise SystemExit(main())
