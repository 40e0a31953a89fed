"""Find batches of samples that belong to one class and were filed under one other class.

A model learns such a batch as a doubt between the two classes, so probabilities take it for a confusion of the model.
The place of the samples tells the two apart. Put the typical sample with the label at 0, and that of the other class at
1. Where a model confuses the classes, many samples lie halfway, and samples of both labels cross over. A batch lies
near 1, with few samples halfway and few that cross in the other direction.

Legend: m samples, k of them, C classes.
"""

from __future__ import annotations

from dataclasses import dataclass

import numpy as np

FEWEST = 6  # samples of a batch: clean data have smaller groups of odd samples
HALFWAY = 0.4, 0.6  # the places between two classes that belong to neither
CHANCE = 2  # doubtful samples that are assumed beside the counted ones, since small counts are partly luck
CLEAR = 1.5  # samples of a batch for each doubtful sample, from which it is called wrong
POSSIBLE = 0.85  # the same, above which it cannot be ruled out; confusions of clean digits reach 0.8
DOUBTED = 0.8  # median probability of the labels of a batch, from which the model has learned to tell it apart
# The same, for a clear batch in a table. There, some cases of an outcome often have the features of another outcome.
DOUBTED_IN_TABLES = 0.1
SMALLEST_VARIANCE = 1e-3  # of the outputs in any direction, as a share of their mean variance


@dataclass(frozen=True)
class Batch:
    """Samples that have one ``label`` and look like one other class. ``places_k``: their places among all samples.
    ``confidence``: the probability that such a label is wrong. ``is_clear``: it is no confusion of the model."""

    label: int
    suggested: int
    places_k: np.ndarray
    confidence: float
    is_clear: bool


def find_batches(
    outputs_mC: np.ndarray, labels_m: np.ndarray, probability_m: np.ndarray, is_known_C: np.ndarray, is_table: bool
) -> list[Batch]:
    """Return the clear and the possible batches between classes that the model knows, the largest first.
    ``probability_m``: the model's, of each label."""
    C = outputs_mC.shape[1]
    nearness_mC = measure_nearness(outputs_mC, labels_m)
    nearest_m = nearness_mC.argmax(1)
    is_stray_m = (nearest_m != labels_m) & is_known_C[labels_m] & is_known_C[nearest_m]
    pairs, counts = np.unique((labels_m * C + nearest_m)[is_stray_m], return_counts=True)
    batches = []
    for pair in pairs[counts >= FEWEST].tolist():
        label, other = divmod(pair, C)
        has_label_m = labels_m == label
        has_other_m = labels_m == other
        lead_m = nearness_mC[:, other] - nearness_mC[:, label]
        start, end = np.median(lead_m[has_label_m]), np.median(lead_m[has_other_m])
        if end <= start:
            continue
        place_m = (lead_m - start) / (end - start)
        places_k = np.flatnonzero(has_label_m & (nearest_m == other) & (place_m > HALFWAY[1]))
        num_halfway = np.count_nonzero(has_label_m & (place_m > HALFWAY[0]) & (place_m <= HALFWAY[1]))
        num_crossing = np.count_nonzero(has_other_m & (place_m < 0.5))
        num_doubtful = num_halfway + num_crossing
        evidence = len(places_k) / (num_doubtful + CHANCE)
        if len(places_k) < FEWEST or evidence <= POSSIBLE:
            continue
        probability = np.median(probability_m[places_k])
        if probability < DOUBTED:
            is_clear = evidence >= CLEAR and (probability < DOUBTED_IN_TABLES or not is_table)
            confidence = len(places_k) / (len(places_k) + num_doubtful)
            batches.append(Batch(label, other, places_k, float(confidence), bool(is_clear)))
    return sorted(batches, key=lambda batch: -len(batch.places_k))


def measure_nearness(outputs_mC: np.ndarray, labels_m: np.ndarray) -> np.ndarray:
    """Return how near each sample lies to each class [m, C], by linear discriminant analysis of the outputs. The centre
    of a class is a median, which a batch hardly moves. A class without samples is infinitely far."""
    C = outputs_mC.shape[1]
    has_samples_C = np.bincount(labels_m, minlength=C) > 0
    centres_CC = np.zeros((C, C))
    for label in np.flatnonzero(has_samples_C):
        centres_CC[label] = np.median(outputs_mC[labels_m == label], 0)
    covariance_CC = np.cov(outputs_mC - centres_CC[labels_m], rowvar=False)
    covariance_CC += SMALLEST_VARIANCE * (covariance_CC.diagonal().mean() or 1.0) * np.eye(C)
    weights_CC = np.linalg.solve(covariance_CC, centres_CC.T)
    bias_C = np.where(has_samples_C, -(centres_CC.T * weights_CC).sum(0) / 2, -np.inf)
    return outputs_mC @ weights_CC + bias_C
