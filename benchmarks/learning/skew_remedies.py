"""Measure what each remedy for skew adds. The same command continues.

    python -m benchmarks.learning.skew_remedies --cifar FOLDER                    cnn_quick on 25,000 images
    python -m benchmarks.learning.skew_remedies --cifar FOLDER --studies resnet   resnet_quick on all of CIFAR-10
    python -m benchmarks.learning.skew_remedies --studies algorithms weights time on the digits

Accuracies are those of the averaged model.
"""

from __future__ import annotations

import re
import time
from collections.abc import Iterable, Mapping
from functools import partial
from pathlib import Path
from statistics import fmean, median
from unittest import mock

import torch
from torch import nn

from decentralized.benchmarks.cifar_arrays import register_images
from decentralized.benchmarks.harness import OwnOptions, Report, benchmark, option
from decentralized.benchmarks.stored_results import load_result
from decentralized.benchmarks.tables import Table
from decentralized.training.core.prepared_job import Execution
from decentralized.training.protocols import load_protocol
from decentralized.training.setup.build import build
from decentralized.utils.args import Config
from decentralized.utils.config.parser import parse
from decentralized.workers.engines.shared_statistics import BACKWARD_SHARE

PLAIN = "--batches equal --batch_norm local --logit_adjustment 0"
PHOTOS = "--dataset_name cifar10_clean --model cnn_quick --augment flip --epochs 5 --amp"
RESNET = "--dataset_name cifar10_clean --model resnet_quick --epochs 10 --augment shift_flip --alpha 0.1 --amp"
REMEDIES = {
    "IID, none": f"--partition iid {PLAIN}",
    "none": f"--alpha 0.1 {PLAIN}",
    "batches": "--alpha 0.1 --batch_norm local --logit_adjustment 0",
    "batches, statistics": "--alpha 0.1 --logit_adjustment 0",
    "batches, adjustment": "--alpha 0.1 --batch_norm local",
    "all three": "--alpha 0.1",
    "all three, --recipe skewed": "--alpha 0.1 --recipe skewed",
    "all-to-all, IID, none": f"--mode all --partition iid {PLAIN}",
    "all-to-all, none": f"--mode all --alpha 0.1 {PLAIN}",
    "all-to-all, batches, statistics": "--mode all --alpha 0.1 --logit_adjustment 0",
    "all-to-all, all three": "--mode all --alpha 0.1",
    "alpha 0.8, none": PLAIN,
    "alpha 0.8, all three": "",
}
NORMALIZED = "--model benchmarks/learning/skew_remedies.py:make_mlp"
ALGORITHMS = ("gossip", "qg", "d2", "tracking", "choco", "relay --mode tree", "pushsum", "diloco --local_steps 3")
STUDIES = ("remedies", "backward", "all-to-all", "server", "resnet", "algorithms", "recipe", "weights", "time")


class Options(OwnOptions):
    cifar: str = option("", "folder with cifar10.npz (benchmarks/cifar_arrays.py)")
    studies: tuple[str, ...] = option(("remedies",), "what to measure", names=STUDIES)
    seeds: tuple[int, ...] = option((301, 302, 303), "seeds of each row")
    results_dir: str = option("results/benchmarks/skew_remedies", "where the results are stored")


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Measure what is missing, and print all results."""
    for study in options.studies:
        if study in ("remedies", "backward", "all-to-all", "resnet"):
            register_images(options.cifar, "cifar10_clean", range(49500 if study == "resnet" else 25000), range(10000))
        if study == "server":
            register_images(options.cifar, "cifar10_clean", range(6000), range(10000))
            rows = [f"--alpha {alpha} --batch_norm {kind}" for alpha in (0.1, 0.8) for kind in ("local", "shared")]
            yield from compare(options, {flags: f"{PHOTOS} --no-amp --protocol fedavg {flags}" for flags in rows})
        elif study == "weights":
            yield from compare_weights(options)
        elif study == "remedies":
            yield from compare(options, {name: f"{PHOTOS} {flags}" for name, flags in REMEDIES.items()})
        elif study == "resnet":
            yield from compare(options, {"none": f"{RESNET} {PLAIN}", "all three": RESNET})
        elif study == "backward":
            graphs = {"ring": f"{PHOTOS} --alpha 0.1", "all-to-all": f"{PHOTOS} --mode all --alpha 0.1"}
            yield from compare(options, graphs, shares=(0.0, 0.25, 0.5))
        elif study == "all-to-all":
            flags = f"{PHOTOS} --no-amp --mode all --alpha 0.1"
            yield from compare(options, {"the defaults": flags})
            yield from compare(options, {"no adjustment": f"{flags} --logit_adjustment 0"}, shares=(0.5,))
        elif study == "algorithms":
            yield from compare_algorithms(options)
        elif study == "recipe":
            networks = ("--model mlp", "--model cnn", "--model cnn_quick", NORMALIZED)
            rows = [f"--alpha 0.1 {network} {recipe}" for network in networks for recipe in ("", "--recipe skewed")]
            yield from compare(options, {flags: flags for flags in rows})
        else:
            yield from compare_times(options)


def compare(options: Options, rows: Mapping[str, str], shares: Iterable[float] = (BACKWARD_SHARE,)) -> Report:
    """Yield the accuracy of each row's flags, for each share of the backward term."""
    yield Table(["training", *map(str, options.seeds), "mean", "processor seconds"])
    for name, flags in rows.items():
        for share in shares:
            accuracies, seconds = zip(*(load(options, flags, seed, share) for seed in options.seeds), strict=True)
            shown = [f"{100 * accuracy:.1f}" for accuracy in (*accuracies, fmean(accuracies))]
            yield [name if share == BACKWARD_SHARE else f"{name}, share {share}", *shown, f"{fmean(seconds):.0f}"]


