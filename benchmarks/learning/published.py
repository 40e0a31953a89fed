"""The published comparison of decentralized algorithms on skewed data: 16 workers, Dirichlet (0.1) and (0.01).

    python -m benchmarks.learning.published --dataset_name cifar10 --download          VGG-11 on CIFAR-10, for a GPU
    python -m benchmarks.learning.published --quick --dataset_path FASHION    the order of the algorithms, on 2 cores

Settings are those of the study of RelaySGD (Vogels et al. 2021, arXiv 2110.04175, and the scripts published with it):
200 epochs, batches of 32, 5 epochs of warm-up, a tenth of the learning rate after 150 and 180 epochs, weight decay
1e-4, crops and flips, classes drawn in groups of 10 workers, shards of equal size, and the learning rate that the study
chose for each row. Momentum is Nesterov's; gossip has none. The figures are those of the worst worker. The study sends
half of the parameters over each of two binary trees; its row for a chain, which is here, is within a point of that.

--quick trains a small MLP on 4,000 images of Fashion-MNIST with 14 x 14 pixels for 800 rounds, and chooses the learning
rate of each algorithm on validation data. RelaySGD divides each step by 1 + the mean delay of its graph, so its rates
are larger. Finished runs are not trained again. Further flags are those of main.py.
"""

from __future__ import annotations

import argparse
import contextlib
import functools
import io
import os
import sys
from pathlib import Path
from typing import NamedTuple

import numpy as np

os.environ.setdefault("OMP_NUM_THREADS", "1")  # before torch loads


class Row(NamedTuple):
    """``flags`` of main.py; by alpha, the learning rate ``lr`` of the study and its accuracy ``published``, in percent;
    ``scale``: of the rates that --quick tries."""

    flags: tuple[str, ...]
    lr: dict[float, float]
    published: dict[float, float]
    scale: float


ALPHAS = (0.1, 0.01)
GROUP = 10  # workers whose classes the study draws together
NESTEROV = ("--optimizer", "nesterov", "--momentum", "0.9")
ROWS = {
    "all-reduce": Row((*NESTEROV, "--mode", "all"), {0.1: 0.1, 0.01: 0.1}, {0.1: 90.2, 0.01: 90.2}, 2),
    "RelaySGD, chain": Row(
        (*NESTEROV, "--protocol", "relay", "--mode", "line"), {0.1: 0.5, 0.01: 0.125}, {0.1: 89.2, 0.01: 88.4}, 8
    ),
    "D2, ring": Row((*NESTEROV, "--protocol", "d2"), {0.1: 0.05, 0.01: 0.0126}, {0.1: 88.5, 0.01: 61.0}, 2),
    "quasi-global momentum, ring": Row(
        (*NESTEROV, "--protocol", "qg"), {0.1: 0.025, 0.01: 0.05}, {0.1: 84.8, 0.01: 63.3}, 1
    ),
    "gossip, ring": Row(("--momentum", "0"), {0.1: 0.1, 0.01: 0.2}, {0.1: 79.9, 0.01: 53.9}, 8),
}
RATES = (0.0125, 0.025, 0.05, 0.1, 0.2)  # of --quick, times the scale of a row
SHARED = ("--num_workers", "16", "--batch_size", "32", "--wd", "1e-4", "--scheduler", "multistep",
          "--partition", "dirichlet_groups")  # fmt: skip
STUDY = (*SHARED, "--model", "vgg11", "--epochs", "200", "--milestones", "150", "180", "--warmup_step", "440",
         "--augment", "crop_flip")  # fmt: skip
QUICK = (*SHARED, "--model", "mlp of 32 units", "--epochs", "100", "--milestones", "75", "90", "--warmup_step", "20",
         "--augment", "none", "--dataset_name", "fashionmnist", "--image_size", "14",
         "--max_train", "4000")  # fmt: skip


