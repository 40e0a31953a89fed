"""Run README's experiment through main_pruned.py: SqueezeNet on CIFAR-10, pruned by IF, DICE, Delete and kfac.

    python -m benchmarks.pruning.cifar_experiment --images CIFAR --people_labels LABELS    the same command continues

Settings can run side by side. Further flags are those of main_pruned.py. Intervals are over the test images.
A method's time is its whole command without controls. IF comes first, and the others reuse its label check.
An interrupted command gets no time.

Legend: t test samples.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
from scipy.stats import binomtest

from decentralized.benchmarks.common import format_interval
from decentralized.benchmarks.harness import POSITIVE, FurtherOptions, Report, benchmark, option
from decentralized.benchmarks.image_subsets import link_subset
from decentralized.benchmarks.pruning.deep_networks import find_wrong
from decentralized.benchmarks.stored_results import load_result, time_command
from decentralized.benchmarks.tables import Table
from decentralized.pruning.refitted_models import refit_model
from decentralized.pruning.stage2.stage_comparison import read_sound_predictions
from decentralized.training.scoring.stage1 import open_stage1
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.errors import UsageError
from decentralized.utils.statistics import paired_interval
from decentralized.utils.stored.folder_reader import RunFolder
from decentralized.utils.stored.run_files import read_json, read_partition
from decentralized.utils.stored.sentences import EQUAL_STEPS, is_unchanged

TRAINING = "--model squeezenet_bn --epochs 8 --num_workers 8 --seed 51 --threads 1 --resume --quiet"
PAIRS = "--flip_labels 0.2 --flip_kind pairs"
METHODS = ("if", "dice", "delete", "kfac")
STAGE1, FULL, REFITTED = "stage 1", "IF, full retraining", "stage 1, refitted"


class Setting(NamedTuple):
    """Describe a stage 1 and its prunings."""

    flags: str
    share: str = "auto"
    has_people_labels: bool = False
    has_full_retraining: bool = False


SETTINGS = {
    "ring-clean": Setting("--mode ring", "0.7"),
    "ring-pairs": Setting(f"--mode ring {PAIRS}", has_full_retraining=True),
    "ring-people": Setting("--mode ring", has_people_labels=True, has_full_retraining=True),
    "all-pairs": Setting(f"--mode all {PAIRS}"),
}


class Options(FurtherOptions):
    images: str = option("", "folder of CIFAR-10 with train/ and test/")
    people_labels: str = option("", "CSV file of CIFAR-10N with the columns file and worst_of_three")
    settings: tuple[str, ...] = option(tuple(SETTINGS), "graphs and labels", names=SETTINGS)
    training_images: int = option(15000, "of all workers together", POSITIVE)
    results_dir: str = option("results/benchmarks/cifar_experiment", "where the trainings and the results are stored")


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Run what is missing, and print a table for each setting."""
    options.parse_further(PruningConfig, *TRAINING.split())  # refuses bad flags before any image is linked
    commands = {name: list_training_flags(options, name) for name in options.settings}
    for name, flags in commands.items():
        seconds = run_commands(Path(options.results_dir, name), SETTINGS[name], flags)
        yield Table([name, "accuracy in %", "minus all samples, continued", "kept", "wrong labels", "seconds"])
        yield from list_rows(flags, seconds)


def list_training_flags(options: Options, name: str) -> list[str]:
    """Link the images of a setting, and return the flags of its stage 1."""
    setting = SETTINGS[name]
    if setting.has_people_labels and not options.people_labels:
        raise UsageError(f"the setting {name} needs --people_labels.")
    labels = options.people_labels if setting.has_people_labels else ""
    images = link_subset(options.images, Path(options.results_dir), options.training_images, labels, tests=None)
    places = ["--dataset_path", str(images), "--results_dir", options.results_dir, "--run_name", name]
    return [*f"{TRAINING} {setting.flags}".split(), *places, *options.further]


def run_commands(folder: Path, setting: Setting, flags: list[str]) -> dict[str, float | None]:
    """Run stage 1, each pruning alone, and then the whole experiment, which adds the controls. Return their seconds."""
    continued = f"--stage2_from stage1 --train_ratio {setting.share} --pruning_algorithm"
    commands = {
        "stage1": "--stage 1 --no-plots",
        **{method: f"{continued} {method} --no-control --no-plots" for method in METHODS},
        "controls": f"{continued} {' '.join(METHODS)}",
    }
    if setting.has_full_retraining:
        commands["full"] = "--train_ratio auto --pruning_algorithm if --no-control --no-plots"

    def run_command(step: str) -> float | None:
        mark = folder.with_name(f"{folder.name}-{step}.begun")
        is_whole = not mark.exists()
        mark.touch()
        seconds = time_command("main_pruned", [*flags, *commands[step].split()])
        mark.unlink()
        return seconds if is_whole else None

    return {step: load_result(folder, step, partial(run_command, step)) for step in commands}


def list_trainings(folder: Path) -> dict[str, tuple[Path, str]]:
    """Return the folder of each training by its name, with the step that has timed it."""
    [run] = RunFolder.read_experiment(RunFolder(folder / "experiment").list_experiments()[0])["runs"]
    trainings = {STAGE1: (RunFolder(folder).stage1.path, "stage1")}
    for stage in run["stages"][1:]:
        trainings[stage["name"]] = folder / stage["folder"], stage.get("method") or ""
    if (path := folder / "comparison_if_auto.json").is_file():
        comparison = read_json(path)
        trainings[FULL] = folder / ("stage1" if is_unchanged(comparison) else comparison["runs"]["stage2"][0]), "full"
    return trainings


def list_rows(flags: list[str], seconds: dict[str, float | None]) -> Iterator[list[Any]]:
    """Yield a row for each training, one for the refit, and one for the time of the controls."""
    stage1 = open_stage1(parse(PruningConfig, flags, ""))
    task = stage1.job.dataset.task
    wrong_ids = stage1.job.train_ids.numpy()[find_wrong(stage1)]
    trainings = list_trainings(stage1.folder)
    targets_t, control_t = read_sound_predictions(task, trainings[EQUAL_STEPS][0])

    def describe_accuracy(predicted_t: np.ndarray) -> list[str]:
        hits_t = predicted_t == targets_t
        accuracy = hits_t.mean(), *binomtest(int(hits_t.sum()), len(hits_t)).proportion_ci(method="wilson")
        lead = paired_interval(hits_t, control_t == targets_t)
        return [format_interval([100 * value for value in interval], ".1f") for interval in (accuracy, lead)]

    for name, (run_dir, step) in trainings.items():
        kept_ids = np.concatenate(read_partition(run_dir))
        accuracy = describe_accuracy(read_sound_predictions(task, run_dir)[1])
        duration = seconds.get(step)
        yield [name, *accuracy, len(kept_ids), int(np.isin(wrong_ids, kept_ids).sum()), duration and round(duration)]
    refit_t = load_result(stage1.folder, "refit", lambda: refit_model(stage1.read_finished_run()).predicted_m.tolist())
    yield [REFITTED, *describe_accuracy(np.array(refit_t)), None, None, None]
    yield ["controls and plots", None, None, None, None, seconds["controls"] and round(seconds["controls"])]


if __name__ == "__main__":
    raise SystemExit(main())
