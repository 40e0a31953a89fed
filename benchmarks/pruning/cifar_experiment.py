"""Run the manual's experiment through main_pruned.py: SqueezeNet on CIFAR-10, pruned by IF, DICE, Delete and kfac.

    python -m benchmarks.pruning.cifar_experiment --images FOLDER    the same command continues

benchmarks/pack_cifar.py fills FOLDER. The setting ring-pairs is then the manual's command. The judge needs
pip install ".[pretrained]". A folder of image files works too, with other images and without the judge.

Settings can run side by side. Further flags are those of main_pruned.py. Intervals are over the test images.
A last table compares the seeds of a setting, with intervals over these.
A method's time is its whole command without controls. IF comes first, and the others reuse its label check.
An interrupted command gets no time. The judge's features are cached, so only its first run has its whole time.

Legend: m training samples, t test samples.
"""

from __future__ import annotations

import time
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from statistics import fmean
from typing import Any, NamedTuple

import numpy as np
import torch
from scipy.stats import binomtest

from decentralized.benchmarks.cifar_arrays import VAL_FRACTION, register_archives
from decentralized.benchmarks.common import cell, format_interval
from decentralized.benchmarks.harness import POSITIVE, FurtherOptions, Report, benchmark, option
from decentralized.benchmarks.image_subsets import link_subset, list_true_labels
from decentralized.benchmarks.stored_results import load_result, time_command
from decentralized.benchmarks.tables import Table
from decentralized.extras.checked.refit.refitted_models import refit_model
from decentralized.pruning.retraining import train_again
from decentralized.pruning.stage2.stage2_record import NewLabels, Origin, Stage2
from decentralized.pruning.stage2.stage_comparison import read_sound_predictions
from decentralized.scoring.stage1 import Stage1, open_finished_run, open_stage1
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.pruning_sentences import EQUAL_STEPS, is_unchanged
from decentralized.storage.run_files import read_json, read_labels, read_partition
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.errors import UsageError
from decentralized.utils.statistics import paired_interval

TRAINING = "--model squeezenet_bn --epochs 8 --threads 1 --resume --quiet"
PAIRS = "--flip_labels 0.2 --flip_kind pairs"
CORRECTION = "--check_with hf:facebook/dinov2-small --checked_labels val --wrong_labels relabel --stage2_from stage1"
METHODS = ("if", "dice", "delete", "kfac")
STAGE1, FULL, REFITTED = "stage 1", "IF, full retraining", "stage 1, refitted"
BASELINES = STAGE1, "random scores (triage)", REFITTED

Accuracies = dict[str, float]  # of a setting's trainings, in percent


class Setting(NamedTuple):
    """Describe a stage 1 and its prunings."""

    flags: str
    share: str = "auto"
    has_people_labels: bool = False
    has_full_retraining: bool = False
    has_judge: bool = False
    methods: tuple[str, ...] = METHODS
    stage2_flags: str = ""


SETTINGS = {
    "ring-pairs": Setting(f"--mode ring {PAIRS}", has_full_retraining=True, has_judge=True),
    "ring-pairs-seed81": Setting(f"--mode ring {PAIRS} --seed 81", has_judge=True),
    "ring-pairs-seed82": Setting(f"--mode ring {PAIRS} --seed 82", has_judge=True),
    "ring-people": Setting("--mode ring", has_people_labels=True, has_full_retraining=True, has_judge=True),
    "ring-people-seed81": Setting("--mode ring --seed 81", has_people_labels=True, has_judge=True),
    "ring-people-seed82": Setting("--mode ring --seed 82", has_people_labels=True, has_judge=True),
    "ring-pairs-3+3": Setting(f"--mode ring {PAIRS} --epochs 3", methods=("if",), stage2_flags="--stage2_epochs 3"),
    "ring-pairs-skewed": Setting(f"--mode ring {PAIRS} --alpha 0.1"),
    "all-pairs": Setting(f"--mode all {PAIRS}"),
    "ring-clean": Setting("--mode ring", "0.7"),
}
FIRST_SETTINGS = ("ring-clean", "ring-pairs", "ring-people", "all-pairs")


