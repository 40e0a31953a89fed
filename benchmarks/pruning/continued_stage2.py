"""Compare a stage 2 that continues from stage 1 with a full retraining, a short one, and a refit, on CIFAR-10.

    python -m benchmarks.pruning.continued_stage2 --images CIFAR --people_labels LABELS    the same command continues

All trainings of a row have the same samples and labels. The refit fits stage 1's last layer to the 500 validation
images. The setting "time" gives the processor seconds of whole commands instead.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import NamedTuple

from decentralized import main_pruned
from decentralized.benchmarks.harness import OwnOptions, Report, benchmark, option
from decentralized.benchmarks.image_subsets import link_subset
from decentralized.benchmarks.stored_results import load_result, time_command
from decentralized.benchmarks.tables import Table
from decentralized.extras.checked.refit.refitted_models import refit_model
from decentralized.pruning.stage2.stage2_course import LENGTH
from decentralized.scoring.stage1 import open_finished_run
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.errors import UsageError

PAIRS = "--flip_labels 0.2 --flip_kind pairs"
BY_IF = "--pruning_algorithm if --train_ratio auto"
BY_KFAC = "--pruning_algorithm kfac --train_ratio auto"
TESTS = 400  # of each class


class Setting(NamedTuple):
    """Describe a stage 1, and what is done about its wrong labels."""

    images: int
    epochs: int
    training: str
    cleaning: str = BY_KFAC
    has_people_labels: bool = False


SETTINGS = {
    "pairs": Setting(8000, 8, f"--model cnn_quick {PAIRS}"),
    "memorized": Setting(3000, 20, f"--model cnn_quick --num_workers 4 --augment none {PAIRS}"),
    "squeezenet": Setting(6000, 8, f"--model squeezenet_bn {PAIRS}"),
    "people": Setting(15000, 8, "--model cnn_quick", has_people_labels=True),
    "pretrained": Setting(
        2000, 3, f"--model timm:resnet18.a1_in1k --pretrained --image_size 64 --num_workers 4 {PAIRS}", BY_IF
    ),
    "corrected": Setting(5000, 8, f"--model cnn_quick --checked_labels val {PAIRS}", "--wrong_labels relabel"),
    "time": Setting(15000, 8, f"--model squeezenet_bn {PAIRS}"),
}


class Options(OwnOptions):
    images: str = option("", "folder of CIFAR-10 with train/ and test/")
    people_labels: str = option("", "CSV file of CIFAR-10N with the columns file and worst_of_three")
    settings: tuple[str, ...] = option(tuple(SETTINGS), "trainings", names=SETTINGS)
    seeds: tuple[int, ...] = option((41, 42), "of the trainings and the confused classes; the time takes the first")
    results_dir: str = option("results/benchmarks/continued_stage2", "where the trainings and the results are stored")


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Measure what is missing, and print all results."""
    yield Table(["accuracy in %", "seed", "stage 1", "refitted", "continued", "full", "short"])
    for name in [name for name in options.settings if name != "time"]:
        for seed in options.seeds:
            yield [name, seed, *(f"{100 * accuracy:.1f}" for accuracy in measure_accuracies(options, name, seed))]
    if "time" in options.settings:
        seconds = measure_times(options, options.seeds[0])
        rows = [[name, f"{value:.0f}", f"{value / seconds['stage 1']:.2f}"] for name, value in seconds.items()]
        yield Table(["command", "processor seconds", "of stage 1"], rows)


def list_training_flags(options: Options, name: str, seed: int) -> list[str]:
    """Link the images of a setting, and return the flags of its stage 1."""
    setting = SETTINGS[name]
    if setting.has_people_labels and not options.people_labels:
        raise UsageError(f"the setting {name} needs --people_labels.")
    labels = options.people_labels if setting.has_people_labels else ""
    images = link_subset(options.images, Path(options.results_dir), setting.images, labels, TESTS)
    flags = f"{setting.training} --epochs {setting.epochs} --seed {seed} --threads 1 --quiet --no-plots".split()
    return [*flags, "--dataset_path", str(images), "--results_dir", options.results_dir, "--run_name", f"{name}-{seed}"]


def measure_accuracies(options: Options, name: str, seed: int) -> list[float]:
    """Return a row of the table."""
    setting = SETTINGS[name]
    flags = [*list_training_flags(options, name, seed), *setting.cleaning.split(), "--resume", "--no-control"]

    def configure(*further_flags: str) -> PruningConfig:
        return parse(PruningConfig, [*flags, *further_flags], "", varied=True)

    def train_stage2(*further_flags: str) -> float:
        return main_pruned.run(configure(*further_flags))["comparison"]["stage2"]["test_accuracy"]

    stage1 = open_finished_run(configure())
    measurements: dict[str, Callable[[], float]] = {
        "refitted": lambda: refit_model(stage1).results["test_accuracy"],
        "continued": partial(train_stage2, "--stage2_from", "stage1"),
        "full": train_stage2,
        "short": partial(train_stage2, "--stage2_epochs", str(LENGTH * setting.epochs)),
    }
    return [stage1.summary["test_accuracy"], *(load_result(stage1.folder, *item) for item in measurements.items())]


def measure_times(options: Options, seed: int) -> dict[str, float]:
    """Return the seconds of stage 1, and of two prunings that each start from a fresh copy of it."""
    folder = Path(options.results_dir, f"time-{seed}")
    training = [*list_training_flags(options, "time", seed), "--overwrite"]
    seconds = {"stage 1": load_result(folder, "stage1", partial(time_command, "main", training))}

    def time_pruning(method: str) -> float:
        copy = shutil.copytree(folder, options.folder / method)
        flags = f"--pruning_algorithm {method} --train_ratio auto --stage2_from stage1 --no-control --no-plots"
        return time_command("main_pruned", ["--stage1_dir", str(copy), *flags.split()])

    return seconds | {method: load_result(folder, method, partial(time_pruning, method)) for method in ("if", "kfac")}


if __name__ == "__main__":
    raise SystemExit(main())
