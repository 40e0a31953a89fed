"""Measure how much accuracy triage keeps with a share of the samples. The same command continues.

    python -m benchmarks.pruning.influential_half --cifar FOLDER --settings all            all of CIFAR-10, for 9 hours
    python -m benchmarks.pruning.influential_half --cifar FOLDER --settings worst --seeds 101
    python -m benchmarks.pruning.influential_half --data FOLDER --settings short_cifar100 rivals_cifar100
    python -m benchmarks.pruning.influential_half --data FOLDER --settings memorized_cifar100 baselines_cifar100

Settings and seeds can run side by side. Stage 2 starts anew, with the steps of stage 1 unless a row says otherwise.
After a training that memorizes, it has a quarter of them. The method "record" gives all samples the same score, so that
the learning record decides alone. For Fashion-MNIST, FOLDER also has its four files.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cache, partial
from pathlib import Path
from statistics import fmean
from typing import NamedTuple
from unittest import mock

from decentralized.benchmarks.cifar_arrays import VAL_FRACTION, register_archives, register_images
from decentralized.benchmarks.harness import OwnOptions, Report, benchmark, option
from decentralized.benchmarks.learning.four_data_sets import offer_data_set
from decentralized.benchmarks.pruning.memorizing import WIDE, offer_features, score_alike
from decentralized.benchmarks.scores.stages import run_stage2
from decentralized.benchmarks.stored_results import load_result
from decentralized.benchmarks.tables import Table
from decentralized.scoring.stage1 import Stage1, open_stage1
from decentralized.storage.pruning_sentences import format_share
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import DATASETS, INFLUENCE, RANDOM_SCORES

ALL, MARGIN, RECORD = "noprune", "margin", "record"
SEEDS = (101, 102, 103)  # which have chosen nothing
IMAGES = 12_000  # of a part of CIFAR


class Choice(NamedTuple):
    """Describe a training after stage 1."""

    method: str
    share: float = 0.5
    selection: str | None = None
    has_half_of_steps: bool = False
    option: tuple[str, ...] = ()

    @property
    def name(self) -> str:
        """Return the name of its row."""
        words = ["all samples" if self.method == ALL else self.method, self.selection, *self.option]
        return ", ".join(filter(None, [*words, "half of the steps" if self.has_half_of_steps else None]))


class Setting(NamedTuple):
    """Describe a stage 1, and what follows it.

    ``data``: "whole", a part of CIFAR, one of the design's four data sets, its features, "fashionmnist", or empty
    for the digits."""

    data: str
    flags: str
    choices: tuple[Choice, ...]
    seeds: int
    run: str = ""  # the setting whose stage 1 it shares


BY_IF = (Choice("if"), Choice("random"))
RIVALS = (
    *(Choice(method) for method in ("dice", "delete", RANDOM_SCORES, MARGIN)),
    *(Choice("el2n", selection=selection) for selection in ("top", "ccs")),
)
SHORTER = (Choice("if", has_half_of_steps=True), Choice(ALL, 1.0, has_half_of_steps=True))
RESNET = "--model resnet_quick --epochs 10 --amp"
QUICK = "--model cnn_quick --augment flip --epochs 8"
SETTINGS = {
    "all": Setting("whole", RESNET, BY_IF + RIVALS, seeds=3),
    "shorter": Setting("whole", RESNET, SHORTER, seeds=1, run="all"),
    "worst": Setting("cifar10_worst", QUICK, BY_IF + RIVALS, seeds=3),
    "digits": Setting("", "--model mlp --epochs 15", BY_IF, seeds=1),
}
OF_DESIGN = {  # the share and the training
    "svhn": (0.25, "--epochs 2 --amp"),
    "cifar10": (0.5, "--epochs 3 --amp"),
    "cifar100": (0.7, "--epochs 8"),
    "tinyimagenet": (0.7, "--epochs 5 --amp"),
}
for data, (share, training) in OF_DESIGN.items():
    by_if = tuple(Choice(method, share) for method in ("if", "random"))
    rivals = tuple(Choice(method, share) for method in ("dice", "delete", RANDOM_SCORES, MARGIN))
    SETTINGS[f"short_{data}"] = Setting(data, training, by_if, seeds=3)
    SETTINGS[f"rivals_{data}"] = Setting(data, training, rivals, seeds=1, run=f"short_{data}")
MLP = f"--model {WIDE} --batch_size 64 --lr 0.1 --wd 0.00005 --augment none"
OF_FEATURES = f"{MLP} --epochs 40 --stage2_epochs 10 --val_fraction 0.04"
OF_FASHION = f"{MLP} --epochs 80 --stage2_epochs 20 --val_fraction 0.02 --image_size 14 --max_train 34000"
CNN = "--model cnn_quick --epochs 14 --stage2_epochs 3.5 --val_fraction 0.01 --max_train 16000"
MEMORIZING = {  # the data, the training and the shares
    "fashion": ("fashionmnist", OF_FASHION, (0.5, 0.25, 0.1)),
    "cifar10": ("features_cifar10", f"{OF_FEATURES} --max_train 28000", (0.5, 0.25, 0.1)),
    "cifar100": ("features_cifar100", OF_FEATURES, (0.5, 0.25)),
    "tinyimagenet": ("features_tinyimagenet", OF_FEATURES, (0.5, 0.25)),
    "cnn_cifar10": ("cifar10", CNN, (0.5, 0.2)),
    "cnn_svhn": ("svhn", CNN, (0.5, 0.2)),
}
BASELINES = (("dice", None), ("delete", None), (RECORD, None), (RANDOM_SCORES, "dual"), ("el2n", "ccs"))
CCS_CUTS = (0.2, 0.4)  # beside its default; the paper tunes the cut
for name, (data, training, shares) in MEMORIZING.items():
    by_if = tuple(Choice(method, share) for share in shares for method in ("if", "random"))
    rivals = tuple(Choice(method, share, selection) for share in shares for method, selection in BASELINES)
    rivals += tuple(Choice("el2n", share, "ccs", option=(f"cutoff={cut}",)) for share in shares for cut in CCS_CUTS)
    SETTINGS[f"memorized_{name}"] = Setting(data, training, by_if, seeds=3)
    SETTINGS[f"baselines_{name}"] = Setting(data, training, rivals, seeds=1, run=f"memorized_{name}")


class Options(OwnOptions):
    cifar: str = option("", "folder with cifar10.npz and cifar100.npz (benchmarks/cifar_arrays.py)")
    data: str = option("", "folder with the design's four data sets (benchmarks/learning/four_data_sets.py)")
    settings: tuple[str, ...] = option(("digits",), "what to measure", names=SETTINGS)
    seeds: tuple[int, ...] = option((), "in place of the seeds of each setting", nargs="*")
    methods: tuple[str, ...] = option((), "only the rows of these methods", nargs="*")
    flags: str = option("", "further flags of main_pruned.py; give them another --results_dir")
    results_dir: str = option("results/benchmarks/influential_half", "where the trainings and the results are stored")


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Measure what is missing, and print a table for each setting."""
    for name in options.settings:
        setting = SETTINGS[name]
        seeds = options.seeds or SEEDS[: setting.seeds]
        choices = [choice for choice in setting.choices if choice.method in (options.methods or [choice.method])]
        of_seeds = [measure_seed(options, name, seed, [Choice(ALL, 1.0), *choices]) for seed in seeds]
        yield Table([name, "kept", *(f"seed {seed}" for seed in seeds), "mean"])
        for choice in of_seeds[0]:
            accuracies = [100 * of_seed[choice] for of_seed in of_seeds]
            yield [choice.name, format_share(choice.share), *(f"{x:.2f}" for x in (*accuracies, fmean(accuracies)))]


