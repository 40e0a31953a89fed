"""How long k-nearest-neighbour Shapley values take, and how much memory, beside a loop over points.

    python -m benchmarks.applications.knn_shapley    84,000 training x 600 test samples, 1,024 features, 8 findings
    python -m benchmarks.applications.knn_shapley --quick

The loop does for every test sample and finding what the recursion of Jia et al. says, one training sample after the
other in Python: distances, a sort, the recursion. It is timed on a few test samples with all findings and counted for
all of them. Both sides compute the same values to rounding (a test); each has a process of its own, and they take
turns. The loop's recursion alone, as if distances and order cost it nothing, is given too.

Legend: n training samples, m test samples, F features, L findings.
"""

from __future__ import annotations

import statistics
import time
from collections.abc import Callable, Sequence
from typing import Any

import numpy as np
import torch

from decentralized.benchmarks.common import Probe, machine, median_ratio, peak_memory, take_turns, time_calls
from decentralized.benchmarks.harness import POSITIVE, OwnOptions, Report, benchmark, option
from decentralized.benchmarks.tables import Table
from decentralized.utils.process.machine import cores
from decentralized.valuation.knn_shapley import knn_shapley

SECONDS, GIB, RATIO = 60.0, 4.0, 100.0  # the bars, for the sizes that are the defaults
WIDTHS = (34, 12)
HEADLINE = (
    "{train} training x {test} test samples x {features} features x {findings} findings, "
    "k = {k}, {threads} threads, {repeats} turns"
)
Data = tuple[torch.Tensor, ...]


class Options(OwnOptions):
    train: int = option(84_000, "training samples", POSITIVE)
    test: int = option(600, "test samples", POSITIVE)
    features: int = option(1024, "of a sample", POSITIVE)
    findings: int = option(8, "of a sample", POSITIVE)
    k: int = option(3, "neighbours", POSITIVE)
    threads: int = option(cores(), "of our side; by default one a core", POSITIVE)
    points: int = option(1, "test samples that the loop is timed on", POSITIVE)
    repeats: int = option(3, "turns", POSITIVE)
    quick: bool = option(False, "a few samples, one turn")
    out: str = option("results/benchmarks/knn_shapley.json", "JSON file to write")


def random_data(n: int, m: int, F: int, L: int) -> Data:
    """Features of training and test samples that are independent of their findings, each there in a third of them."""
    generator = torch.Generator().manual_seed(0)
    parts = []
    for count in (n, m):
        features = torch.randn(count, F, generator=generator)
        parts += [features, (torch.rand(count, L, generator=generator) < 1 / 3).to(torch.uint8)]
    return tuple(parts)


def blocks(sizes: Sequence[int], k: int, threads: int) -> Callable[[], dict[str, float]]:
    """This project's values: seconds, and MiB that the process has held at most, its data included."""
    train_nF, train_nL, test_mF, test_mL = random_data(*sizes)

    def measure() -> dict[str, float]:
        seconds = time_calls(lambda: knn_shapley(train_nF, train_nL, test_mF, test_mL, k, threads=threads))
        return {"seconds": seconds, "mib": peak_memory(torch.device("cpu"))}

    return measure


def loop(sizes: Sequence[int], k: int, points: int) -> Callable[[], dict[str, float]]:
    """The loop over the first ``points`` test samples: seconds for all test samples, and those of its recursions."""
    train_nF, train_nL, test_mF, test_mL = (part.numpy() for part in random_data(*sizes))
    m, L = test_mL.shape
    points = min(points, m)

    def measure() -> dict[str, float]:
        recursion, start = 0.0, time.perf_counter()
        for test in range(points):
            for finding in range(L):
                label = test_mL[test, finding]
                order_n = order(train_nF, test_mF[test])
                before = time.perf_counter()
                recursive_values(order_n, train_nL[:, finding], label, k)
                recursion += time.perf_counter() - before
        return {"seconds": (time.perf_counter() - start) * m / points, "recursion": recursion * m / points}

    return measure


def order(train_nF: np.ndarray, test_F: np.ndarray) -> np.ndarray:
    """The training samples, nearest first."""
    return np.argsort(((train_nF - test_F) ** 2).sum(1), kind="stable")


def recursive_values(order_n: np.ndarray, labels_n: np.ndarray, label: int, k: int) -> np.ndarray:
    """Theorem 1 of Jia et al., sample by sample."""
    n = len(order_n)
    values_n = np.zeros(n)
    farther = order_n[-1]
    values_n[farther] = float(labels_n[farther] == label) / max(k, n)
    for i in range(n - 1, 0, -1):
        nearer = order_n[i - 1]
        change = int(labels_n[nearer] == label) - int(labels_n[farther] == label)
        values_n[nearer] = values_n[farther] + change / max(k, i)
        farther = nearer
    return values_n


def compare(options: Options) -> dict[str, Any]:
    """Medians over turns, and the ratios within turns."""
    sizes, k = (options.train, options.test, options.features, options.findings), options.k
    with Probe(blocks, sizes, k, options.threads) as ours, Probe(loop, sizes, k, options.points) as theirs:
        for probe in (ours, theirs):
            probe.wait()
        turns = take_turns({"blocks": ours, "loop": theirs}, options.repeats)
    seconds = {name: [turn["seconds"] for turn in side] for name, side in turns.items()}
    recursion = [turn["recursion"] for turn in turns["loop"]]
    return {
        "seconds": statistics.median(seconds["blocks"]),
        "slowest": max(seconds["blocks"]),
        "gib": max(turn["mib"] for turn in turns["blocks"]) / 1024,
        "loop_seconds": statistics.median(seconds["loop"]),
        "ratio": median_ratio(seconds["loop"], seconds["blocks"]),
        "ratio_recursion": median_ratio(recursion, seconds["blocks"]),
        "turns": turns,
    }


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Compare both sides, and hold ours against the bars."""
    if options.quick:
        options.train, options.test, options.features, options.findings, options.repeats = 2000, 20, 16, 2, 1
    row, sizes = compare(options), options.list_values()
    yield HEADLINE.format(**sizes)
    timed = f"loop, from {min(options.points, options.test)} of {options.test} test samples"
    yield Table(["seconds", f"{row['seconds']:.1f}"], widths=WIDTHS)
    yield ["seconds of the slowest turn", f"{row['slowest']:.1f}"]
    yield ["GiB at most, data included", f"{row['gib']:.2f}"]
    yield [timed, f"{row['loop_seconds']:.0f} s"]
    yield ["loop / ours", f"{row['ratio']:.0f}"]
    yield ["the loop's recursion alone / ours", f"{row['ratio_recursion']:.0f}"]
    if not options.quick:
        judge = {True: "ok", False: "missed"}
        yield f"{judge[row['seconds'] <= SECONDS]}: {row['seconds']:.1f} s <= {SECONDS:g} s"
        yield f"{judge[row['gib'] <= GIB]}: {row['gib']:.2f} GiB <= {GIB:g} GiB"
        yield f"{judge[row['ratio'] >= RATIO]}: {row['ratio']:.0f} x the loop >= {RATIO:g} x"
    yield {"machine": machine(torch.device("cpu")), "sizes": sizes, **row}
    yield options.out


if __name__ == "__main__":
    raise SystemExit(main())