def split_in_groups(labels_n: np.ndarray, num_workers: int, alpha: float, seed: int) -> list[np.ndarray]:
    """Return shards of equal size whose classes are drawn for groups of 10 workers, as the study does."""
    from decentralized.utils.dirichlet import dirichlet_partition

    order_n = np.random.default_rng(seed).permutation(len(labels_n))
    groups = [range(first, min(first + GROUP, num_workers)) for first in range(0, num_workers, GROUP)]
    ends = np.cumsum([len(group) for group in groups])[:-1] * len(labels_n) // num_workers
    shards = []
    for g, (members_m, group) in enumerate(zip(np.split(order_n, ends), groups, strict=True)):
        drawn = dirichlet_partition(labels_n[members_m], len(group), alpha, seed + g, min_shard=0)
        shards += [members_m[shard[np.argsort(labels_n[members_m[shard]], kind="stable")]] for shard in drawn]
    return np.array_split(np.concatenate(shards), num_workers)


def main(argv: list[str] | None = None) -> int:
    """Parse, train what is missing, print a row each."""
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks.learning.published", description=__doc__, allow_abbrev=False,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )  # fmt: skip
    parser.add_argument("--rows", nargs="+", default=list(ROWS), choices=list(ROWS), metavar="NAME",
                        help=f"default: all, which are {'; '.join(ROWS)}")  # fmt: skip
    parser.add_argument("--alphas", type=float, nargs="+", default=list(ALPHAS), choices=ALPHAS, help="label skew")
    parser.add_argument("--quick", action="store_true", help="a small network, and learning rates that are chosen")
    parser.add_argument("--results_dir", default="results", help="folder of all runs [results]")
    asked, rest = parser.parse_known_args(argv)

    from decentralized.networks.architectures.mlp import mlp
    from decentralized.utils.registry import NETWORKS, PARTITIONS

    NETWORKS.setdefault("mlp of 32 units", functools.partial(mlp, hidden=(32,)))
    PARTITIONS.setdefault("dirichlet_groups", split_in_groups)  # type: ignore[arg-type]
    head = ("algorithm", "Dirichlet", "learning rate", "worst worker", "averaged model", "published, worst worker")
    print("| " + " | ".join(head) + " |\n" + "| --- " * len(head) + "|")
    for name in asked.rows:
        for alpha in asked.alphas:
            row = ROWS[name]
            rates = [row.scale * rate for rate in RATES] if asked.quick else [row.lr[alpha]]
            folder = Path(asked.results_dir) / ("published_quick" if asked.quick else "published")
            runs = {lr: train_row(name, alpha, lr, folder, [*(QUICK if asked.quick else STUDY), *rest]) for lr in rates}
            if None in runs.values():
                return 2
            print(format_row(name, alpha, runs), flush=True)
    return 0


def train_row(name: str, alpha: float, lr: float, folder: Path, flags: list[str]) -> Path | None:
    """Train a row at a learning rate, or find it finished, and return the folder of the run; None where the command
    refuses."""
    from decentralized.main import main as train

    run = "".join(c if c.isalnum() else "_" for c in f"{name}-{alpha:g}-{lr:g}")
    own = ["--alpha", f"{alpha:g}", "--lr", f"{lr:g}", "--results_dir", str(folder), "--run_name", run]
    with contextlib.redirect_stdout(io.StringIO()):
        code = train([*flags, *ROWS[name].flags, *own, "--resume", "--quiet", "--no-plots"])
    return None if code else folder / run / "stage1"


def format_row(name: str, alpha: float, runs: dict[float, Path | None]) -> str:
    """Return a row of the table, of the learning rate that is best on validation data: on few samples for the worst
    worker, on all for the averaged model, so that both count."""
    from decentralized.utils.stored.run_files import MetricsLog, read_summary

    folders = {lr: folder for lr, folder in runs.items() if folder is not None}
    ends = {lr: MetricsLog(folder / "metrics.jsonl").read()[-1] for lr, folder in folders.items()}
    lr = max(folders, key=lambda lr: min(ends[lr]["worker_val_accuracy"]) + ends[lr]["consensus_val_accuracy"])
    summary = read_summary(folders[lr])
    cells = [name, f"{alpha:g}", f"{lr:g}", f"{min(summary['worker_test_accuracy']):.1%}",
             f"{summary['test_accuracy']:.1%}", f"{ROWS[name].published[alpha]:.1f}%"]  # fmt: skip
    return "| " + " | ".join(cells) + " |"


if __name__ == "__main__":
    sys.exit(main())