def measure_seed(options: Options, name: str, seed: int, choices: list[Choice]) -> dict[Choice, float]:
    """Return the test accuracy after each choice. Stage 1 is opened only if one is missing."""
    setting = SETTINGS[name]
    run_name = f"{setting.run or name}-{seed}"
    words = f"{setting.flags} --seed {seed} --pruning_algorithm if --threads 1 --resume --quiet --no-plots".split()
    words += [*options.flags.split(), "--results_dir", options.results_dir, "--run_name", run_name]
    accuracies = {}
    with offer_data(options, setting) as data_flags, mock.patch.dict(INFLUENCE, {RECORD: score_alike}):
        open_run = cache(lambda: open_stage1(parse(PruningConfig, [*words, *data_flags], "")))
        for choice in choices:
            key = f"{choice.name} {choice.share:g}".replace(",", "").replace(" ", "_")
            measure = partial(measure_choice, open_run, choice)
            accuracies[choice] = load_result(Path(options.results_dir, run_name), key, measure)
    return accuracies


@contextmanager
def offer_data(options: Options, setting: Setting) -> Iterator[list[str]]:
    """Yield the flags that read the data of a setting."""
    if setting.data == "whole":
        archive = Path(options.cifar, "cifar10.npz")
        if not archive.is_file():
            raise UsageError("--cifar must be a folder with cifar10.npz.")
        with register_archives():
            yield ["--dataset_name", "cifar10", "--val_fraction", str(VAL_FRACTION), "--dataset_path", str(archive)]
    elif setting.data in OF_DESIGN:
        with offer_data_set(options.data, setting.data) as flags:
            yield flags
    elif setting.data.startswith("features_"):
        yield offer_features(options.data, setting.data.removeprefix("features_"), Path(options.results_dir))
    elif setting.data == "fashionmnist":
        yield ["--dataset_name", setting.data, "--dataset_path", options.data]
    elif setting.data.startswith("cifar"):
        with mock.patch.dict(DATASETS):
            register_images(options.cifar, setting.data, range(IMAGES), range(10_000))
            yield ["--dataset_name", setting.data]
    else:
        yield []


def measure_choice(open_run: Callable[[], Stage1], choice: Choice) -> float:
    """Train, and return the test accuracy."""
    stage1 = open_run()
    if choice == Choice(ALL, 1.0):
        return stage1.summary["test_accuracy"]
    config = dataclasses.replace(
        stage1.config,
        pruning_algorithm=choice.method,
        train_ratio=choice.share,
        selection=choice.selection,
        option=choice.option,
        stage2_epochs=stage1.config.epochs / 2 if choice.has_half_of_steps else stage1.config.stage2_epochs,
    )
    summary, _ = run_stage2(dataclasses.replace(stage1, config=config), choice.method, choice.share, reuse=True)
    return summary["test_accuracy"]


if __name__ == "__main__":
    raise SystemExit(main())
