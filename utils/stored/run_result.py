"""Results of runs as typed records.

Legend: N workers.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

import numpy as np

SPELLED = {"rmse": "RMSE", "mae": "MAE", "macro_auroc": "macro AUROC", "macro_f1": "macro F1"}  # others are their words
BESIDE = ("balanced_accuracy", "macro_f1")  # of accuracy, which says little where one class is common

Interval = tuple[float, float, float]  # mean, and the ends of its 95 % interval (NaN where it is not known)


def spell_metric(name: str) -> str:
    """Return the name of a metric as texts have it."""
    return SPELLED.get(name) or name.replace("_", " ")


@dataclass(frozen=True)
class Metric:
    """A measure of how good a model is. ``name``: as in the keys of records (accuracy in those that name none);
    ``unit``: of its values, empty for shares and plain numbers."""

    name: str = "accuracy"
    higher_is_better: bool = True
    unit: str = ""

    @classmethod
    def of(cls, summary: Mapping[str, Any]) -> Metric:
        """Return the metric that a summary shows first."""
        return cls(**(summary.get("metric") or {}))

    @property
    def words(self) -> str:
        """Return its name as texts have it."""
        return spell_metric(self.name)

    @property
    def is_share(self) -> bool:
        """Return whether it is a share of right answers, which is read as a percentage."""
        return self.name in ("accuracy", "balanced_accuracy")

    def format(self, value: float | None, with_unit: bool = True) -> str:
        """Return a value as text."""
        if value is None or not math.isfinite(value):
            return "not finite"
        if self.is_share:  # 99.97 % is not 100 %
            return f"{100 * value:.{2 if 0.995 <= value < 1 else 1}f} %"
        if self.higher_is_better and not self.unit:  # AUROC, F1
            return f"{value:.3f}"
        return f"{value:.4g} {self.unit if with_unit else ''}".rstrip()

    def format_change(self, change: Interval) -> str:
        """Return a difference with its interval, of accuracies in percentage points."""
        factor, digits, unit = (100, 1, "points") if self.is_share else (1, 3, self.unit or self.words)
        mean, low, high = (factor * value for value in change)
        ends = f" [{low:+.{digits}f}, {high:+.{digits}f}]" if math.isfinite(low) else ""
        return f"{mean:+.{digits}f} {unit}{ends}"


@dataclass(frozen=True)
class Result:
    """The result of a run on the test samples; of several seeds the means, with standard deviations.

    others: balanced accuracy and the like, by name
    workers_N: of each worker's own model
    forecasts: the metric of simple models on the same samples, by name
    leads: the model's metric minus each of these, with a paired interval, where that was recorded
    is_constant: the model, or that of a seed, gives one answer for all test samples
    """

    metric: Metric
    value: float | None
    seeds: int = 1
    deviation: float | None = None
    others: Mapping[str, float] = field(default_factory=dict)
    workers_N: np.ndarray | None = None
    has_consensus: bool = True
    epochs: float = math.nan
    rounds: float = 0
    rounds_trained: float = 0
    seconds: float = math.nan
    forecasts: Mapping[str, float] = field(default_factory=dict)
    privacy: Mapping[str, Any] | None = None
    leads: Mapping[str, Interval] = field(default_factory=dict)
    is_constant: bool = False

    @classmethod
    def of(cls, summary: Mapping[str, Any]) -> Result:
        """Return the result that a summary.json holds."""
        metric = Metric.of(summary)
        workers = summary.get(f"worker_test_{metric.name}")
        return cls(
            metric=metric,
            value=summary[f"test_{metric.name}"],
            seeds=summary.get("seeds", 1),
            deviation=summary.get(f"test_{metric.name}_std"),
            others={name: summary[f"test_{name}"] for name in BESIDE if summary.get(f"test_{name}") is not None},
            workers_N=None if workers is None else np.array(workers, dtype=float),
            has_consensus=summary.get("has_consensus", True),
            epochs=summary["epochs"],
            rounds=summary["rounds"],
            rounds_trained=summary.get("rounds_trained", summary["rounds"]),
            seconds=summary["seconds"],
            forecasts=summary.get("simple_forecasts") or summary.get("simple_models") or {},
            privacy=summary.get("privacy"),
            is_constant="constant_answer" in summary,
            leads={name: tuple(np.array(lead, dtype=float)) for name, lead in (summary.get("leads") or {}).items()},
        )
