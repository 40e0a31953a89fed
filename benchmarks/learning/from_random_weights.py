"""Train SqueezeNet and the ResNets from random weights, with their defaults.

    python -m benchmarks.learning.from_random_weights --images CIFAR    the same command continues

"central" is a plain PyTorch loop with the same network, rates and total batch. Times are processor seconds of one
thread, with the evaluations.
"""

from __future__ import annotations

import time
from pathlib import Path
from typing import Any, NamedTuple
from unittest import mock

import torch
from torch import nn

from decentralized.benchmarks.harness import OwnOptions, Report, benchmark, option
from decentralized.benchmarks.image_subsets import link_subset
from decentralized.benchmarks.learning.against_central import train_centrally
from decentralized.benchmarks.tables import Table
from decentralized.networks.architectures.torchvision_models import resnet18
from decentralized.storage.run_files import read_json, read_result, write_json
from decentralized.training.core.data_split import load_data
from decentralized.training.runner import train_seeds
from decentralized.training.setup.build import build
from decentralized.utils.args import Config
from decentralized.utils.config.parser import parse
from decentralized.utils.registry import NETWORKS


class Training(NamedTuple):
    """Describe a training."""

    images: int | None  # of CIFAR-10; None means the digits
    flags: str
    is_thin: bool = False
    is_central: bool = False


TRAININGS = {
    "squeezenet_bn": Training(10_000, "--model squeezenet_bn --epochs 3"),
    "central": Training(10_000, "--model squeezenet_bn --epochs 3", is_central=True),
    "squeezenet": Training(10_000, "--model squeezenet --epochs 3"),
    "cnn_quick": Training(10_000, "--model cnn_quick --epochs 3"),
    "resnet18": Training(4000, "--model resnet18 --epochs 2 --num_workers 4"),
    "resnet50": Training(4000, "--model resnet50 --epochs 2 --num_workers 4 --image_size 16"),
    "thin_long": Training(5000, "--model resnet18 --epochs 40", is_thin=True),
    "thin_skewed": Training(5000, "--model resnet18 --epochs 3 --alpha 0.1", is_thin=True),
    "thin_all": Training(5000, "--model resnet18 --epochs 3 --mode all", is_thin=True),
    "thin_rate": Training(5000, "--model resnet18 --epochs 3 --lr 0.1 --momentum 0.9", is_thin=True),
    "digits_squeezenet_bn": Training(None, "--model squeezenet_bn --epochs 10"),
    "digits_resnet18": Training(None, "--model resnet18 --epochs 10"),
    "digits_resnet50": Training(None, "--model resnet50 --epochs 10"),
}
# Under this name, the thin network gets the initial weights and the defaults of the product.
THIN = {"resnet18": "decentralized.benchmarks.learning.from_random_weights:build_thin_resnet18"}


class Options(OwnOptions):
    images: str = option("", "folder of CIFAR-10 with train/ and test/")
    trainings: tuple[str, ...] = option(tuple(TRAININGS), "what to measure", names=TRAININGS)
    seed: int = option(21, "of the shards, the initial weights and the batches")
    results_dir: str = option("results/benchmarks/from_random_weights", "where the trainings and results are stored")


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Measure what is missing, and print all results."""
    yield Table(["training", "accuracy", "seconds"])
    for name in options.trainings:
        path = Path(options.results_dir) / f"{name}-seed{options.seed}.json"
        if not path.is_file():
            write_json(path, measure_training(options, TRAININGS[name], path.stem))
        results = read_json(path)
        yield [name, f"{100 * results['accuracy']:.1f}", round(results["seconds"])]


def measure_training(options: Options, training: Training, run_name: str) -> dict[str, float]:
    """Return the test accuracy of a training, and its time."""
    words = f"{training.flags} --seed {options.seed} --threads 1 --overwrite --quiet --no-plots".split()
    words += ["--results_dir", options.results_dir, "--run_name", run_name]
    if training.images:
        words += ["--dataset_path", str(link_subset(options.images, Path(options.results_dir), training.images))]
    config = parse(Config, words, "")
    load_data(config)  # otherwise the first training would pay for decoding the images

    start = time.process_time()
    with mock.patch.dict(NETWORKS, THIN if training.is_thin else {}):
        accuracy = train_one_model(config) if training.is_central else train_workers(config)
    return {"accuracy": accuracy, "seconds": time.process_time() - start}


def train_workers(config: Config) -> float:
    """Return the test accuracy of the workers' averaged model."""
    _, [run_dir] = train_seeds(config)
    return read_result(run_dir)["test_accuracy"]


def train_one_model(config: Config) -> float:
    """Return the test accuracy of the central loop. It gets the fast memory layout that the workers have."""
    job = build(config)
    job.model.to(memory_format=torch.channels_last)  # type: ignore[call-overload]
    return float((train_centrally(job) == job.dataset.test_targets_m.numpy()).mean())


def build_thin_resnet18(classes: int, shape: tuple[int, int, int]) -> nn.Module:
    """Return ResNet-18 with a quarter of its channels, initialized as torchvision does."""
    network = resnet18(classes, shape)
    for name, layer in list(network.named_modules()):
        if isinstance(layer, nn.Conv2d):
            inputs = shape[0] if name == "conv1" else layer.in_channels // 4
            geometry: tuple[Any, Any, Any] = layer.kernel_size, layer.stride, layer.padding
            convolution = nn.Conv2d(inputs, layer.out_channels // 4, *geometry, bias=False)
            nn.init.kaiming_normal_(convolution.weight, mode="fan_out", nonlinearity="relu")
            network.set_submodule(name, convolution)
        elif isinstance(layer, nn.BatchNorm2d):
            network.set_submodule(name, nn.BatchNorm2d(layer.num_features // 4))
        elif isinstance(layer, nn.Linear):
            network.set_submodule(name, nn.Linear(layer.in_features // 4, classes))
    return network


if __name__ == "__main__":
    raise SystemExit(main())
