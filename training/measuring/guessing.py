"""Tell whether a trained model is no better than guessing."""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import Any

import numpy as np

from decentralized.data.dataset_loader import Dataset
from decentralized.storage.run_result import Result

LARGEST_LUCK = 0.05  # a larger lead over chance counts as learned, however few the test samples are


def is_guessing(data: Dataset, summary: Mapping[str, Any]) -> bool:
    """Return whether a constant answer would do as well on the test samples, up to luck."""
    result, targets_m = Result.of(summary), data.test_targets_m.numpy()
    if result.value is None or len(targets_m) < 2:
        return False
    if data.task.kind == "regression":
        return result.value >= data.task.score(np.nanmean(targets_m[:, 0], 0), targets_m) > 0
    if result.metric.name == "macro_auroc":
        return is_near_chance(result.value, 0.5, len(targets_m))
    if not data.task.one_class:
        return False
    _, counts_C = np.unique(targets_m, return_counts=True)
    balanced_accuracy, auroc = summary.get("test_balanced_accuracy") or 0, summary.get("test_auroc") or 0
    return is_guessing_classes(counts_C, result.value, balanced_accuracy, auroc)


def is_guessing_classes(counts_C: np.ndarray, accuracy: float, balanced_accuracy: float, auroc: float) -> bool:
    """Return the same for a classifier. ``counts_C``: the test samples of each class that has some."""
    m = int(counts_C.sum())
    # With a rare class, a useful model may be no more accurate than the commonest answer.
    return (
        len(counts_C) > 1
        and is_near_chance(accuracy, int(counts_C.max()) / m, m)
        and is_near_chance(balanced_accuracy, 1 / len(counts_C), m)
        and is_near_chance(auroc, 0.5, m)
    )


def is_near_chance(value: float, chance: float, samples: int) -> bool:
    """Return whether luck explains the lead of a result on so many test samples."""
    return value <= chance + min(LARGEST_LUCK, 2 * math.sqrt(chance * (1 - chance) / samples))