def compare_algorithms(options: Options) -> Report:
    """Yield what each remedy does to each algorithm, with an MLP that has BatchNorm."""
    columns = {
        "none": PLAIN,
        "batches": "--batches proportional --batch_norm local --logit_adjustment 0",
        "and statistics": "--batches proportional --batch_norm shared --logit_adjustment 0",
        "and adjustment": "--batches proportional --batch_norm shared --logit_adjustment 0.5",
    }
    yield Table(["algorithm", "alpha", *columns])
    for algorithm in ALGORITHMS:
        for alpha in (0.1, 0.8):
            common = f"{NORMALIZED} --epochs 10 --alpha {alpha} --protocol {algorithm}"
            runs = [[load(options, f"{common} {flags}", seed) for seed in options.seeds] for flags in columns.values()]
            yield [algorithm, str(alpha), *(f"{100 * fmean(run[0] for run in column):.1f}" for column in runs)]


def compare_weights(options: Options) -> Report:
    """Yield what weights by samples do to an MLP, and to the robust rules."""
    rules = [f"--model mlp --mode all --byzantine 1:sign_flip --aggregation {rule}" for rule in ("median", "clipped")]
    kinds = ("equal", "samples")
    yield Table(["training", "alpha", *kinds])
    for flags in ("--model mlp", *rules):
        for alpha in (0.1, 0.8):
            common = f"{flags} --epochs 15 --alpha {alpha} --worker_weights"
            runs = [[load(options, f"{common} {kind}", seed) for seed in options.seeds] for kind in kinds]
            yield [flags, str(alpha), *(f"{100 * fmean(run[0] for run in column):.1f}" for column in runs)]


def compare_times(options: Options) -> Report:
    """Yield the time of a training with the default remedies, over that with none."""
    settings = [f"--model mlp --num_workers {N} --alpha {a} --min_shard 2" for N in (8, 64) for a in (0.1, 0.8)]
    if options.cifar:
        register_images(options.cifar, "cifar10_clean", range(25000), range(100))
        settings += [f"{PHOTOS} --alpha 0.1 --max_rounds 60", f"{PHOTOS} --alpha 0.1 --max_rounds 60 --no-amp"]
    yield Table(["training", "time over that without remedies"])
    for flags in settings:
        ratios = [train(flags, seed)[1] / train(f"{flags} {PLAIN}", seed)[1] for seed in options.seeds]
        yield [flags, f"{median(ratios):.2f}"]


def load(options: Options, flags: str, seed: int, share: float = BACKWARD_SHARE) -> tuple[float, float]:
    """Return the stored result of a training."""
    name = re.sub(r"\W+", "-", f"{flags} {share} {seed}")
    with mock.patch.object(Execution, "backward_share", share):
        return load_result(Path(options.results_dir), name, partial(train, flags, seed))


def train(flags: str, seed: int) -> tuple[float, float]:
    """Return the test accuracy, and the processor seconds of the rounds."""
    config = parse(Config, [*flags.split(), "--seed", str(seed), "--threads", "1", "--quiet"], "", varied=True)
    job, protocol = build(config), load_protocol(config)
    fleet = job.make_fleet()
    start = time.process_time()
    for event in protocol.run(fleet, job):
        if event.done == config.max_rounds:
            break
    seconds = time.process_time() - start
    ids_m = torch.arange(len(job.test_samples.targets_n))
    return fleet.evaluate(job.test_samples, ids_m, protocol.model(fleet))["accuracy"].item(), seconds


def make_mlp(outputs: int, shape: tuple[int, ...]) -> nn.Module:
    """Return an MLP with BatchNorm for the digits."""
    layers = [layer for _ in range(2) for layer in (nn.Linear(64, 64), nn.BatchNorm1d(64), nn.ReLU())]
    return nn.Sequential(nn.Flatten(), *layers, nn.Linear(64, outputs))


if __name__ == "__main__":
    raise SystemExit(main())
