"""Compare early prunings by IF with one plain training, by accuracy and by the processor time of whole commands.

    python -m benchmarks.pruning.early_pruning --cifar FOLDER    the same command continues

benchmarks/pack_cifar.py fills FOLDER. All commands read a folder of images and draw their figures, and none trains a
control. They run side by side, so that a busy machine slows them alike. Further flags go to all of them.
A refit fits the last layer to the validation images. Its time is added to that of its command.
"""

from __future__ import annotations

import shutil
import time
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from multiprocessing import get_context
from pathlib import Path
from statistics import fmean

from decentralized.benchmarks.cifar_folders import LABELS, list_image_flags
from decentralized.benchmarks.harness import POSITIVE, FurtherOptions, Report, benchmark, option
from decentralized.benchmarks.stored_results import load_result, time_command
from decentralized.benchmarks.tables import Table
from decentralized.extras.checked.refit.refitted_models import refit_model
from decentralized.pruning.stage2.sample_results import open_trainings
from decentralized.scoring.stage1 import FinishedRun, open_finished_run
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import read_json, read_partition
from decentralized.training.core.data_split import load_data
from decentralized.utils.config.parser import make_config
from decentralized.utils.config.pruning_flags import PruningConfig

TRAINING = "--model cnn_quick --augment flip --no-compare_alone --threads 1 --quiet"
PLAIN = "--epochs 8"
EARLY = "--epochs 3 --stage2_from stage1 --pruning_algorithm if --train_ratio auto --no-control"

Results = dict[str, list[float]]  # the accuracy, the seconds and the training samples of each model


class Options(FurtherOptions):
    cifar: str = option("", "folder with cifar10.npz")
    labels: tuple[str, ...] = option(("pairs", "worst", "clean"), "of the training images", names=LABELS)
    seeds: tuple[int, ...] = option((101, 102, 103), "of the runs")
    further_epochs: tuple[int, ...] = option((3, 2), "of stage 2", POSITIVE)
    training_images: int = option(8000, "of all workers together", POSITIVE)
    test_images: int = option(3000, "on which the accuracy is measured", POSITIVE)
    results_dir: str = option("results/benchmarks/early_pruning", "where the trainings and the results are stored")


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Run what is missing, and print the means over the seeds, with each seed's difference from the plain training."""
    options.parse_further(PruningConfig, *TRAINING.split())  # refuses bad flags before any image is written
    yield Table(["labels", "model", "accuracy in %", "minus plain", "seconds", "time over plain", "samples"])
    for labels in options.labels:
        seeds = []
        for seed in options.seeds:
            measure = partial(measure_seed, options, labels, seed)
            seeds.append(load_result(Path(options.results_dir), f"{labels}-{seed}", measure))
        for model in seeds[0]:
            accuracy, seconds, samples = map(fmean, zip(*(results[model] for results in seeds), strict=True))
            gains = [100 * (results[model][0] - results["plain"][0]) for results in seeds]
            ratios = [results[model][1] / results["plain"][1] for results in seeds]
            gain, ratio = format_seeds(gains, "+.1f"), format_seeds(ratios, ".2f")
            yield [labels, model, f"{100 * accuracy:.1f}", gain, round(seconds), ratio, round(samples)]


def format_seeds(values: list[float], form: str) -> str:
    """Return the mean, and each seed's value in brackets."""
    return f"{fmean(values):{form}} ({', '.join(format(value, form) for value in values)})"


def measure_seed(options: Options, labels: str, seed: int) -> Results:
    """Run the commands, and refit their models."""
    results = Path(options.results_dir)
    flags = list_image_flags(options.cifar, results, labels, options.training_images, options.test_images)
    flags += [*TRAINING.split(), "--seed", str(seed), "--results_dir", str(results)]
    load_data(options.parse_further(PruningConfig, *flags))  # all commands then find the images decoded
    own_flags = {"plain": PLAIN}
    own_flags |= {f"3+{epochs}": f"{EARLY} --stage2_epochs {epochs}" for epochs in options.further_epochs}
    folders = {name: results / f"{labels}-{seed}-{name}" for name in own_flags}
    commands = []
    for name, folder in folders.items():
        shutil.rmtree(folder, ignore_errors=True)  # an interrupted command has no time
        words = [*flags, *own_flags[name].split(), "--run_name", folder.name, *options.further]
        commands.append(("main" if name == "plain" else "main_pruned", words))

    measured: Results = {}
    for (name, folder), seconds in zip(folders.items(), time_side_by_side(commands), strict=True):
        measured |= measure_models(name, open_last_stage(folder), seconds)
    return measured


def time_side_by_side(commands: list[tuple[str, list[str]]]) -> list[float]:
    """Return the processor seconds of each module with its flags."""
    with ProcessPoolExecutor(len(commands), mp_context=get_context("spawn")) as pool:
        return list(pool.map(time_command, *zip(*commands, strict=True)))


def open_last_stage(folder: Path) -> FinishedRun:
    """Return the stage 2 in a folder, or else its stage 1."""
    stage1 = open_finished_run(make_config(PruningConfig, {"stage1_dir": str(folder), "quiet": True}))
    path = RunFolder(folder).last_comparison_path
    if not path.is_file():
        return stage1
    comparison = read_json(path)
    return open_trainings(stage1, (comparison["stage2"], folder / comparison["runs"]["stage2"][0]))[0]


def measure_models(name: str, run: FinishedRun, seconds: float) -> Results:
    """Return the results of a run's model, and of that model refitted."""
    samples = sum(map(len, read_partition(run.run_dir)))
    start = time.process_time()
    refitted = refit_model(run).results["test_accuracy"]
    return {
        name: [run.summary["test_accuracy"], seconds, samples],
        f"{name}, refitted": [refitted, seconds + time.process_time() - start, samples],
    }


if __name__ == "__main__":
    raise SystemExit(main())
