"""Compare the candidates for the default network of images, each with its own training. The same command continues.

    python -m benchmarks.learning.default_networks --data digits
    python -m benchmarks.learning.default_networks --cifar FOLDER --fashion FOLDER

Eight workers on a ring learn all images at alpha 0.8.
"""

from __future__ import annotations

import shutil
import time
from functools import partial
from pathlib import Path
from statistics import fmean

from decentralized.benchmarks.cifar_arrays import register_archives
from decentralized.benchmarks.harness import OwnOptions, Report, benchmark, option
from decentralized.benchmarks.stored_results import load_result
from decentralized.benchmarks.tables import Table
from decentralized.training.runner import train_seeds
from decentralized.utils.args import Config
from decentralized.utils.config.parser import parse

CANDIDATES = {
    "cnn": "--batch_size 32 --lr 0.05 --wd 5e-4 --epochs 40",
    "cnn_smooth_stem": "--batch_size 8 --lr 0.004 --wd 0.02 --epochs 20",
    "cnn_quick": "--batch_size 16 --lr 0.5 --wd 4e-4 --epochs 10",
}
SEEDS = {"digits": range(201, 206), "fashionmnist": [201], "cifar10": [201]}


class Options(OwnOptions):
    cifar: str = option("", "folder with cifar10.npz (benchmarks/cifar_arrays.py)")
    fashion: str = option("", "folder of Fashion-MNIST")
    data: tuple[str, ...] = option(tuple(SEEDS), "the data sets", names=SEEDS)
    results_dir: str = option("results/benchmarks/default_networks", "where the results are stored")


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Measure what is missing, and print all results."""
    folder = Path(options.results_dir)
    paths = {"fashionmnist": options.fashion, "cifar10": str(Path(options.cifar, "cifar10.npz"))}
    yield Table(["data", "network", "test accuracy", "processor seconds"])
    for data in options.data:
        data_flags = ["--dataset_name", data, *(["--dataset_path", paths[data]] if data in paths else [])]
        for model, training in CANDIDATES.items():
            results = []
            for seed in SEEDS[data]:
                flags = [*data_flags, "--model", model, *training.split(), "--seed", str(seed)]
                results.append(load_result(folder, f"{data}-{model}-{seed}", partial(train, flags, folder)))
            accuracies, seconds = zip(*results, strict=True)
            yield [data, model, f"{100 * fmean(accuracies):.1f}", f"{fmean(seconds):.0f}"]


def train(flags: list[str], folder: Path) -> tuple[float, float]:
    """Return the test accuracy and the processor seconds of a training."""
    quick = "--eval_every 100000 --threads 1 --overwrite --quiet --no-plots --run_name run".split()
    quick += "--batches equal --batch_norm local --logit_adjustment 0".split()
    with register_archives():
        start = time.process_time()
        summary, _ = train_seeds(parse(Config, [*flags, *quick, "--results_dir", str(folder)], ""))
    shutil.rmtree(folder / "run")
    return summary["test_accuracy"], time.process_time() - start


if __name__ == "__main__":
    raise SystemExit(main())
