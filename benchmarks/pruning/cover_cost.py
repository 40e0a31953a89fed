"""Measure the time and the memory that choosing a cover takes as the samples grow, beside the training.

    python -m benchmarks.pruning.cover_cost --dataset_name fashionmnist --dataset_path FOLDER

Further flags are those of main_pruned.py; the default is --model mlp --epochs 2. Scores (if) are computed before the
clock starts. Memory is the peak of what the process holds on top of the open run, sampled every 5 ms.
"""

from __future__ import annotations

import contextlib
import dataclasses
import threading
import time
from collections.abc import Callable, Iterator

import psutil

from decentralized.benchmarks.common import MIB, Probe
from decentralized.benchmarks.harness import POSITIVE, FurtherOptions, Report, benchmark, option
from decentralized.benchmarks.scores.stages import parse_temporary
from decentralized.benchmarks.tables import Table
from decentralized.labels.pruning_doubts import suspect_labels
from decentralized.pruning.choosing.sample_table import make_request
from decentralized.pruning.rules.cover import place_in_covers
from decentralized.scoring.stage1 import open_stage1, run_stage1
from decentralized.utils.config.pruning_flags import PruningConfig


class Options(FurtherOptions):
    samples: tuple[int, ...] = option((12_500, 25_000, 50_000), "training samples, at most", POSITIVE)
    workers: tuple[int, ...] = option((8, 1), "numbers of workers", POSITIVE)
    out: str = option("results/benchmarks/cover_cost.json", "JSON file to write")


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Choose a cover of each size, in a fresh process."""
    config, rows = parse_temporary(options, "--model", "mlp", "--epochs", "2"), []
    yield Table(["workers", "samples", "training, s", "check of labels, s", "cover, s", "cover, MiB"])
    for workers in options.workers:
        for samples in options.samples:
            one = dataclasses.replace(config, num_workers=workers, max_train=samples, run_name=f"{workers}-{samples}")
            seconds = run_stage1(one)["seconds"]
            with Probe(open_run, one) as probe:
                rows.append({"workers": workers, "training": seconds, **probe()})
            row = rows[-1]
            yield [workers, row["samples"], *(f"{row[key]:.1f}" for key in ("training", "check", "cover")), row["MiB"]]
    yield {"settings": config.changing_results(), "rows": rows}


def open_run(config: PruningConfig) -> Callable[[], dict[str, float]]:
    """Open and score a run, and return the function that measures its cover."""
    stage1 = open_stage1(config)
    scores_n = stage1.scores("if")[0]

    def measure_cover() -> dict[str, float]:
        begun = time.perf_counter()
        suspect_labels(stage1)
        checked = time.perf_counter()
        with watch_memory() as sizes:
            place_in_covers(make_request(stage1, "if", scores_n, 0.5, "cover"))
        seconds = {"check": checked - begun, "cover": time.perf_counter() - checked}
        return {"samples": len(stage1.job.train_ids), **seconds, "MiB": round((max(sizes) - sizes[0]) / MIB)}

    return measure_cover


@contextlib.contextmanager
def watch_memory() -> Iterator[list[int]]:
    """Yield a list to which the resident bytes of this process are added while the block runs."""
    process, ended = psutil.Process(), threading.Event()

    def measure() -> int:
        memory = process.memory_info()
        return memory.rss - getattr(memory, "shared", 0)  # the system can drop pages of files

    sizes = [measure()]

    def watch() -> None:
        while not ended.wait(0.005):
            sizes.append(measure())

    watcher = threading.Thread(target=watch)
    watcher.start()
    try:
        yield sizes
    finally:
        ended.set()
        watcher.join()


if __name__ == "__main__":
    raise SystemExit(main())
