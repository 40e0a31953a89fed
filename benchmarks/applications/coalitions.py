"""All coalitions of institutions as rows of one fleet, against the same coalitions one after the other.

    python -m benchmarks.applications.coalitions    digits, 6 institutions (63 coalitions), MLP and CNN
    python -m benchmarks.applications.coalitions --institutions 5 --rounds 4

Both sides run in one process with the machine's threads, take turns, and the median of the ratios of neighbouring turns
counts. Prints how far their models are apart too.
"""

from __future__ import annotations

from functools import partial

import torch

from decentralized.benchmarks.common import median_ratio, spread, take_turns, time_calls
from decentralized.benchmarks.harness import POSITIVE, OwnOptions, Report, benchmark, option
from decentralized.benchmarks.tables import Table
from decentralized.valuation.args import ValuationConfig
from decentralized.valuation.coalitions import all_coalitions, train_coalitions
from decentralized.valuation.study import build_job

HEAD = ("network", "coalitions", "together, s", "one by one, s", "ratio (median)", "spread", "largest difference")


class Options(OwnOptions):
    institutions: int = option(6, "N", POSITIVE)
    rounds: int = option(2, "rounds of federated averaging")
    turns: int = option(3, "turns of each side", POSITIVE)
    models: tuple[str, ...] = option(("mlp", "cnn"), "networks")
    threads: int | None = option(None, "threads of both sides; by default one a core")


def measure_row(model: str, options: Options) -> list[object]:
    """Let both sides take turns with one network."""
    config = ValuationConfig(
        quiet=True, model=model, num_workers=options.institutions, epochs=options.rounds, patience=0, min_shard=5,
        threads=options.threads,
    )  # fmt: skip
    job, coalitions, ends = build_job(config), all_coalitions(options.institutions), {}

    def train_together() -> None:
        ends["together"] = train_coalitions(job, coalitions).rows_CD

    def train_alone() -> None:
        ends["alone"] = torch.cat([train_coalitions(job, [members]).rows_CD for members in coalitions])

    sides = {"together": partial(time_calls, train_together), "alone": partial(time_calls, train_alone)}
    together, alone = take_turns(sides, options.turns).values()
    apart = float((ends["together"] - ends["alone"]).abs().max())
    seconds = [f"{min(together):.1f}", f"{min(alone):.1f}", f"{median_ratio(alone, together):.2f}"]
    return [model, len(coalitions), *seconds, f"{spread(together):.0%}, {spread(alone):.0%}", f"{apart:.1e}"]


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Measure each network."""
    yield Table(HEAD, (measure_row(model, options) for model in options.models))


if __name__ == "__main__":
    raise SystemExit(main())
