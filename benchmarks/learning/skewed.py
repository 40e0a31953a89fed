"""The worst worker where classes differ between workers (Dirichlet 0.1), over five seeds on which nothing was chosen.

    python -m benchmarks.learning.skewed    the digits: ring, recipe, all data in one place
    python -m benchmarks.learning.skewed --dataset_path FASHION               the same on 4,000 images of Fashion-MNIST
    python -m benchmarks.learning.skewed --failures    16 workers, absent workers and lost messages

Further flags are those of main.py.
"""

from __future__ import annotations

import argparse
import os
import statistics
import sys
from collections.abc import Sequence

os.environ.setdefault("OMP_NUM_THREADS", "1")  # before torch loads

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
ALGORITHMS = ("gossip", "qg", "tracking", "d2")
FAILURES = ("", "--lost_messages 0.1", "--lost_messages 0.3", "--absent_workers 0.1")


def main(argv: list[str] | None = None) -> int:
    """Parse, train what is missing, print a row each."""
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks.learning.skewed", description=__doc__, allow_abbrev=False,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )  # fmt: skip
    parser.add_argument("--failures", action="store_true", help="algorithms with failures")
    parser.add_argument("--settings", nargs="+", choices=list(SETTINGS), metavar="NAME", default=list(SETTINGS),
                        help=f"default: all, which are {'; '.join(SETTINGS)}")  # fmt: skip
    asked, rest = parser.parse_known_args(argv)
    settings = {name: SETTINGS[name] for name in asked.settings}
    if asked.failures:
        settings = {f"{name} {failure}".strip(): f"--num_workers 16 --lr 0.1 --protocol {name} {failure}"
                    for name in ALGORITHMS for failure in FAILURES}  # fmt: skip
    if any(word.startswith("--dataset_path") for word in rest):
        rest = [*FASHION, *rest]
    print("| | worst worker | mean worker | MB |\n| --- | --- | --- | --- |")
    for name, flags in settings.items():
        measured = [measure_run([*COMMON, *rest, *flags.split(), "--seed", str(seed)]) for seed in SEEDS]
        worst, mean, sent = map(statistics.mean, zip(*measured, strict=True))
        print(f"| {name} | {100 * worst:.1f} % | {100 * mean:.1f} % | {sent / 1e6:.0f} |", flush=True)
    return 0


def measure_run(flags: Sequence[str]) -> tuple[float, float, float]:
    """Train, and return the accuracy of the worst and of the mean worker on all test samples, and the bytes that all
    workers sent."""
    import torch

    from decentralized.training.protocols import load_protocol
    from decentralized.training.setup.build import build
    from decentralized.utils.config import Config
    from decentralized.utils.config.parser import parse
    from decentralized.workers.evaluation import predictions

    config = parse(Config, flags, __doc__ or "", varied=True)
    job, protocol = build(config), load_protocol(config.protocol)
    protocol.check(job)
    fleet, sent = job.make_fleet(), 0
    for event in protocol.run(fleet, job):
        sent += event.messages * job.virtual_time.row_bytes if event.sent_bytes is None else event.sent_bytes
    targets_m = job.dataset.test_targets_m
    classes_Nm = predictions(fleet.engine, fleet.rows_RD, job.test_samples, torch.arange(len(targets_m)))
    accuracy_N = (classes_Nm.cpu() == targets_m).double().mean(1)
    return accuracy_N.min().item(), accuracy_N.mean().item(), sent


if __name__ == "__main__":
    sys.exit(main())