class Options(FurtherOptions):
    images: str = option("", "folder with cifar10.npz, or with train/ and test/")
    people_labels: str = option("", "for image files: a CSV file with the columns file and worst_of_three")
    settings: tuple[str, ...] = option(FIRST_SETTINGS, "graphs, labels and seeds", names=SETTINGS)
    training_images: int = option(15000, "of all workers together", POSITIVE)
    results_dir: str = option("results/benchmarks/cifar_experiment", "where the trainings and the results are stored")


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Run what is missing, and print a table for each setting and for its seeds."""
    options.parse_further(PruningConfig, *TRAINING.split())  # refuses bad flags before any image is linked
    commands = {name: list_training_flags(options, name) for name in options.settings}
    seeds_of_setting: dict[str, dict[str, Accuracies]] = defaultdict(dict)
    for name, flags in commands.items():
        steps = list_steps(SETTINGS[name])
        if not Path(options.images, "cifar10.npz").is_file():
            steps.pop("judge", None)
        folder = Path(options.results_dir, name)
        seconds = {step: run_step(folder, step, [*flags, *words.split()]) for step, words in steps.items()}
        yield Table([name, "accuracy in %", f"minus {EQUAL_STEPS}", "kept", "wrong labels", "seconds"])
        with register_archives():
            rows = list(list_rows(flags, seconds))
        yield from rows
        accuracies = {training: float(accuracy.split()[0]) for training, accuracy, *_ in rows if accuracy}
        seeds_of_setting[name.partition("-seed")[0]][name] = accuracies
    for seeds in seeds_of_setting.values():
        if len(seeds) > 1:
            yield compare_seeds(seeds)


def compare_seeds(seeds: dict[str, Accuracies]) -> Table:
    """Return the accuracies of the trainings that all seeds have, and their differences, paired by seed."""
    trainings = [name for name in next(iter(seeds.values())) if all(name in seed for seed in seeds.values())]
    rows = []
    for name in trainings:
        accuracies = [seed[name] for seed in seeds.values()]
        leads = [[seed[name] - seed[baseline] for seed in seeds.values()] for baseline in BASELINES]
        rows.append([name, *accuracies, f"{fmean(accuracies):.1f}", *(cell(lead, digits=1) for lead in leads)])
    return Table(["accuracy in %", *seeds, "mean", *(f"minus {baseline}" for baseline in BASELINES)], rows)


def list_training_flags(options: Options, name: str) -> list[str]:
    """Return the flags of a setting's stage 1."""
    places = ["--results_dir", options.results_dir, "--run_name", name]
    return [*list_data_flags(options, name), *f"{TRAINING} {SETTINGS[name].flags}".split(), *places, *options.further]


def list_data_flags(options: Options, name: str) -> list[str]:
    """Return the flags of a setting's images. Image files are linked into a folder of their own."""
    has_people_labels = SETTINGS[name].has_people_labels
    if (archive := Path(options.images, "cifar10.npz")).is_file():
        dataset = "cifar10n --augment flip" if has_people_labels else f"cifar10 --val_fraction {VAL_FRACTION}"
        flags = f"--dataset_name {dataset} --max_train {options.training_images}"
        return ["--dataset_path", str(archive), *flags.split()]
    if has_people_labels and not options.people_labels:
        raise UsageError(f"the setting {name} needs --people_labels.")
    labels = options.people_labels if has_people_labels else ""
    images = link_subset(options.images, Path(options.results_dir), options.training_images, labels, tests=None)
    return ["--dataset_path", str(images), "--seed", "51"]


def list_steps(setting: Setting) -> dict[str, str]:
    """Return the flags of stage 1, of each pruning alone, and of the whole experiment, which adds the controls."""
    continued = f"--stage2_from stage1 {setting.stage2_flags} --train_ratio {setting.share} --pruning_algorithm"
    steps = {
        "stage1": "--stage 1 --no-plots",
        **{method: f"{continued} {method} --no-control --no-plots" for method in setting.methods},
        "controls": f"{continued} {' '.join(setting.methods)}",
    }
    if setting.has_full_retraining:
        steps["full"] = "--train_ratio auto --pruning_algorithm if --no-control --no-plots"
    if setting.has_judge:
        steps["judge"] = f"{CORRECTION} --no-control"
    return steps


def run_step(folder: Path, step: str, flags: list[str]) -> float | None:
    """Run a command unless it has finished before, and return its seconds."""

    def run_command() -> float | None:
        mark = folder.with_name(f"{folder.name}-{step}.begun")
        is_whole = not mark.exists()
        mark.parent.mkdir(parents=True, exist_ok=True)
        mark.touch()
        seconds = time_command("benchmarks.cifar_command", flags)
        mark.unlink()
        return seconds if is_whole else None

    return load_result(folder, step, run_command)


