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

from functools import partial
from pathlib import Path
from typing import NamedTuple

import numpy as np

from decentralized.benchmarks.harness import FurtherOptions, Report, benchmark, option
from decentralized.benchmarks.settings import name_folder, run_quietly
from decentralized.benchmarks.tables import Table
from decentralized.main import main as train
from decentralized.networks.architectures.mlp import mlp
from decentralized.storage.run_files import MetricsLog, read_summary
from decentralized.utils.dirichlet import dirichlet_partition
from decentralized.utils.registry import NETWORKS, PARTITIONS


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
    order_n = np.random.default_rng(seed).permutation(len(labels_n))
    groups = [range(first, min(first + GROUP, num_workers)) for first in range(0, num_workers, GROUP)]
    ends = np.cumsum([len(group) for group in groups])[:-1] * len(labels_n) // num_workers
    shards = []
    for g, (members_m, group) in enumerate(zip(np.split(order_n, ends), groups, strict=True)):
        drawn = dirichlet_partition(labels_n[members_m], len(group), alpha, seed + g, min_shard=0)
        shards += [members_m[shard[np.argsort(labels_n[members_m[shard]], kind="stable")]] for shard in drawn]
    return np.array_split(np.concatenate(shards), num_workers)


class Options(FurtherOptions):
    rows: tuple[str, ...] = option(tuple(ROWS), "algorithms", choices=ROWS)
    alphas: tuple[float, ...] = option(ALPHAS, "label skew", choices=ALPHAS)
    quick: bool = option(False, "a small network, and learning rates that are chosen")
    results_dir: str = option("results", "folder of all runs")


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Train what is missing."""
    NETWORKS.setdefault("mlp of 32 units", partial(mlp, hidden=(32,)))
    PARTITIONS.setdefault("dirichlet_groups", split_in_groups)  # type: ignore[arg-type]
    head = ("algorithm", "Dirichlet", "learning rate", "worst worker", "averaged model", "published, worst worker")
    yield Table(head, (measure_row(name, alpha, options) for name in options.rows for alpha in options.alphas))


def train_row(name: str, alpha: float, lr: float, options: Options) -> Path:
    """Train a row at a learning rate, or find it finished, and return the folder of the run."""
    folder = Path(options.results_dir) / ("published_quick" if options.quick else "published")
    run = name_folder(f"{name}-{alpha:g}-{lr:g}")
    own = ["--alpha", f"{alpha:g}", "--lr", f"{lr:g}", "--results_dir", folder, "--run_name", run, "--resume"]
    run_quietly(train, [*(QUICK if options.quick else STUDY), *options.further, *ROWS[name].flags, *own])
    return folder / run / "stage1"


def measure_row(name: str, alpha: float, options: Options) -> list[str]:
    """Return a row of the table, of the learning rate that is best on validation data: on few samples for the worst
    worker, on all for the averaged model, so that both count."""
    rates = [ROWS[name].scale * rate for rate in RATES] if options.quick else [ROWS[name].lr[alpha]]
    folders = {lr: train_row(name, alpha, lr, options) for lr in rates}
    ends = {lr: MetricsLog(folder / "metrics.jsonl").read()[-1] for lr, folder in folders.items()}
    lr = max(folders, key=lambda lr: min(ends[lr]["worker_val_accuracy"]) + ends[lr]["consensus_val_accuracy"])
    summary = read_summary(folders[lr])
    worst, averaged = min(summary["worker_test_accuracy"]), summary["test_accuracy"]
    return [name, f"{alpha:g}", f"{lr:g}", f"{worst:.1%}", f"{averaged:.1%}", f"{ROWS[name].published[alpha]:.1f}%"]


if __name__ == "__main__":
    raise SystemExit(main())
