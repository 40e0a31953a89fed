"""Offer trainings that memorize their data within minutes of a CPU: a wide MLP, and random features of photographs.

Legend: n images, H and W pixels, F features.
"""

from __future__ import annotations

import math
from pathlib import Path

import numpy as np
import torch
from torch import Tensor, nn

from decentralized.attribution.trajectory import Trajectory
from decentralized.benchmarks.learning.four_data_sets import offer_data_set
from decentralized.data.core.arrays import ReadOptions
from decentralized.utils.registry import DATASETS, load

WIDE = f"{__file__}:wide"
FILTERS, FEATURES = 64, 192


def wide(outputs: int, shape: tuple[int, ...]) -> nn.Module:
    """Return an MLP with hidden layers of 384 and 192 units."""
    hidden = nn.Linear(math.prod(shape), 384), nn.ReLU(), nn.Linear(384, 192), nn.ReLU()
    return nn.Sequential(nn.Flatten(), *hidden, nn.Linear(192, outputs))


def score_alike(trajectory: Trajectory) -> Tensor:
    """Give all samples the same score."""
    return torch.ones(len(trajectory.worker_of_n))


def offer_features(folder: str, name: str, results_dir: Path) -> list[str]:
    """Return the flags that read the features of one of the four data sets. They are computed once."""
    path = results_dir / f"features_{name}.npz"
    if not path.is_file():
        with offer_data_set(folder, name):
            data = load(DATASETS, name, "data set")(Path(folder), ReadOptions())
        features_nF = compute_features(torch.cat([data.inputs_n, data.test_inputs_m])).numpy()
        train, test = np.split(features_nF, [len(data.inputs_n)])
        results_dir.mkdir(parents=True, exist_ok=True)
        np.savez(path, X=train, y=data.targets_n.numpy(), X_test=test, y_test=data.test_targets_m.numpy())
    return ["--dataset_name", "arrays", "--dataset_path", str(path)]


def compute_features(images_n3HW: Tensor) -> Tensor:
    """Return fixed random convolutions [n, F] of uint8 images. No label is read."""
    # 1. The filters are whitened patches of the images.
    patches = nn.functional.unfold(images_n3HW[:2000] / 255, 5, stride=7).transpose(1, 2).flatten(0, 1)
    mean = patches.mean(0)
    variances, axes = torch.linalg.eigh(patches.T.cov())
    whitening = axes / (variances + 0.003).sqrt() @ axes.T
    chosen = torch.randperm(len(patches), generator=torch.Generator().manual_seed(0))[:FILTERS]
    filters = nn.functional.normalize((patches[chosen] - mean) @ whitening, dim=1) @ whitening

    # 2. Both signs of their responses are averaged over each quarter.
    parts = []
    for batch in images_n3HW.split(500):
        responses = nn.functional.conv2d(batch / 255, filters.view(-1, 3, 5, 5), -filters @ mean, stride=2)
        pooled = nn.functional.adaptive_avg_pool2d(torch.cat([responses, -responses], 1).relu(), 2)
        parts.append(pooled.flatten(1).sqrt())
    features = torch.cat(parts)

    # 3. The main components are partly whitened.
    features -= features.mean(0)
    variances, axes = torch.linalg.eigh(features[:20000].T.cov())
    features_nF = features @ axes[:, -FEATURES:] / variances[-FEATURES:] ** 0.35
    return features_nF / features_nF.std()
