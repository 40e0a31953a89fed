"""Tell whether the classes of some images have a direction, as arrows and letters do. Mirroring destroys such classes.

The asymmetry of an image is its features minus those of its mirror image. If a class has no direction, its asymmetries
come with either sign. So a linear classifier cannot tell its images from their mirror images better than by chance.
Each class is judged alone, which also finds one directed class among many, and serves an owner that has only one.

Legend: n images, k drawn images, B images of a batch, C classes, F features, K filters.
"""

from __future__ import annotations

import math

import numpy as np
import torch
import torch.nn.functional as F
from scipy.special import bdtrc
from torch import Tensor

from decentralized.utils.random import uniform

DRAWN_IMAGES = 3000  # of all classes, within the limits for each
FEWEST_OF_CLASS, MOST_OF_CLASS = 40, 150
SIDE = 24  # pixels
ANGLES = 4
FILTERS = 48
FOLDS = 5
SHRINKAGE = 2.0  # of the covariance of features that have the variance 1
LEEWAY = 0.15  # in the share of hits: classes of photographs lean a little to one side
FALSE_ALARMS = 0.01


def has_direction(images_n: Tensor, class_n: Tensor, has_all_classes: bool = True) -> bool:
    """Return whether the images [n] of some class clearly differ from their mirror images.

    If these are all classes, then what they share is no direction, such as a watermark or light from the left."""
    ids_k = torch.from_numpy(draw_images(class_n.numpy()))
    asymmetry_kF = torch.cat([measure_asymmetry(images_n[ids]) for ids in ids_k.split(32)])
    values_kF = whiten_features(asymmetry_kF.double().numpy())
    class_k = class_n[ids_k].numpy()
    classes_C, size_C = np.unique(class_k, return_counts=True)

    hits_C = np.array([count_hits(values_kF[class_k == c]) for c in classes_C])
    usual_C = np.full(len(classes_C), 0.5)
    if has_all_classes and len(classes_C) > 1:
        usual_C = np.maximum(usual_C, [measure_shared_lean(values_kF, class_k == c) for c in classes_C])
    usual_C = np.minimum(usual_C + LEEWAY, 1)

    # How likely so many hits are without a direction: in any one class, or in all, if each is too small to tell.
    chance_of_one = len(classes_C) * bdtrc(hits_C - 1, size_C, usual_C).min()
    chance_of_all = bdtrc(hits_C.sum() - 1, size_C.sum(), np.average(usual_C, weights=size_C))
    return bool(min(chance_of_one, chance_of_all) < FALSE_ALARMS)


def draw_images(class_n: np.ndarray) -> np.ndarray:
    """Return the ids [k] of some images of each class, evenly spread and in their order."""
    classes_C = np.unique(class_n)
    most = np.clip(DRAWN_IMAGES // len(classes_C), FEWEST_OF_CLASS, MOST_OF_CLASS)
    class_ids = [np.flatnonzero(class_n == c) for c in classes_C]
    return np.concatenate([ids[np.linspace(0, len(ids) - 1, min(most, len(ids))).astype(int)] for ids in class_ids])


def measure_asymmetry(images_B: Tensor) -> Tensor:
    """Return the features [B, F] of images minus those of their mirror images."""
    small_B = F.adaptive_avg_pool2d(images_B.float(), SIDE)
    return extract_features(small_B) - extract_features(small_B.flip(-1))


def extract_features(images_B: Tensor) -> Tensor:
    """Return features [B, F]: where colours and edges are, and which shapes the edges form, wherever those lie."""
    edges_B = measure_edges(images_B)
    filters_K = uniform("direction", torch.arange(FILTERS * ANGLES * 9)).view(FILTERS, ANGLES, 3, 3)
    filters_K = filters_K - filters_K.mean((2, 3), keepdim=True)
    shapes_B = F.conv2d(F.avg_pool2d(edges_B, 4, stride=2), filters_K)
    features = [
        F.adaptive_avg_pool2d(images_B, (3, 2)),
        F.adaptive_avg_pool2d(edges_B, 4),
        shapes_B.amax((2, 3)),
        shapes_B.amin((2, 3)),
    ]
    return torch.cat([feature.flatten(1) for feature in features], 1)


def measure_edges(images_B: Tensor) -> Tensor:
    """Return how strong an edge of each angle is at each pixel, whichever side is brighter."""
    across_B = images_B[..., 1:-1, 2:] - images_B[..., 1:-1, :-2]
    down_B = images_B[..., 2:, 1:-1] - images_B[..., :-2, 1:-1]
    energy_B = (across_B.square() + down_B.square()).sum(1, keepdim=True)
    angles = [math.pi * k / ANGLES for k in range(ANGLES)]
    slopes = [across_B * math.cos(angle) + down_B * math.sin(angle) for angle in angles]
    shares_B = torch.stack([slope_B.square().sum(1) for slope_B in slopes], 1) / (energy_B + 1)
    return shares_B.square().square() * energy_B.sqrt()  # the power leaves little to the neighbouring angles


def whiten_features(values_kF: np.ndarray) -> np.ndarray:
    """Return the features with about equal variance in all directions."""
    values_kF = values_kF / (np.sqrt(np.square(values_kF).mean(0)) + 1e-2)
    variance_F, axes_FF = np.linalg.eigh(values_kF.T @ values_kF / len(values_kF))
    return values_kF @ axes_FF / np.sqrt(variance_F + SHRINKAGE)


def count_hits(values_kF: np.ndarray) -> int:
    """Return how many images of a class lean to the same side as those of its other folds.

    A fold is a run of neighbours, so that the frames of a burst seldom vouch for each other."""
    total_F = values_kF.sum(0)
    folds = np.array_split(values_kF, FOLDS)
    return sum(int((fold_kF @ (total_F - fold_kF.sum(0)) > 0).sum()) for fold_kF in folds)


def measure_shared_lean(values_kF: np.ndarray, is_own_k: np.ndarray) -> float:
    """Return the share of the other classes' images that lean to the side of one class."""
    leans_k = values_kF @ values_kF[is_own_k].sum(0) > 0
    return float(leans_k[~is_own_k].mean())
