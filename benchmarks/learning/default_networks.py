"""Compare the candidates for the default network of grey images, each with its defaults. The same command continues.

    python -m benchmarks.learning.default_networks --data digits
    python -m benchmarks.learning.default_networks --fashion FOLDER

Eight workers on a ring learn all images at alpha 0.8.
"""

from __future__ import annotations

import shutil
import time
from functools import partial
from pathlib import Path
from statistics import fmean

from decentralized.benchmarks.harness import OwnOptions, Report, benchmark, option
from decentralized.benchmarks.stored_results import load_result
from decentralized.benchmarks.tables import Table
from decentralized.training.runner import train_seeds
from decentralized.utils.args import Config
from decentralized.utils.config.parser import parse

CANDIDATES = ("cnn", "cnn_quick")
SEEDS = {"digits": range(201, 206), "fashionmnist": [201]}


class Options(OwnOptions):
    fashion: str = option("", "folder of Fashion-MNIST")
    data: tuple[str, ...] = option(tuple(SEEDS), "the data sets", names=SEEDS)
    results_dir: str = option("results/benchmarks/default_networks", "where the results are stored")


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Measure what is missing, and print all results."""
    folder = Path(options.results_dir)
    yield Table(["data", "network", "test accuracy", "processor seconds"])
    for data in options.data:
        data_flags = ["--dataset_name", data, *(["--dataset_path", options.fashion] if data != "digits" else [])]
        for model in CANDIDATES:
            results = []
            for seed in SEEDS[data]:
                flags = [*data_flags, "--model", model, "--seed", str(seed)]
                results.append(load_result(folder, f"{data}-{model}-{seed}", partial(train, flags, folder)))
            accuracies, seconds = zip(*results, strict=True)
            yield [data, model, f"{100 * fmean(accuracies):.1f}", f"{fmean(seconds):.0f}"]


def train(flags: list[str], folder: Path) -> tuple[float, float]:
    """Return the test accuracy and the processor seconds of a training."""
    quick = "--eval_every 100000 --threads 1 --overwrite --quiet --no-plots --run_name run".split()
    start = time.process_time()
    summary, _ = train_seeds(parse(Config, [*flags, *quick, "--results_dir", str(folder)], ""))
    shutil.rmtree(folder / "run")
    return summary["test_accuracy"], time.process_time() - start


if __name__ == "__main__":
    raise SystemExit(main())
