"""The worst worker where classes differ between workers (Dirichlet 0.1), over five seeds on which nothing was chosen.

    python -m benchmarks.learning.skewed    the digits: ring, recipe, all data in one place
    python -m benchmarks.learning.skewed --dataset_path FASHION               the same on 4,000 images of Fashion-MNIST
    python -m benchmarks.learning.skewed --failures    16 workers, absent workers and lost messages

Further flags are those of main.py.
"""

from __future__ import annotations

import statistics
from collections.abc import Sequence

import torch

from decentralized.benchmarks.harness import FurtherOptions, Report, benchmark, option
from decentralized.benchmarks.tables import Table
from decentralized.training.protocols import load_protocol
from decentralized.training.setup.build import build
from decentralized.utils.args import Config
from decentralized.utils.config.parser import parse
from decentralized.workers.evaluation import predictions

SEEDS = range(21, 26)
COMMON = ("--model", "mlp", "--alpha", "0.1", "--quiet")
FASHION = ("--dataset_name", "fashionmnist", "--image_size", "14", "--max_train", "4000")
SETTINGS = {
    "all data in one place": "--num_workers 1",
    "ring": "--num_workers 32",
    "--recipe skewed": "--num_workers 32 --recipe skewed",
    "--mode base": "--num_workers 32 --mode base",
    "ring, 16 workers": "--num_workers 16",
    "the same, --final_average": "--num_workers 16 --final_average",
    "the same, --protocol tracking --lr 0.1": "--num_workers 16 --protocol tracking --lr 0.1",
    "the same, --protocol d2 --lr 0.1": "--num_workers 16 --protocol d2 --lr 0.1",
}
WITH_FAILURES = {
    f"{protocol} {failure}".strip(): f"--num_workers 16 --lr 0.1 --protocol {protocol} {failure}"
    for protocol in ("gossip", "qg", "tracking", "d2")
    for failure in ("", "--lost_messages 0.1", "--lost_messages 0.3", "--absent_workers 0.1")
}


class Options(FurtherOptions):
    failures: bool = option(False, "algorithms with failures")
    settings: tuple[str, ...] = option(tuple(SETTINGS), "those to train", choices=SETTINGS)


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Train each setting with each seed."""
    settings = WITH_FAILURES if options.failures else {name: SETTINGS[name] for name in options.settings}
    data = FASHION if any(word.startswith("--dataset_path") for word in options.further) else ()
    yield Table(["", "worst worker", "mean worker", "MB"])
    for name, flags in settings.items():
        words = [*COMMON, *data, *options.further, *flags.split()]
        measured = [measure_run([*words, "--seed", str(seed)]) for seed in SEEDS]
        worst, mean, sent = map(statistics.mean, zip(*measured, strict=True))
        yield [name, f"{100 * worst:.1f} %", f"{100 * mean:.1f} %", f"{sent / 1e6:.0f}"]


def measure_run(flags: Sequence[str]) -> tuple[float, float, float]:
    """Train, and return the accuracy of the worst and of the mean worker on all test samples, and the bytes that all
    workers sent."""
    config = parse(Config, flags, __doc__ or "", varied=True)
    job, protocol = build(config), load_protocol(config)
    protocol.check(job)
    fleet, sent = job.make_fleet(), 0
    for event in protocol.run(fleet, job):
        sent += event.messages * job.virtual_time.row_bytes if event.sent_bytes is None else event.sent_bytes
    targets_m = job.dataset.test_targets_m
    classes_Nm = predictions(fleet.engine, fleet.rows_RD, job.test_samples, torch.arange(len(targets_m)))
    accuracy_N = (classes_Nm.cpu() == targets_m).double().mean(1)
    return accuracy_N.min().item(), accuracy_N.mean().item(), sent


if __name__ == "__main__":
    raise SystemExit(main())
