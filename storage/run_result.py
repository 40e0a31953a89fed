"""The result of a run, summary.json, as a typed record.

Legend: N workers.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Annotated, Any, TypedDict

from decentralized.storage.checked_json import Count, Estimate, Key, Number, Numbers, Record
from decentralized.utils.files import PathLike

SPELLED = {"rmse": "RMSE", "mae": "MAE", "auroc": "AUROC", "macro_auroc": "macro AUROC", "macro_f1": "macro F1"}
MOST_IN_CURVE = 1000  # test samples whose loss each evaluation records
BESIDE = ("balanced_accuracy", "macro_f1", "auroc")  # of accuracy, which says little where one class is common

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
        return self.name in ("accuracy", "balanced_accuracy", "recall")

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


class StoredMetric(TypedDict):
    name: str
    higher_is_better: bool
    unit: str


def find_metric(record: Record) -> Metric:
    """Return the metric that a record names; accuracy, if it names none."""
    return Metric(**(record.get("metric", StoredMetric | None) or {}))


class Finetuning(TypedDict):
    """The accuracy of each worker before and after it trained on its own data [N]."""

    before: Numbers
    after: Numbers
    epochs: Count
    head_only: Annotated[bool, Key(default=False)]


class Commonest(TypedDict):
    """The most frequent answer, and the share of the test samples that it is right on."""

    name: str
    share: float


class OwnerResult(TypedDict):
    """The result of an owner on its own test samples. ``worker``: None of an owner that has not trained."""

    name: str
    worker: Count | None
    test_samples: Count
    value: Annotated[Number | None, Key("test_{}")]
    test_auroc: Number | None


class Ending(TypedDict):
    """What the summary of a finished training has at least."""

    epochs: float
    seconds: float
    value: Annotated[float, Key("test_{}")]
    test_loss: Number
    consensus_distance: Number
    rounds: Count
    stopped_early: bool


@dataclass(frozen=True)
class Result:
    """The result of a run on the test samples; of several seeds the means, with standard deviations.

    others: balanced accuracy and the like, by name
    workers_N: of each worker's own model, on ``worker_test_samples`` of the test samples
    forecasts: the metric of simple models on the same samples, by name
    leads: the model's metric minus each of these, with a paired interval, where that was recorded
    is_constant: the model, or that of a seed, gives one answer for all test samples
    areas: under the ROC curve, by label
    model_difference: in what the model file, or that of a seed, differs from the model that was tested
    owners: of the data, where they are the workers; by the run's model or, without a consensus, by their workers'
    compared_by: the metric of ``forecasts`` and ``leads``, where it is one of the ``others``
    left_out_models: the names of the simple models that were too costly to fit
    interval: the ends of the value's 95 % interval over the test samples; an accuracy has none recorded
    own_value: the metric over the test samples of all owners that are workers, by the same models
    """

    metric: Metric
    value: Annotated[Number | None, Key("test_{}")]
    seeds: Count = 1
    deviation: Annotated[Number | None, Key("test_{}_std")] = None
    others: Mapping[str, float] = field(default_factory=dict)
    workers_N: Annotated[Numbers | None, Key("worker_test_{}")] = None
    has_consensus: bool = True
    epochs: Number = math.nan
    rounds: Number = math.nan
    rounds_trained: Number = math.nan
    seconds: Number = math.nan
    forecasts: Mapping[str, float] = field(default_factory=dict)
    privacy: dict[str, Any] | None = None
    leads: Mapping[str, Interval] = field(default_factory=dict)
    is_constant: bool = False
    loss: Annotated[Number | None, Key("test_loss")] = None
    bytes: Number = math.nan
    areas: Annotated[dict[str, Number] | None, Key("test_auroc_by_class")] = None
    commonest: Commonest | None = None
    finetune: Finetuning | None = None
    model_difference: str | None = None
    test_samples: Count = 0
    worker_test_samples: Count = 0
    owners: list[OwnerResult] = field(default_factory=list)
    own_value: Annotated[Number | None, Key("own_test_{}")] = None
    compared_by: str | None = None
    left_out_models: list[str] = field(default_factory=list)
    interval: Sequence[float] = ()

    @classmethod
    def of(cls, summary: Mapping[str, Any], path: PathLike = "the summary") -> Result:
        """Return the result that a summary holds. Raise UsageError where a value is damaged."""
        metric = find_metric(Record(path, summary))
        record = Record(path, {"rounds_trained": summary.get("rounds"), **summary}, metric=metric.name)
        simple = "simple_forecasts" if summary.get("simple_forecasts") else "simple_models"
        result = record.convert(
            cls,
            metric=metric,
            others={name: record.get(f"test_{name}", Number) for name in BESIDE if record.has(f"test_{name}")},
            forecasts=record.get(simple, dict[str, Number] | None) or {},
            leads={name: tuple(lead) for name, lead in (record.get("leads", dict[str, Estimate] | None) or {}).items()},
            left_out_models=record.get("simple_models_left_out", list[str] | None) or [],
            interval=record.get(f"test_{metric.name}_interval", list[Number] | None) or (),
            owners=record.get("owners", list[OwnerResult] | None) or [],
            is_constant="constant_answer" in summary,
        )
        if result.finetune:
            record.check_length("finetune.after", result.finetune["after"], len(result.finetune["before"]))
        return result

    @property
    def worker_names(self) -> dict[int, str]:
        """Return the name of the owner that each worker is; none where workers are not owners."""
        return {owner["worker"]: owner["name"] for owner in self.owners if owner["worker"] is not None}
