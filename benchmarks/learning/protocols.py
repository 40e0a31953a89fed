"""All protocols on the same data, side by side, and the centralized baseline.

    python -m benchmarks.learning.protocols                                       digits, MLP
    python -m benchmarks.learning.protocols --dataset_name imagefolder --dataset_path CIFAR --model cnn --epochs 5

Further flags are those of main.py. Prints a markdown table for Dirichlet 0.1 and 1: accuracy, rounds, bytes and virtual
seconds (workers of different speed, links of 20 ms and 100 megabit per second), and draws the runs on one sheet each.
"""

from __future__ import annotations

import dataclasses
from typing import Any

from decentralized.benchmarks.harness import FurtherOptions, Report, benchmark
from decentralized.benchmarks.settings import Changes, name_folder
from decentralized.benchmarks.tables import Table
from decentralized.training.runner import train_run
from decentralized.training.storage.run_folder import find_run_folder
from decentralized.utils.args import Config
from decentralized.visualization.plot_command import plot_compare

ALPHAS = (0.1, 1.0)
RUNS: dict[str, Changes] = {
    "centralized": {"protocol": "local", "num_workers": 1, "partition": "iid"},
    "gossip, ring": {"protocol": "gossip", "mode": "ring"},
    "gossip, exponential": {"protocol": "gossip", "mode": "exponential"},
    "fedavg": {"protocol": "fedavg"},
    "fedavg, half sampled": {"protocol": "fedavg", "fraction_fit": 0.5},
    "fedasync": {"protocol": "fedasync"},
    "chained": {"protocol": "chained", "chain_order": "random"},
    "local, mean of workers": {"protocol": "local"},
}
WORLD = ["--speed_spread", "0.5", "--latency_ms", "20", "--bandwidth_mbps", "100", "--min_shard", "2"]
HEAD = ("Dirichlet", "protocol", "test accuracy", "rounds", "megabytes", "virtual seconds")


@benchmark(FurtherOptions, __doc__)
def main(options: FurtherOptions) -> Report:
    """Train each setting anew, and draw those of a concentration together."""
    base = options.parse_further(Config, "--model", "mlp", "--epochs", "20", "--quiet", *WORLD)
    group = f"protocols_{base.dataset_name}"
    yield Table(HEAD)
    for alpha in ALPHAS:
        run_dirs = []
        for name, changes in RUNS.items():
            run_name = f"{group}/{alpha:g}_{name_folder(name)}"
            config = dataclasses.replace(base, alpha=alpha, overwrite=True, run_name=run_name, **changes)
            run_dirs.append(find_run_folder(config) / "stage1")
            yield [f"{alpha:g}", name, *format_figures(name, train_run(config, run_dirs[-1]))]
        plot_compare(run_dirs, find_run_folder(base).with_name(group) / f"alpha_{alpha:g}.png")


def format_figures(name: str, summary: dict[str, Any]) -> list[object]:
    """Return accuracy, rounds, megabytes and virtual seconds of a run."""
    workers = summary["worker_test_accuracy"]
    accuracy = sum(workers) / len(workers) if name.startswith("local") else summary["test_accuracy"]
    return [f"{accuracy:.3f}", summary["rounds"], f"{summary['bytes'] / 1e6:.1f}", f"{summary['virtual_seconds']:.1f}"]


if __name__ == "__main__":
    raise SystemExit(main())
