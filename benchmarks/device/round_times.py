"""Time our rounds beside the two loops that a user would write instead, on images like those of CIFAR-10.

Each function builds a training in a measuring process (common.Probe), and returns a function of the seconds to run it,
which gives its images a second. The two loops get their images ready on the device, and cuDNN's fastest kernels. Our
rounds draw and augment theirs, and keep to deterministic kernels.

Legend: N workers.
"""

from __future__ import annotations

import itertools
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

import torch
import torch.nn.functional as F
from torch import Tensor, nn

from decentralized.benchmarks.common import repeat_for
from decentralized.data.core.arrays import Arrays
from decentralized.data.tasks.classification import Classification
from decentralized.networks import load_model
from decentralized.training.measuring.round_losses import LateLosses
from decentralized.training.setup.build import build
from decentralized.training.trainer import Trainer
from decentralized.utils.args import Config
from decentralized.utils.config.parser import parse
from decentralized.utils.registry import DATASETS

Measure = Callable[[float], float]

N = 8
CLASSES = 10
IMAGES, TEST_IMAGES = 20_000, 100
LR, MOMENTUM, WEIGHT_DECAY = 0.01, 0.9, 5e-4


def choose_shape(device: str) -> tuple[int, int, int]:
    """Return the shape of an image. A CPU only tries the benchmark."""
    return (3, 8, 8) if device == "cpu" else (3, 32, 32)


def parse_flags(network: str, batch_size: int | None, device: str) -> Config:
    """Return the settings of main.py for CIFAR-10. ``batch_size``: None is the network's default."""
    flags = f"--dataset_name cifar10 --model {network} --num_workers {N} --epochs 1000 --device {device} --quiet"
    if device != "cpu":
        flags += " --amp"
    if batch_size is not None:
        flags += f" --batch_size {batch_size}"
    return parse(Config, flags.split(), "")


def time_our_rounds(network: str, batch_size: int | None, device: str) -> Measure:
    """Prepare the rounds of main.py, without its evaluations and checkpoints."""
    images = torch.randint(256, (IMAGES, *choose_shape(device)), dtype=torch.uint8)
    labels = torch.arange(IMAGES) % CLASSES
    task = Classification([str(label) for label in range(CLASSES)])
    DATASETS["cifar10"] = lambda *_: Arrays(images, labels, images[:TEST_IMAGES].flip(2), labels[:TEST_IMAGES], task)
    job = build(parse_flags(network, batch_size, device))
    with tempfile.TemporaryDirectory() as folder:
        trainer = Trainer(job, Path(folder))
    rounds = trainer.protocol.run(trainer.fleet, job)
    losses = LateLosses(trainer.fleet.device)
    return prepare_timing(lambda: losses.put(next(rounds)), int(job.batches.sizes_N.sum()), device)


def time_textbook_loop(network: str, batch_size: int, device: str) -> Measure:
    """Prepare a module and an optimizer for each worker. They step one after the other in float32, and then average."""
    torch.backends.cudnn.benchmark = True
    models = [build_network(network, device) for _ in range(N)]
    optimizers = [torch.optim.SGD(model.parameters(), LR, MOMENTUM, weight_decay=WEIGHT_DECAY) for model in models]
    states = [[tensor for tensor in model.state_dict().values() if tensor.is_floating_point()] for model in models]
    batches = draw_batches(batch_size, device, torch.contiguous_format)

    def make_round() -> None:
        for model, optimizer in zip(models, optimizers, strict=True):
            images, labels = next(batches)
            optimizer.zero_grad()
            F.cross_entropy(model(images), labels).backward()
            optimizer.step()
        sums = [torch._foreach_add(states[k - 1], states[(k + 1) % N]) for k in range(N)]
        for state, of_neighbours in zip(states, sums, strict=True):
            torch._foreach_add_(state, of_neighbours)
            torch._foreach_div_(state, 3)

    return prepare_timing(make_round, N * batch_size, device)


def time_central_network(network: str, batch_size: int, device: str, is_compiled: bool = False) -> Measure:
    """Prepare one module for the images of all workers: in bfloat16 and channels_last, and recorded as a CUDA graph."""
    torch.backends.cudnn.benchmark = True
    model = build_network(network, device).to(memory_format=torch.channels_last)  # type: ignore[call-overload]
    optimizer = torch.optim.SGD(model.parameters(), LR, MOMENTUM, weight_decay=WEIGHT_DECAY, fused=True)
    forward = torch.compile(model) if is_compiled else model
    images, labels = next(draw_batches(N * batch_size, device, torch.channels_last))

    def make_step() -> None:
        optimizer.zero_grad()
        with torch.autocast("cuda", torch.bfloat16, enabled=device != "cpu", cache_enabled=False):
            loss = F.cross_entropy(forward(images), labels)
        loss.backward()
        optimizer.step()

    return prepare_timing(make_step if device == "cpu" else record_step(make_step, device), len(labels), device)


def record_step(make_step: Callable[[], None], device: str) -> Callable[[], None]:
    """Return a function that replays a step."""
    with torch.cuda.device(device):
        stream, graph = torch.cuda.Stream(), torch.cuda.CUDAGraph()
        stream.wait_stream(torch.cuda.current_stream())
        with torch.cuda.stream(stream):
            for _ in range(3):  # cuDNN chooses its kernels, and the optimizer makes its state
                make_step()
        with torch.cuda.graph(graph, stream=stream):
            make_step()

    def replay(_: object = make_step) -> None:  # which holds the tensors that the graph reads
        graph.replay()

    return replay


def build_network(network: str, device: str) -> nn.Module:
    """Return a new network on the device."""
    return load_model(network, CLASSES, choose_shape(device), seed=0).to(device)


def draw_batches(size: int, device: str, layout: torch.memory_format) -> Iterator[tuple[Tensor, Tensor]]:
    """Return an endless row of random images and labels, which are on the device already."""
    batches = []
    for _ in range(N):
        images = torch.randn(size, *choose_shape(device), device=device).contiguous(memory_format=layout)
        batches.append((images, torch.randint(CLASSES, (size,), device=device)))
    return itertools.cycle(batches)


def prepare_timing(make_round: Callable[[], object], images: int, device: str) -> Measure:
    """Warm a round of so many images up, and return the function that times it."""
    at_once = 1 if device == "cpu" else 10

    def measure(seconds: float) -> float:
        rounds, elapsed = repeat_for(seconds, make_round, torch.device(device), at_once)
        return rounds * images / elapsed

    measure(0.0)
    return measure
