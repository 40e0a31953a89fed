"""Run the pruning experiment at full size: a ring and all-to-all, pruned at random and by IF, DICE and Delete.

    python -m benchmarks.pruning.full_size --dataset_path CIFAR                   hours; the same command continues
    python -m benchmarks.pruning.full_size --dataset_path CIFAR --parts all-0     parts can run side by side

Further flags are those of main_pruned.py. Each part is an ordinary run folder, named after its graph and its seed.
With --people_labels, three more parts train on the wrong labels of CIFAR-10N (people_labels.py).
Differences have 95 % intervals over the test samples. Times are processor seconds.
"""

from __future__ import annotations

import contextlib
import dataclasses
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

from decentralized.benchmarks.common import format_interval
from decentralized.benchmarks.harness import FurtherOptions, Report, benchmark, option
from decentralized.benchmarks.pruning.people_labels import link_images
from decentralized.benchmarks.tables import Table
from decentralized.labels.pruning_doubts import suspect_labels
from decentralized.pruning.choosing.kept_samples import select_kept_samples
from decentralized.pruning.jobs.prune import run_stage2
from decentralized.pruning.stage2.stage_comparison import measure_difference
from decentralized.scoring.stage1 import Stage1, open_stage1
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.pruning_sentences import format_share, name_pruning
from decentralized.storage.run_files import read_json, write_json
from decentralized.training.storage.run_folder import lock_run_folder
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.process.progress import say
from decentralized.utils.registry import RANDOM_SCORES


class Pruning(NamedTuple):
    """Name a stage 2."""

    method: str
    share: float = 0.6
    selection: str = "triage"
    steps: float = 1.0  # as a share of those of stage 1
    is_distilled: bool = False


BY_IF = (Pruning("random"), Pruning("if"))
BY_ALL = (*BY_IF, Pruning("dice"), Pruning("delete"))
COVER = Pruning("if", 0.6, "cover")
SMALL_SHARE = (Pruning("random", 0.2), Pruning("if", 0.2, "cover"))
LARGE_SHARE = (Pruning("if", 0.9), Pruning("if", 0.9, "cover"))
DISTILLED = tuple(pruning._replace(is_distilled=True) for pruning in SMALL_SHARE)
SHORTER = (Pruning("if", steps=0.6), Pruning("noprune", 1.0, steps=0.6))
OF_PEOPLE = {
    "ring-3-worst_of_three": BY_IF,
    "ring-4-worst_of_three": (*BY_IF, Pruning(RANDOM_SCORES), *SHORTER),
    "ring-3-one_person": (Pruning("if"), Pruning(RANDOM_SCORES)),
}
PARTS = {
    "ring-0": (*BY_ALL, COVER, *SMALL_SHARE, *DISTILLED),
    "all-0": BY_ALL,
    "ring-1": (*BY_IF, COVER),
    "ring-2": (*BY_IF, COVER, *LARGE_SHARE, Pruning(RANDOM_SCORES)),
    **OF_PEOPLE,
}
DEFAULTS = ("--model", "cnn_quick", "--num_workers", "10", "--results_dir", "results/benchmarks/full_size")


class Options(FurtherOptions):
    parts: tuple[str, ...] = option(tuple(PARTS), "graphs and seeds", names=PARTS)
    people_labels: str = option("", "CSV file with the columns file, one_person and worst_of_three")
    out: str = option("results/benchmarks/full_size.json", "JSON file to write")


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Train what is missing, and tabulate the accuracies and the times."""
    config = options.parse_further(PruningConfig, *DEFAULTS)
    results: dict[str, Any] = {}
    yield Table(["graph and seed", "kept", "chosen by", "test accuracy", "minus random", "minus all samples"])
    for part in options.parts:
        mode, seed, *column = part.split("-")
        of_part = dataclasses.replace(config, mode=mode, seed=int(seed), run_name=part, resume=True)
        if column and not (options.people_labels and config.dataset_path):
            say(f"{part} is left out: it needs --people_labels and --dataset_path")
            continue
        if column:
            images = Path(config.results_dir, "images", *column)
            link_images(Path(str(config.dataset_path)), options.people_labels, column[0], images)
            of_part = dataclasses.replace(of_part, dataset_path=str(images))
        folder = Path(config.results_dir, part)
        with lock_run_folder(folder):
            with record_time(folder, "stage 1", is_whole=not RunFolder(folder).stage1.has_run):
                stage1 = open_stage1(of_part)
            rows = []
            for row in measure_prunings(stage1, PARTS[part]):
                rows.append(row)
                yield [part, *row]
        results[part] = {"rows": rows, "seconds": read_times(folder)}
        yield results
    yield Table(["graph and seed", "step", "seconds", "share of stage 1"])
    for part, result in results.items():
        training = result["seconds"].get("stage 1")
        for step, seconds in result["seconds"].items():
            yield [part, step, f"{seconds:.0f}", training and f"{100 * seconds / training:.0f} %"]


def measure_prunings(stage1: Stage1, prunings: tuple[Pruning, ...]) -> Iterator[list[str | None]]:
    """Yield a row for all samples, and one for each pruning. The random pruning of a share must come first."""

    def subtract(run_dir: Path, other_dir: Path) -> str | None:
        difference = None if run_dir == other_dir else measure_difference(stage1.job.dataset.task, run_dir, other_dir)
        return format_interval([100 * value for value in difference], "+.1f") if difference else None

    yield ["100 %", None, f"{100 * stage1.summary['test_accuracy']:.1f}", None, None]
    random_dirs: dict[tuple[float, float, bool], Path] = {}
    for method, share, selection, steps, is_distilled in prunings:
        epochs = None if steps == 1 else max(1, round(steps * stage1.config.epochs))
        config = dataclasses.replace(stage1.config, selection=selection, stage2_epochs=epochs, distill=is_distilled)
        selecting = dataclasses.replace(stage1, config=config)
        has_scores = any(path.stem == method for path in RunFolder(stage1.folder).list_scores())
        if method not in ("random", "noprune") and not has_scores:
            time_choice(selecting, method, share)
        summary, run_dir = run_stage2(selecting, method, share, reuse=True)
        if method == "random":
            random_dirs[share, steps, is_distilled] = run_dir
        name = name_pruning({"algorithm": method, "selection": selection})
        name += ", distilled" if is_distilled else f", {epochs} epochs" if epochs else ""
        random_dir = random_dirs.get((share, steps, is_distilled), run_dir)
        differences = subtract(run_dir, random_dir), subtract(run_dir, stage1.run_dir)
        yield [format_share(share), name, f"{100 * summary['test_accuracy']:.1f}", *differences]


def time_choice(stage1: Stage1, method: str, share: float) -> None:
    """Choose the kept samples, and record how long each step takes."""
    with record_time(stage1.folder, f"scores of {method}"):
        stage1.scores(method)
    with record_time(stage1.folder, "label check"):
        suspect_labels(stage1)
    with record_time(stage1.folder, "selection"):
        select_kept_samples(stage1, method, share)


@contextlib.contextmanager
def record_time(folder: Path, step: str, is_whole: bool = True) -> Iterator[None]:
    """Store the time of a step, unless it only continues or repeats earlier work."""
    start = time.process_time()
    yield
    times = read_times(folder)
    if is_whole and step not in times:
        write_json(folder / "seconds.json", times | {step: time.process_time() - start})


def read_times(folder: Path) -> dict[str, float]:
    """Read the times of the steps that a part has finished."""
    path = folder / "seconds.json"
    return read_json(path) if path.is_file() else {}


if __name__ == "__main__":
    raise SystemExit(main())
