"""Group the images that show one scene, such as the frames of a burst or augmented copies, by a network's features.

Such images share a label, right or wrong. A regression that leaves out only one of them learns it from the others.

1. Two images are similar if they are much nearer to each other than to their further neighbours. Digits, or the views
   of a fixed camera, are near to many others, and so need to be nearer still.
2. Groups are joined in the order of their most similar images, as long as they are similar on average too. So no chain
   of look-alikes spans a class.
3. A group never gets more than half of the training images with a label. The others must still teach that class.
4. A group counts only if a gap separates it from all other images. But if most have such a gap, the others are taken
   for scenes that have fallen into pieces.

The search takes linear memory and quadratic time. At 50,000 images, that is a small part of the features' time.

Legend: m images, b of them in a piece, F features, K neighbours, E pairs of similar images.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np
import pandas as pd
import torch
from torch import Tensor
from torch.nn.functional import normalize

# A distance is 1 minus the cosine of standardized features. An image's reach is that to a further neighbour.
NEIGHBOURS = 64
MOST_NEIGHBOURS = 0.25  # share of all images
SMALLEST_REACH = 0.1  # so that a long burst of nearly equal frames is no background to itself
SIMILAR = 0.5  # this distance and the next two are shares of the reach
SIMILAR_ON_AVERAGE = 0.7
CLOSE = 0.3
GAP = 0.8  # the distance of each image to the next of its group, at most, as a share of that to the nearest stranger
MOSTLY_APART = 0.6  # of the images in groups
MOST_OF_LABEL = 0.5
COSINES_AT_ONCE = 2**24


class Scenes(NamedTuple):
    """Hold the group of each image, and whether another training image is too close to be a mere look-alike."""

    group_m: np.ndarray
    is_close_m: np.ndarray


def group_similar_images(features_mF: Tensor, labels_m: np.ndarray) -> Scenes:
    """Group images. ``labels_m``: of training images; -1 for the others, whose labels have no say."""
    centred_mF = features_mF.float() - features_mF.float().mean(0)
    directions_mF = normalize(centred_mF / centred_mF.std(0).clamp(min=1e-6))
    distances_mK, neighbours_mK = find_neighbours(directions_mF)
    reach_m = distances_mK[:, -1].clip(SMALLEST_REACH, 1)
    relative_mK = distances_mK / np.minimum(reach_m[:, None], reach_m[neighbours_mK])
    first_E, rank_E = np.nonzero(relative_mK < SIMILAR)
    pairs_E2 = np.column_stack([first_E, neighbours_mK[first_E, rank_E]])
    order_E = relative_mK[first_E, rank_E].argsort(kind="stable")
    group_m = join_pairs(pairs_E2[order_E], directions_mF.numpy(), reach_m, labels_m)
    is_apart_m = find_apart(group_m, distances_mK, neighbours_mK)
    if is_apart_m.sum() < MOSTLY_APART * (np.bincount(group_m)[group_m] > 1).sum():
        group_m = np.where(is_apart_m, group_m, np.arange(len(group_m)))
    is_frame_mK = (relative_mK < CLOSE) & (group_m[neighbours_mK] == group_m[:, None])
    return Scenes(group_m, (is_frame_mK & (labels_m[neighbours_mK] >= 0)).any(1))


def join_pairs(
    pairs_E2: np.ndarray, directions_mF: np.ndarray, reach_m: np.ndarray, labels_m: np.ndarray
) -> np.ndarray:
    """Return the groups [m] after joining those of each pair in turn, as far as the points 2 and 3 allow."""
    m = len(labels_m)
    is_labelled_m = labels_m >= 0
    limit_m = np.full(m, np.inf)
    limit_m[is_labelled_m] = MOST_OF_LABEL * np.bincount(labels_m[is_labelled_m])[labels_m[is_labelled_m]]

    # Each image begins as a group of its own. A group lives on under the number of one of its images.
    group_m = np.arange(m)
    members = [[i] for i in range(m)]
    labelled_m = is_labelled_m.astype(int)
    direction_sums_mF = directions_mF.copy()
    reach_sums_m = reach_m.copy()
    for first, second in pairs_E2:
        small, large = group_m[first], group_m[second]
        if small == large or labelled_m[small] + labelled_m[large] > min(limit_m[small], limit_m[large]):
            continue
        if len(members[small]) > len(members[large]):
            small, large = large, small
        small_size, large_size = len(members[small]), len(members[large])
        distance = 1 - direction_sums_mF[small] @ direction_sums_mF[large] / (small_size * large_size)
        if distance > SIMILAR_ON_AVERAGE * min(reach_sums_m[small] / small_size, reach_sums_m[large] / large_size):
            continue
        group_m[members[small]] = large
        members[large] += members[small]
        limit_m[large] = min(limit_m[small], limit_m[large])
        for sums_m in labelled_m, direction_sums_mF, reach_sums_m:
            sums_m[large] += sums_m[small]
    return group_m


def find_apart(group_m: np.ndarray, distances_mK: np.ndarray, neighbours_mK: np.ndarray) -> np.ndarray:
    """Return which images [m] are in a group with a gap around it. Others were only cut from a crowd."""
    is_own_mK = group_m[neighbours_mK] == group_m[:, None]
    inside_m, outside_m = (np.where(is_mK, distances_mK, np.inf).min(1) for is_mK in (is_own_mK, ~is_own_mK))
    inside_m = pd.Series(inside_m).groupby(group_m).transform("max").to_numpy()
    outside_m = pd.Series(outside_m).groupby(group_m).transform("min").to_numpy()
    return inside_m <= GAP * outside_m


def find_neighbours(directions_mF: Tensor) -> tuple[np.ndarray, np.ndarray]:
    """Return the distances [m, K] of each image to its nearest others, in ascending order, and their places [m, K]."""
    m = len(directions_mF)
    K = max(1, min(NEIGHBOURS, int(MOST_NEIGHBOURS * m)))
    cosines_mK, neighbours_mK = torch.empty(m, K), torch.empty(m, K, dtype=torch.int64)
    for places_b in torch.arange(m).split(max(1, COSINES_AT_ONCE // m)):
        cosines_bm = directions_mF[places_b] @ directions_mF.T
        cosines_bm[torch.arange(len(places_b)), places_b] = -1
        cosines_mK[places_b], neighbours_mK[places_b] = cosines_bm.topk(K)
    return (1 - cosines_mK).numpy(), neighbours_mK.numpy()
