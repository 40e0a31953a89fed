"""Measure what IF, its test of harm and the label check cost together, in epochs of training.

    python -m benchmarks.pruning.choosing_cost --cifar FOLDER

benchmarks/pack_cifar.py fills FOLDER. An epoch counts only the steps, without evaluations. Half of it is timed before
the choice, and half after it. Further flags are those of main_pruned.py.
"""

from __future__ import annotations

import time
from itertools import islice

from decentralized.benchmarks.cifar_arrays import register_images
from decentralized.benchmarks.cifar_folders import list_image_flags
from decentralized.benchmarks.harness import POSITIVE, FurtherOptions, Report, benchmark, option
from decentralized.benchmarks.tables import Table
from decentralized.pruning.choosing.kept_samples import select_kept_samples
from decentralized.scoring.stage1 import Stage1, open_stage1
from decentralized.training.protocols import load_protocol
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.registry import AUTO

FLAGS = "--epochs 1 --augment flip --pruning_algorithm if --train_ratio auto --threads 1 --quiet"
SOURCES = ("folder", "arrays")


class Options(FurtherOptions):
    cifar: str = option("", "folder with cifar10.npz")
    models: tuple[str, ...] = option(("cnn_quick", "squeezenet_bn"), "networks")
    sources: tuple[str, ...] = option(SOURCES, "of the images", names=SOURCES)
    training_images: int = option(8000, "of all workers together", POSITIVE)
    test_images: int = option(3000, "whose labels are checked too", POSITIVE)


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Print a row for each network and source of the images."""
    options.parse_further(PruningConfig, *FLAGS.split())  # refuses bad flags before any image is written
    yield Table(["network", "images", "seconds of an epoch", "seconds of choosing", "choosing in epochs"])
    for source in options.sources:
        flags = [*list_source_flags(options, source), *FLAGS.split(), "--results_dir", str(options.folder)]
        for model in options.models:
            config = options.parse_further(PruningConfig, *flags, "--model", model, "--run_name", f"{source}-{model}")
            epoch, choosing = time_choice(open_stage1(config))
            yield [model, source, f"{epoch:.1f}", f"{choosing:.1f}", f"{choosing / epoch:.2f}"]


def list_source_flags(options: Options, source: str) -> list[str]:
    """Return the flags of CIFAR-10N's images in this form."""
    if source == "folder":
        return list_image_flags(options.cifar, options.folder, "worst", options.training_images, options.test_images)
    register_images(options.cifar, "cifar10_worst", range(options.training_images), range(options.test_images))
    return ["--dataset_name", "cifar10_worst"]


def time_choice(stage1: Stage1) -> tuple[float, float]:
    """Return the processor seconds of an epoch, and those of choosing the samples."""
    job = stage1.job
    protocol = load_protocol(job.config)
    fleet = job.make_fleet()
    protocol.start(fleet, job)
    rounds = protocol.run(fleet, job)

    start = time.process_time()
    list(islice(rounds, stage1.summary["rounds"] // 2))
    before_choice = time.process_time()
    select_kept_samples(stage1, "if", AUTO)
    choosing = time.process_time() - before_choice
    list(rounds)
    training = time.process_time() - start - choosing
    return training / stage1.summary["epochs"], choosing


if __name__ == "__main__":
    raise SystemExit(main())
