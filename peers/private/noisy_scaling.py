"""Centre and scale the inputs of a private run, by noisy sums that also count its persons.

The noise of a round is the same in every direction. So rows should be centred, and use the whole norm of 1 that they
may have. Both scalings here are linear, so they can be folded into the last layer of an ordinary network.

Legend: n samples of an owner, F features, G inputs of the trained layer, K numeric columns, C classes.
"""

from __future__ import annotations

import dataclasses
import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np
import torch

from decentralized.data.core.transforms import clip_smoothly, standardize
from decentralized.extras.tables.columns.description import read_column
from decentralized.extras.tables.columns.encoding import find_scaling
from decentralized.peers.private.private_pool import Contributions, PrivatePool

SCALING_SHARE = 0.1  # of the budget

# Tables. Numbers are first mapped from their ranges to [-1, 1].
LARGEST_DISTANCE = 0.5  # from the mean that counts for a column's spread
DEVIATION_PER_DISTANCE = 1.25  # a normal distribution's standard deviation over its mean distance from the mean
NUMBER_WEIGHT = 0.7  # of a standardized number, beside features that are 0 or 1

# Features of a frozen network. The three weights divide a sample's norm of 1 within the one sum.
COUNT_WEIGHT = 0.3
SIZE_WEIGHT = 0.3
DIRECTION_WEIGHT = math.sqrt(1 - COUNT_WEIGHT**2 - SIZE_WEIGHT**2)
DOUBLINGS = 5  # by which the features may be larger or smaller than 1
BIAS_SHARE = 0.1  # of a row's norm that stays along the mean direction, where it serves as the bias
SMALLEST_REST = 0.01  # of the squared norm, beside the mean direction


@dataclass(frozen=True)
class Layer:
    """Hold the last layer of a network, for the features that it gets."""

    weight_CF: np.ndarray
    bias_C: np.ndarray


@dataclass(frozen=True)
class TableScaling:
    """Turn the rows of a table into the inputs of the trained layer.

    persons: the noisy count of all owners' training persons
    reading: how the model reads tables, with the noisy mean and spread of each number
    centre_F, factor_F: applied to the features as the network gets them
    bias_factor: the constant last input
    """

    persons: float
    reading: dict[str, Any]
    centre_F: np.ndarray
    factor_F: np.ndarray
    bias_factor: float

    def scale_rows(self, cells_nF: np.ndarray) -> np.ndarray:
        """Return the inputs [n, G] of encoded rows."""
        mean_F, spread_F = find_scaling(self.reading)
        features_nF = standardize(torch.from_numpy(cells_nF), mean_F, spread_F, is_clipped=True)[:, :-1].numpy()
        bias_n1 = np.full((len(cells_nF), 1), self.bias_factor)
        return np.hstack([(features_nF - self.centre_F) * self.factor_F, bias_n1])

    def fold_into_layer(self, weights_GC: np.ndarray) -> Layer:
        """Return the layer that gives the same outputs. The network's last feature is constant, and has no weight."""
        weight_CF = weights_GC[:-1].T * self.factor_F
        bias_C = self.bias_factor * weights_GC[-1] - (weight_CF * self.centre_F).sum(1)
        return Layer(np.pad(weight_CF, ((0, 0), (0, 1))), bias_C)


@dataclass(frozen=True)
class FeatureScaling:
    """Turn the features of a frozen network into the inputs of the trained layer.

    Most of the component along the mean direction is removed. Unlike subtracting a mean, this does not depend on the
    size of the features, which is known only roughly. Training then gives each row a norm of 1. That changes how
    confident a prediction is, but never the predicted class, so the model can do without it.

    persons: the noisy count of all owners' training persons
    direction_F: the mean direction of the features, with a norm of 1
    removed_share: of the component along it
    mean_norm: the norm of the mean of the features
    typical_norm: of the features once that component is removed
    """

    persons: float
    direction_F: np.ndarray
    removed_share: float
    mean_norm: float
    typical_norm: float

    def scale_rows(self, features_nF: np.ndarray) -> np.ndarray:
        """Return the inputs [n, G] of features."""
        return normalize_rows(self._remove_mean_direction(features_nF.astype(np.float64)))

    def fold_into_layer(self, weights_GC: np.ndarray) -> Layer:
        """Return the layer that predicts the same classes."""
        weight_CF = self._remove_mean_direction(weights_GC.T) / self.typical_norm
        return Layer(weight_CF, np.zeros(len(weight_CF)))

    def _remove_mean_direction(self, rows_nF: np.ndarray) -> np.ndarray:
        along_n1 = (rows_nF * self.direction_F).sum(1, keepdims=True)
        return rows_nF - self.removed_share * along_n1 * self.direction_F


Scaling = TableScaling | FeatureScaling


