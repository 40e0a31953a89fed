"""The ground truth for single predictions: the margins of test samples after trainings on random halves of the data.

Legend: R repeats, M halves, g samples of a half, Q test samples, C classes.
"""

from __future__ import annotations

from functools import partial

import torch
from torch import Tensor, nn

from decentralized.scoring.retrain import draw_groups, reseed_job, train_replicas
from decentralized.scoring.stage1 import Stage1
from decentralized.storage.tensor_files import load_tensor
from decentralized.training.protocols import load_protocol
from decentralized.training.setup.build import change_length
from decentralized.utils.digest import digest_tensors
from decentralized.workers.evaluation import compute_outputs

REPEATS = 2
MOST_TESTS = 400


def load_outputs(stage1: Stage1) -> Tensor:
    """Return the outputs [R, M, Q, C] for :func:`select_tests` without each half. Each training is stored."""
    outputs = []
    for removed_g in draw_groups(stage1):
        digest = digest_tensors({"removed": removed_g})[:12]
        for repeat in range(REPEATS):
            path = stage1.folder / "halves" / f"{digest}-{repeat}.safetensors"
            outputs.append(load_tensor(path, "outputs", partial(train_without, stage1, removed_g, repeat)))
    return torch.stack(outputs).unflatten(0, (-1, REPEATS)).transpose(0, 1)


def select_tests(stage1: Stage1) -> Tensor:
    """Return the ids of the test samples whose outputs are stored, in a random order."""
    count = len(stage1.job.dataset.test_targets_m)
    return torch.randperm(count, generator=torch.Generator().manual_seed(0))[:MOST_TESTS]


def train_without(stage1: Stage1, removed_g: Tensor, repeat: int) -> Tensor:
    """Train for as many passes over the other half, and return the averaged model's outputs [Q, C]."""
    ids = stage1.job.train_ids
    job = reseed_job(stage1.job, repeat, ids[~torch.isin(ids, removed_g)])
    job = change_length(job, job.config.epochs / 2, ())  # an epoch has the steps of the whole shards
    fleet = train_replicas(job, load_protocol(job.config).rounds(job), job.sample_weights_n[None])
    return compute_outputs(job.engine, fleet.consensus(), job.test_samples, select_tests(stage1))[0].cpu()


class ResidualBlock(nn.Module):
    """Add two convolutions to a shortcut, and halve the image."""

    def __init__(self, inputs: int, outputs: int):
        super().__init__()
        self.branch = nn.Sequential(convolve(inputs, outputs, 3, 2), nn.ReLU(), convolve(outputs, outputs, 3, 1))
        self.shortcut = convolve(inputs, outputs, 2, 2)

    def forward(self, images: Tensor) -> Tensor:
        return torch.relu(self.branch(images) + self.shortcut(images))


def convolve(inputs: int, outputs: int, size: int, stride: int) -> nn.Module:
    """Return a convolution with BatchNorm."""
    convolution = nn.Conv2d(inputs, outputs, size, stride, padding=(size - 1) // 2, bias=False)
    return nn.Sequential(convolution, nn.BatchNorm2d(outputs))


def build_thin_resnet(classes: int, shape: tuple[int, ...]) -> nn.Module:
    """Return a ResNet with three blocks of 16, 32 and 64 channels."""
    stem = [convolve(shape[0], 16, 3, 1), nn.ReLU()]
    blocks = [ResidualBlock(16, 16), ResidualBlock(16, 32), ResidualBlock(32, 64)]
    return nn.Sequential(*stem, *blocks, nn.AdaptiveAvgPool2d(1), nn.Flatten(), nn.Linear(64, classes))
