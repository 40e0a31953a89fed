"""What values cost against the number of institutions: seconds of the truth, and of each method that comes near it.

    python -m benchmarks.applications.institutions                    digits, 2 .. 12 institutions
    python -m benchmarks.applications.institutions --most 18 --enough 60 --valuations ddval knn_game

The truth trains 2^N - 1 coalitions. What took more than ``--enough`` seconds is not measured for more institutions: a
method ends there, the truth goes on with as many seconds a coalition. (All institutions together have the same samples
whatever N is, so coalitions cost about the same.) Methods start from the model of all, whose training is given beside
them. Further flags are those of python -m valuation. The table is markdown.
"""

from __future__ import annotations

import dataclasses
import sys
import time
from pathlib import Path
from typing import Any

from decentralized.benchmarks.applications.valuation_plots import plot_institutions
from decentralized.benchmarks.harness import FurtherOptions, Report, benchmark, option
from decentralized.benchmarks.tables import Table
from decentralized.training.core.prepared_job import Job
from decentralized.utils.process.progress import ignored
from decentralized.utils.registry import VALUATIONS
from decentralized.valuation.args import MOST_EXACT, ValuationConfig
from decentralized.valuation.coalitions import all_coalitions
from decentralized.valuation.institutions import empty_utility, institution_tests
from decentralized.valuation.methods import Study, why_not
from decentralized.valuation.study import build_job, time_method, train_together
from decentralized.valuation.truth import trained

DEFAULTS = ("--partition", "iid")
FREE = ("equal", "size", "leave_one_out")  # they cost nothing, or what the truth does


class Options(FurtherOptions):
    most: int = option(12, "institutions: from 2 to so many", (lambda n: n >= 2, "2 or more"))
    enough: float = option(20.0, "seconds; what took more is measured no further")
    out: str = option("results/benchmarks/institutions.json", "record; a plot goes beside it")


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Measure the costs, and draw them."""
    config = options.parse_further(ValuationConfig, *DEFAULTS)
    record = {"settings": config.changing_results(), **measured(config, options.most, options.enough, options.folder)}
    yield from report_table(record)
    yield record
    if config.plots:
        plot_institutions(options.out, Path(options.out).with_suffix(".png"))


def measured(config: ValuationConfig, most: int, enough: float, folder: Path) -> dict[str, Any]:
    """Seconds for 2 .. ``most`` institutions: of the model of all, of the truth, and of each method; None where they
    were not measured. ``by_count``: those of the truth, where it was not, by the number of coalitions."""
    counts = list(range(2, most + 1))
    names = config.valuations or [name for name in VALUATIONS if name not in FREE]
    all_of_them, by_count = [], []
    truth: list[Any] = []  # seconds, or None
    methods: dict[str, list[float | None]] = {name: [] for name in names}
    first, _ = studied(config, 2)
    for name in names:
        if not why_not(name, first.job, False):
            time_method(name, first)  # what is loaded once is not counted
    for N in counts:
        study, training = studied(config, N)
        job = study.job
        all_of_them.append(training)
        affordable = N <= MOST_EXACT and (not truth or truth[-1] is not None and truth[-1] <= enough)
        truth.append(seconds_of_truth(job, study.tests, folder / f"{N}.jsonl") if affordable else None)
        last = max(i for i, took in enumerate(truth) if took is not None)
        by_count.append(truth[last] * (2**N - 1) / (2 ** counts[last] - 1))
        for name, seconds in methods.items():
            able = not why_not(name, job, False) and (not seconds or seconds[-1] is not None and seconds[-1] <= enough)
            fresh = dataclasses.replace(study, samples={})  # what methods share, as features, each pays for
            seconds.append(time_method(name, fresh)[1] if able else None)
        print(f"{N} institutions: {truth[-1] or by_count[-1]:.3g} s for all coalitions", file=sys.stderr)
    return {"institutions": counts, "all": all_of_them, "truth": truth, "by_count": by_count, "methods": methods}


def studied(config: ValuationConfig, N: int) -> tuple[Study, float]:
    """The model of all of N institutions, and the seconds of its training."""
    config = dataclasses.replace(config, num_workers=N, seeds=1)
    job, start = build_job(config), time.perf_counter()
    study = train_together(config, job, institution_tests(job), empty_utility(job))
    return study, time.perf_counter() - start


def seconds_of_truth(job: Job, tests: list, path: Path) -> float:
    """All coalitions, trained, with their record at ``path``."""
    found = trained(job, all_coalitions(len(job.shards)), tests, path, ignored)
    return sum(line["seconds"] for line in found.values())


def report_table(record: dict[str, Any]) -> Report:
    """Yield a row for each number of institutions; the truth is in brackets where it was not measured."""
    yield Table(["institutions", "coalitions", "the model of all, s", "the truth, s", *record["methods"]])
    for i, N in enumerate(record["institutions"]):
        truth, by_count = record["truth"][i], record["by_count"][i]
        shown = f"({by_count:,.0f})" if truth is None else f"{truth:.1f}"
        methods = ["" if seconds[i] is None else f"{seconds[i]:.2f}" for seconds in record["methods"].values()]
        yield [N, f"{2**N - 1:,}", f"{record['all'][i]:.2f}", shown, *methods]


if __name__ == "__main__":
    raise SystemExit(main())
