"""Time kfac beside the training of the same run, and measure the memory that it adds.

    python -m benchmarks.scores.kfac_cost --dataset_path CIFAR --model cnn_quick --epochs 1     scores and test of harm
    python -m benchmarks.scores.kfac_cost --dataset_path CIFAR --model resnet50 --queries 100   explanations

Further flags are those of main_pruned.py, such as --stage1_dir. Times are processor seconds. It needs Linux.
"""

from __future__ import annotations

import re
import time
from pathlib import Path

from decentralized.benchmarks.harness import FurtherOptions, Report, benchmark, option
from decentralized.benchmarks.tables import Table
from decentralized.extras.explain import explain
from decentralized.pruning.choosing.stored_harm import load_harm
from decentralized.scoring.retrain import train_replicas
from decentralized.scoring.stage1 import open_stage1
from decentralized.utils.config.pruning_flags import PruningConfig

TIMED_SHARE = 0.2  # of an epoch


class Options(FurtherOptions):
    queries: int = option(0, "test samples to explain, instead of the scores and the test of harm")


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Print the time of kfac, that of an epoch without evaluations, and the process's memory."""
    defaults = ["--explain", "0", "--methods", "kfac", "--threads", "1", "--results_dir", str(options.folder)]
    stage1 = open_stage1(options.parse_further(PruningConfig, *defaults, "--no-plots"))
    stage1.folder = options.folder  # which has no stored scores
    job = stage1.job

    Path("/proc/self/clear_refs").write_text("5")  # forgets the peak of the training
    before = read_peak()
    start = time.process_time()
    if options.queries:
        explain(stage1, [str(i) for i in range(options.queries)])
    else:
        load_harm(stage1, "kfac")
        stage1.scores("kfac")
    seconds = time.process_time() - start
    peak = read_peak()

    rounds_of_epoch = stage1.run.rounds / stage1.run.epochs
    rounds = max(1, round(TIMED_SHARE * rounds_of_epoch))
    start = time.process_time()
    train_replicas(job, rounds, job.sample_weights_n[None])
    epoch = (time.process_time() - start) * rounds_of_epoch / rounds
    yield Table(["samples", "kfac, s", "an epoch, s", "epochs", "GB before", "GB at the peak"])
    yield [len(job.train_ids), *(f"{value:.2f}" for value in (seconds, epoch, seconds / epoch, before, peak))]


def read_peak() -> float:
    """Return the largest resident memory of this process, in gigabytes."""
    return 1024 * int(re.findall(r"VmHWM:\s*(\d+)", Path("/proc/self/status").read_text())[0]) / 1e9


if __name__ == "__main__":
    raise SystemExit(main())
