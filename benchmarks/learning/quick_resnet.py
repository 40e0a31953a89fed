"""Measure resnet_quick on CIFAR's original images. The same command continues.

    python -m benchmarks.learning.quick_resnet --cifar FOLDER

Trainings can run side by side. A time is the processor time of main.py on one thread, with its evaluations and figures.
"central" is a plain PyTorch loop with the same network, steps, precision and total batch.
"""

from __future__ import annotations

import time
from functools import partial
from pathlib import Path

from decentralized import main as training_command
from decentralized.benchmarks.cifar_arrays import VAL_FRACTION, register_archives
from decentralized.benchmarks.harness import OwnOptions, Report, benchmark, option
from decentralized.benchmarks.learning.from_random_weights import train_one_model
from decentralized.benchmarks.stored_results import load_result
from decentralized.benchmarks.tables import Table
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import read_result
from decentralized.utils.args import Config
from decentralized.utils.config.parser import parse
from decentralized.utils.errors import UsageError

SEEDS = (101, 102, 103)  # which have chosen nothing
BESIDE_CNN = {"ring": "", "skewed": "--alpha 0.1", "all": "--mode all"}
FLIPPING = "--model resnet_quick --epochs 10 --augment flip"  # as cnn_quick does by default
TRAININGS = {
    **{f"default{seed}": f"--model resnet_quick --epochs 10 --seed {seed}" for seed in SEEDS},
    "long": f"--model resnet_quick --epochs 35 --seed {SEEDS[0]}",
    "central": f"{FLIPPING} --seed {SEEDS[0]}",
    **{name: f"{FLIPPING} {flags} --seed {SEEDS[0]}" for name, flags in BESIDE_CNN.items()},
    **{f"cnn_{name}": f"--model cnn_quick {flags} --seed {SEEDS[0]}" for name, flags in BESIDE_CNN.items()},
}


class Options(OwnOptions):
    cifar: str = option("", "folder with cifar10.npz (benchmarks/cifar_arrays.py)")
    trainings: tuple[str, ...] = option(tuple(TRAININGS), "what to measure", names=TRAININGS)
    amp: bool = option(False, "train in bfloat16")
    results_dir: str = option("results/benchmarks/quick_resnet", "where the trainings and the results are stored")


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Measure what is missing, and print all results."""
    if not Path(options.cifar, "cifar10.npz").is_file():
        raise UsageError("--cifar must be a folder with cifar10.npz.")
    yield Table(["training", "test accuracy", "processor minutes"])
    for name in options.trainings:
        run_name = f"{name}-amp" if options.amp else name
        measure = partial(measure_training, options, name, run_name)
        accuracy, seconds = load_result(Path(options.results_dir), run_name, measure)
        yield [name, f"{100 * accuracy:.2f}", f"{seconds / 60:.1f}"]


def measure_training(options: Options, name: str, run_name: str) -> tuple[float, float]:
    """Return the test accuracy of a training, and its processor seconds."""
    words = f"{TRAININGS[name]} --threads 1 --overwrite --quiet".split()
    words += ["--results_dir", options.results_dir, "--run_name", run_name]
    if options.amp:
        words.append("--amp")
    words += ["--dataset_name", "cifar10", "--val_fraction", str(VAL_FRACTION)]
    words += ["--dataset_path", str(Path(options.cifar, "cifar10.npz"))]
    with register_archives():
        start = time.process_time()
        if name == "central":
            return train_one_model(parse(Config, words, "")), time.process_time() - start
        if training_command.main(words):
            raise UsageError(f"the training {name} has failed.")
        seconds = time.process_time() - start
    stage1 = RunFolder(Path(options.results_dir, run_name)).stage1
    return read_result(stage1.path)["test_accuracy"], seconds


if __name__ == "__main__":
    raise SystemExit(main())
