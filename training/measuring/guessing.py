"""Tell whether a trained model is no better than guessing."""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import Any

import numpy as np

from decentralized.data.dataset_loader import Dataset
from decentralized.utils.stored.run_result import Result

LARGEST_LUCK = 0.05  # a larger lead over chance counts as learned, however few the test samples are


def is_guessing(data: Dataset, summary: Mapping[str, Any]) -> bool:
    """Return whether a constant answer would do as well on the test samples, up to luck."""
    result, targets_m = Result.of(summary), data.test_targets_m.numpy()
    if result.value is None or len(targets_m) < 2:
        return False
    if data.task.kind == "regression":
        return result.value >= data.task.score(np.nanmean(targets_m[:, 0], 0), targets_m) > 0

    def is_near(value: float, chance: float) -> bool:
        return value <= chance + min(LARGEST_LUCK, 2 * math.sqrt(chance * (1 - chance) / len(targets_m)))

    if result.metric.name == "macro_auroc":
        return is_near(result.value, 0.5)
    if not data.task.one_class:
        return False
    _, counts_C = np.unique(targets_m, return_counts=True)
    # With a rare class, a useful model may be no more accurate than the commonest answer.
    return (
        len(counts_C) > 1
        and is_near(result.value, int(counts_C.max()) / len(targets_m))
        and is_near(summary.get("test_balanced_accuracy") or 0, 1 / len(counts_C))
        and is_near(summary.get("test_auroc") or 0, 0.5)
    )