def measure_features(pool: PrivatePool, parts: Sequence[np.ndarray]) -> FeatureScaling:
    """Return the scaling of the training features [n, F] of all owners, from one noisy sum."""
    F = parts[0].shape[1]

    def describe_samples(features_nF: np.ndarray) -> Contributions:
        features_nF = features_nF.astype(np.float64)
        sizes_n1 = np.linalg.norm(features_nF, axis=1, keepdims=True) / math.sqrt(F)
        log_sizes_n1 = np.log2(sizes_n1.clip(2.0**-DOUBLINGS, 2.0**DOUBLINGS)) / DOUBLINGS
        count_n1 = np.full_like(sizes_n1, COUNT_WEIGHT)
        directions_nF = DIRECTION_WEIGHT * normalize_rows(features_nF)
        return Contributions.from_rows(np.hstack([count_n1, SIZE_WEIGHT * log_sizes_n1, directions_nF]))

    total = pool.add_training([describe_samples(part) for part in parts], SCALING_SHARE)[:, 0]
    persons = max(1.0, total[0] / COUNT_WEIGHT)
    log_size = float(np.clip(total[1] / SIZE_WEIGHT / persons, -1, 1))
    norm = math.sqrt(F) * 2 ** (DOUBLINGS * log_size)
    mean_F = total[2:] / DIRECTION_WEIGHT / persons

    squared_noise = F * (pool.find_total_deviation(SCALING_SHARE) / DIRECTION_WEIGHT / persons) ** 2
    squared_along = float(np.clip(np.square(mean_F).sum() - squared_noise, 0, 1 - SMALLEST_REST))
    along = math.sqrt(squared_along)
    rest = math.sqrt(1 - squared_along)
    removed_share = 1 - BIAS_SHARE * rest / along if along > BIAS_SHARE * rest else 0.0
    return FeatureScaling(persons, normalize_rows(mean_F[None])[0], removed_share, norm * along, norm * rest)


def measure_table(pool: PrivatePool, parts: Sequence[np.ndarray], reading: Mapping[str, Any]) -> TableScaling:
    """Return the scaling of the encoded training rows [n, F] of all owners, from one noisy sum for the means and one
    for the spreads. ``reading``: with the middle and half the width of each number's range as its scale."""
    columns = [read_column(record) for record in reading["columns"]]
    starts = np.cumsum([0, *(len(column.features) for column in columns)])
    numeric_places = [place for place, column in enumerate(columns) if column.scales]
    number_K = starts[numeric_places]  # the feature after each number says whether it is missing
    middle_F, half_width_F = (tensor.double().numpy() for tensor in find_scaling(reading))
    mapped_parts = [(cells_nF - middle_F) / half_width_F for cells_nF in parts]

    largest_norm = math.sqrt(1 + len(columns))
    rows = [np.pad(np.nan_to_num(mapped_nF), ((0, 0), (1, 0)), constant_values=1) for mapped_nF in mapped_parts]
    share = SCALING_SHARE / 2 if numeric_places else SCALING_SHARE
    total = largest_norm * pool.add_training([Contributions.from_rows(one / largest_norm) for one in rows], share)[:, 0]
    persons = max(1.0, total[0])
    total_F = total[1:]

    if numeric_places:
        known_K = np.clip(persons - total_F[number_K + 1], persons / 4, persons)
        mean_K = (total_F[number_K] / known_K).clip(-1, 1)
        distances = [np.abs(mapped_nF[:, number_K] - mean_K) for mapped_nF in mapped_parts]
        spread_K = DEVIATION_PER_DISTANCE * add_distances(pool, distances) / known_K
        for place, mean, spread in zip(numeric_places, mean_K.tolist(), spread_K.tolist(), strict=True):
            [scale] = columns[place].scales
            scale = scale._replace(median=scale.median + scale.spread * mean, spread=scale.spread * spread)
            columns[place] = dataclasses.replace(columns[place], scales=(scale,))

    clipped_one = float(clip_smoothly(torch.ones(1)))
    centre_F = clipped_one * (total_F / persons).clip(0, 1)
    centre_F[number_K] = 0.0
    factor_F = np.full(len(total_F), 1 / (clipped_one * largest_norm))
    factor_F[number_K] = NUMBER_WEIGHT / largest_norm
    noisy_reading = {**reading, "columns": [column.record() for column in columns]}
    return TableScaling(persons, noisy_reading, centre_F, factor_F, bias_factor=1 / largest_norm)


def add_distances(pool: PrivatePool, parts: Sequence[np.ndarray]) -> np.ndarray:
    """Return the noisy sum [K] of the distances [n, K] from the mean. It is never smaller than its own noise."""
    share = SCALING_SHARE / 2
    largest_norm = LARGEST_DISTANCE * math.sqrt(parts[0].shape[1])
    rows = [np.nan_to_num(distances_nK).clip(max=LARGEST_DISTANCE) / largest_norm for distances_nK in parts]
    total_K = pool.add_training([Contributions.from_rows(rows_nK) for rows_nK in rows], share)[:, 0]
    return largest_norm * total_K.clip(min=pool.find_total_deviation(share))


def normalize_rows(rows_nF: np.ndarray) -> np.ndarray:
    """Return the rows with a norm of 1. A row of zeros stays as it is."""
    return rows_nF / np.linalg.norm(rows_nF, axis=1, keepdims=True).clip(min=1e-30)