def list_trainings(folder: Path) -> dict[str, tuple[Path, str]]:
    """Return the folder of each training by its name, with the step that has timed it."""
    trainings = {STAGE1: (RunFolder(folder).stage1.path, "stage1")}
    if not (experiments := RunFolder(folder / "experiment").list_experiments()):  # a single method makes none
        runs = read_json(RunFolder(folder).last_comparison_path)["runs"]
        stages = {"equal_steps": (EQUAL_STEPS, ""), "control": ("random", ""), "stage2": ("IF (triage)", "if")}
        return trainings | {name: (folder / runs[key][0], step) for key, (name, step) in stages.items() if runs[key]}
    [run] = RunFolder.read_experiment(experiments[0])["runs"]
    for stage in run["stages"][1:]:
        trainings[stage["name"]] = folder / stage["folder"], stage.get("method") or ""
    if (path := folder / "comparison_if_auto.json").is_file():
        comparison = read_json(path)
        trainings[FULL] = folder / ("stage1" if is_unchanged(comparison) else comparison["runs"]["stage2"][0]), "full"
    return trainings


def read_true_labels(stage1: Stage1) -> np.ndarray:
    """Return the true class [m] of each training image."""
    path = Path(str(stage1.config.dataset_path))
    if path.is_dir():
        return list_true_labels(stage1)
    with np.load(path, allow_pickle=False) as archive:
        return archive["y_train"][stage1.job.train_ids.numpy()]


def train_on_true_labels(flags: list[str], true_m: np.ndarray) -> Path:
    """Continue stage 1 as a perfect correction would, unless that is done. Return the training's folder."""
    run = open_finished_run(parse(PruningConfig, [*flags, "--wrong_labels", "relabel", "--stage2_from", "stage1"], ""))
    labels = NewLabels(run.job.train_ids, torch.from_numpy(true_m).long())
    return train_again(run, Stage2(Origin("relabel", 1.0, "true"), None, labels))[1]


def measure_refit(stage1: Stage1) -> tuple[list[int], float]:
    """Return the predicted test classes of the refitted stage 1, and the processor seconds of the refit."""
    start = time.process_time()
    predicted_t = refit_model(stage1.read_finished_run()).predicted_m
    return predicted_t.tolist(), time.process_time() - start


def list_rows(flags: list[str], seconds: dict[str, float | None]) -> Iterator[list[Any]]:
    """Yield a row for each training, for the refits and the judge, and for the time of the controls."""
    stage1 = open_stage1(parse(PruningConfig, flags, ""))
    task = stage1.job.dataset.task
    ids_m = stage1.job.train_ids.numpy()
    true_m = read_true_labels(stage1)
    trainings = list_trainings(stage1.folder)
    correction = None
    if "judge" in seconds:
        correction = read_json(next(stage1.folder.glob("comparison_relabel_by_*.json")))
        trainings["corrected by the judge"] = stage1.folder / correction["runs"]["stage2"][0], "judge"
        trainings["true labels"] = train_on_true_labels(flags, true_m), ""
    targets_t, control_t = read_sound_predictions(task, trainings[EQUAL_STEPS][0])

    def describe_accuracy(predicted_t: np.ndarray) -> list[str]:
        hits_t = predicted_t == targets_t
        accuracy = hits_t.mean(), *binomtest(int(hits_t.sum()), len(hits_t)).proportion_ci(method="wilson")
        lead = paired_interval(hits_t, control_t == targets_t)
        return [format_interval([100 * value for value in interval], ".1f") for interval in (accuracy, lead)]

    for name, (run_dir, step) in trainings.items():
        kept_ids = np.concatenate(read_partition(run_dir))
        wrong_ids = ids_m[read_labels(run_dir)[0][ids_m] != true_m]
        accuracy = describe_accuracy(read_sound_predictions(task, run_dir)[1])
        duration = seconds.get(step)
        yield [name, *accuracy, len(kept_ids), int(np.isin(wrong_ids, kept_ids).sum()), duration and round(duration)]
    refit_t, refit_seconds = load_result(stage1.folder, "refitted", lambda: measure_refit(stage1))
    yield [REFITTED, *describe_accuracy(np.array(refit_t)), None, None, round(refit_seconds)]
    if correction:
        refitted = correction["refits"]["stage2"]["test_accuracy"]
        for name, value in ("corrected and refitted", refitted), ("the judge itself", correction["judge_accuracy"]):
            yield [name, f"{100 * value:.1f}", None, None, None, None]
    yield ["controls and plots", None, None, None, None, seconds["controls"] and round(seconds["controls"])]


if __name__ == "__main__":
    raise SystemExit(main())
