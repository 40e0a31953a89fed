"""Time convolutional networks under the commands' defaults, against plain PyTorch.

    python -m benchmarks.speed.convolutions                     it needs pip install ".[pretrained]"
    python -m benchmarks.speed.convolutions --threads 2         plain PyTorch then has two threads in each operator
    python -m benchmarks.speed.convolutions --without_onednn    as a build without oneDNN

A round is the steps of eight workers and their averaging, with all remedies for skew. The plain side makes eight steps
of one model on batches that lie ready, in channels_last. All sides take turns, and a figure is the median of the turns.
"""

from __future__ import annotations

import copy
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from statistics import median

import numpy as np
import torch
from torch import Tensor, nn

from decentralized.benchmarks.common import median_ratio, take_warm_turns, time_calls
from decentralized.benchmarks.harness import POSITIVE, OwnOptions, Report, benchmark, option
from decentralized.benchmarks.tables import Table
from decentralized.networks.frozen_parts import set_mode
from decentralized.training.core.final_pass import attach_network, compute_pass
from decentralized.training.core.prepared_job import Job
from decentralized.training.protocols.gossip import Gossip
from decentralized.training.setup.build import build
from decentralized.utils.args import Config
from decentralized.utils.config.parser import parse
from decentralized.workers.derivatives import Derivatives

TUNED = "--model timm:resnet18.a1_in1k --pretrained"
NO_REMEDIES = "--batches equal --batch_norm local --logit_adjustment 0"
CASES = {
    "resnet18": ("round", "--model resnet18"),
    "resnet50": ("round", "--model resnet50"),
    "resnet_quick": ("round", "--model resnet_quick"),
    "resnet_quick_without_remedies": ("round", f"--model resnet_quick {NO_REMEDIES}"),
    "cnn_quick": ("round", "--model cnn_quick"),
    "fine-tuning": ("round", TUNED),
    "test": ("test", TUNED),
    "if": ("features", TUNED),
    "dice": ("products", TUNED),
}
IMAGES, PASSED = 3000, 64
PLAIN_BATCH = 16  # of a pass: the fastest of 8, 16, 32 and 128

Work = Callable[[], object]


class Options(OwnOptions):
    cases: tuple[str, ...] = option(tuple(CASES), "what to time", names=CASES)
    threads: int = option(1, "threads of each side", POSITIVE)
    without_onednn: bool = option(False, "switch oneDNN off")
    turns: int = option(5, "how often each side is timed", POSITIVE)


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Print the speed of each case as a multiple of plain PyTorch's."""
    images = write_images(options.folder)
    torch.backends.mkldnn.enabled = not options.without_onednn  # type: ignore[assignment]
    clock = time.process_time if options.threads == 1 else time.perf_counter
    yield Table(["case", "plain PyTorch, seconds", "speed with --no-winograd", "speed with --winograd"])
    for name in options.cases:
        work, flags = CASES[name]
        words = f"{flags} --augment flip --threads {options.threads} --device cpu --quiet".split()
        sides = {}
        for choice in ("--no-winograd", "--winograd"):
            job = build(parse(Config, [*words, choice, "--dataset_path", str(images)], ""))
            sides[choice] = partial(time_calls, prepare_work(job, work), clock=clock)
        sides["plain"] = partial(time_on_threads, prepare_plain_work(job, work), options.threads, clock)
        seconds = take_warm_turns(sides, options.turns)
        plain = seconds.pop("plain")
        yield [name, f"{median(plain):.2f}", *(f"{median_ratio(plain, ours):.2f}" for ours in seconds.values())]


def write_images(folder: Path) -> Path:
    """Write random images of CIFAR's shape in ten classes, and return their file."""
    random = np.random.default_rng(0)
    images = random.integers(256, size=(IMAGES, 3, 32, 32), dtype=np.uint8)
    np.savez(folder / "images.npz", x=images, y=random.integers(10, size=IMAGES))
    return folder / "images.npz"


def time_on_threads(work: Work, threads: int, clock: Callable[[], float]) -> float:
    """Return the seconds of some work whose operators use so many threads."""
    torch.set_num_threads(threads)
    seconds = time_calls(work, clock=clock)
    torch.set_num_threads(1)
    return seconds


def prepare_work(job: Job, work: str) -> Work:
    """Return a round of the job, or one of its passes over some images."""
    fleet, ids_m = job.make_fleet(), job.train_ids[:PASSED]
    model_1D = fleet.consensus()
    if work == "round":
        return partial(next, Gossip().run(fleet, job))
    if work == "test":
        return partial(fleet.evaluate, job.samples, ids_m, model_1D)
    if work == "features":
        return partial(compute_pass, job, attach_network(job, model_1D[0]), job.samples, ids_m)
    rows_2D = fleet.rows_RD[:2]
    direction_2P = torch.randn(2, fleet.layout.P)
    return partial(Derivatives(fleet).sample_products, rows_2D, direction_2P, job.samples, list(ids_m.chunk(2)))


def prepare_plain_work(job: Job, work: str) -> Work:
    """Return the same work in plain PyTorch."""
    model = copy.deepcopy(job.model).to(memory_format=torch.channels_last)  # type: ignore[call-overload]
    set_mode(model, train=work == "round")
    if work == "round":
        batches = job.train_ids[: job.config.num_workers * job.config.batch_size].split(job.config.batch_size)
        optimizer = torch.optim.SGD(model.parameters(), 1e-3, momentum=0.9, weight_decay=5e-4)
        return partial(make_steps, model, optimizer, [job.samples.plain(ids_B) for ids_B in batches])
    inputs = job.samples.plain(job.train_ids[:PASSED])[0].split(PLAIN_BATCH)
    if work != "products":
        return torch.no_grad()(lambda: [model(inputs_B) for inputs_B in inputs])
    parameters = {name: tensor.detach() for name, tensor in model.named_parameters()}
    direction = {name: torch.randn_like(tensor) for name, tensor in parameters.items()}

    def differentiate(inputs_B: Tensor) -> object:
        return torch.func.jvp(partial(torch.func.functional_call, model, args=inputs_B), (parameters,), (direction,))

    return lambda: [differentiate(inputs_B) for inputs_B in inputs]


def make_steps(model: nn.Module, optimizer: torch.optim.Optimizer, batches: list[tuple[Tensor, Tensor]]) -> None:
    """Make a step on each batch."""
    for inputs_B, labels_B in batches:
        optimizer.zero_grad()
        nn.functional.cross_entropy(model(inputs_B), labels_B).backward()
        optimizer.step()


if __name__ == "__main__":
    raise SystemExit(main())
