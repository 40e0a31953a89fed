"""Measure the defaults for photographs on CIFAR's original images. The same command continues.

    python -m benchmarks.learning.photo_defaults --cifar FOLDER --studies parts      the parts of the ResNets' recipe
    python -m benchmarks.learning.photo_defaults --cifar FOLDER --studies crops      from which length on crops pay

The first two choose on validation images. The last has other seeds, and reports test images. Unless a row says
otherwise, eight workers on a ring learn 5,000 images at alpha 0.8.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial
from pathlib import Path
from statistics import fmean

from decentralized.benchmarks.harness import OwnOptions, Report, benchmark, option
from decentralized.benchmarks.learning.cifar_training import Accuracies, Training, load_training
from decentralized.benchmarks.tables import Table

Train = Callable[[Training], Accuracies]

CHOOSING_SEEDS = (1, 2)
GENERAL = {
    "optimizer": "sgd", "lr": 0.05, "momentum": 0.9, "batch_size": 32, "worker_weights": "equal",
    "augment": "crop_flip",
}  # fmt: skip
RECIPE = GENERAL | {"batch_size": 16, "worker_weights": "samples", "augment": "flip"}
CANDIDATE = RECIPE | {"optimizer": "nesterov", "lr": 0.2, "momentum": 0.6}  # like the recipe of cnn_quick
PARTS = {
    "the general defaults": GENERAL,
    "with flips instead of crops": GENERAL | {"augment": "flip"},
    "and batches of 16": RECIPE | {"worker_weights": "equal"},
    "and weights by samples": RECIPE,
    "and Nesterov": RECIPE | {"optimizer": "nesterov"},
    "and rate 0.2, momentum 0.6": CANDIDATE,
    "the last, without Nesterov": CANDIDATE | {"optimizer": "sgd"},
    "the last, with equal weights": CANDIDATE | {"worker_weights": "equal"},
    "the last, with batches of 32": CANDIDATE | {"batch_size": 32},
    "the last, with crops": CANDIDATE | {"augment": "crop_flip"},
}
LENGTHS = {  # the network and its epochs, with the seeds
    ("cnn_quick", 10): CHOOSING_SEEDS,
    ("cnn_quick", 20): CHOOSING_SEEDS,
    ("cnn_quick", 40): CHOOSING_SEEDS[:1],
    ("thin", 10): CHOOSING_SEEDS[:1],
    ("thin", 20): CHOOSING_SEEDS[:1],
}
THIN = "--model thin --epochs 4"


def compare_parts(train: Train) -> Report:
    """Yield the validation accuracy of the thin network with each choice of settings."""
    yield Table(["settings", "alpha 0.8", "alpha 0.1"])
    for name, settings in PARTS.items():
        flags = [f"{THIN} --alpha {alpha} {spell_settings(settings)}" for alpha in (0.8, 0.1)]
        yield [name, *(format_mean(run.validation for run in repeat(train, Training(one))) for one in flags)]


def compare_augmentations(train: Train) -> Report:
    """Yield the validation accuracy with flips, and with crops too."""
    yield Table(["network", "epochs", "seeds", "flip", "crop_flip"])
    for (model, epochs), seeds in LENGTHS.items():
        cells = []
        for augment in ("flip", "crop_flip"):
            settings = spell_settings((RECIPE if model == "thin" else {}) | {"augment": augment})
            runs = repeat(train, Training(f"--model {model} --epochs {epochs} --alpha 0.8 {settings}"), seeds)
            cells.append(format_mean(run.validation for run in runs))
        yield [model, epochs, len(seeds), *cells]


STUDIES = {"parts": compare_parts, "crops": compare_augmentations}


class Options(OwnOptions):
    cifar: str = option("", "folder with cifar10.npz (benchmarks/cifar_arrays.py)")
    studies: tuple[str, ...] = option(tuple(STUDIES), "what to measure", names=STUDIES)
    results_dir: str = option("results/benchmarks/photo_defaults", "where the results are stored")


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Measure what is missing, and print all results."""
    for study in options.studies:
        yield from STUDIES[study](partial(load_training, options.cifar, Path(options.results_dir)))


def repeat(train: Train, training: Training, seeds: Iterable[int] = CHOOSING_SEEDS) -> list[Accuracies]:
    """Return the results of a training with each seed."""
    return [train(training._replace(flags=f"{training.flags} --seed {seed}")) for seed in seeds]


def spell_settings(settings: dict[str, object]) -> str:
    """Return settings as the flags of a command."""
    return " ".join(f"--{name} {value}" for name, value in settings.items())


def format_mean(shares: Iterable[float]) -> str:
    """Return the mean of accuracies in percent."""
    return f"{100 * fmean(shares):.1f}"


if __name__ == "__main__":
    raise SystemExit(main())
