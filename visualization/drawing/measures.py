"""What a figure is called, in which unit, whether more of it is better, and how axes and texts show it.

Records say which metric a run is measured by (`read_shown`); nothing here or beside takes it for accuracy.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

import numpy as np
from matplotlib.axes import Axes
from matplotlib.axis import Axis
from matplotlib.ticker import PercentFormatter, ScalarFormatter

from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_result import Metric, spell_metric
from decentralized.utils.files import PathLike
from decentralized.utils.wording import format_bytes
from decentralized.visualization.drawing.fonts import plain

LONGEST_UNIT = 20  # letters
BRIGHT_IS_GOOD = {True: "viridis", False: "viridis_r"}  # colours of figures, by whether higher is better


@dataclass(frozen=True)
class Measure(Metric):
    """A metric, or a loss, as plots and reports show it. ``long``: its full name, for an axis."""

    long: str = ""

    @classmethod
    def wrap(cls, metric: Metric) -> Measure:
        """Return the metric of a record as plots show it."""
        return cls(**vars(metric))

    @property
    def words(self) -> str:
        """Return its name as texts have it."""
        return plain(spell_metric(self.name), 40)

    @property
    def title(self) -> str:
        """The same at the beginning of a line."""
        return self.words[:1].upper() + self.words[1:]

    @property
    def is_accuracy(self) -> bool:
        """Whether it is a share of right answers, which is read as a percentage."""
        return self.name == "accuracy"

    @property
    def bounded(self) -> bool:
        """Whether 1 is the best there is (accuracy, AUROC, skill)."""
        return self.higher_is_better and not self.unit

    @property
    def units(self) -> str:
        """Its unit as axes show it, with a space before it; empty where it has none."""
        return f" ({plain(self.unit, LONGEST_UNIT)})" if self.unit else ""

    def text(self, value: float) -> str:
        """Return a value without its unit."""
        return self.format(value, with_unit=False)

    @property
    def direction(self) -> str:
        """', lower is better' where that is to be said."""
        return "" if self.higher_is_better or self.name == "loss" else ", lower is better"

    def label(self, before: str) -> str:
        """An axis' label: 'test RMSE (µg/m³), lower is better'."""
        return f"{before} {self.words}{self.units}{self.direction}"


ACCURACY = Measure("accuracy", True)
LOSSES = {
    "classification": Measure("loss", False, "nats", "cross-entropy loss"),
    "multilabel": Measure("loss", False, "nats", "binary cross-entropy loss"),
    "regression": Measure("loss", False, "standardized", "squared error loss"),
    "language": Measure("loss", False, "nats a token", "cross-entropy loss"),
}
LOSS = LOSSES["classification"]
OTHER_LOSS = Measure("loss", False, "", "loss")


@dataclass(frozen=True)
class Shown:
    """What pictures of a run show. ``group``: what its samples are grouped by (class, finding, value); ``stratum``: the
    same as an axis says it; ``outputs``: the names of a model's outputs, where they are recorded."""

    metric: Measure = ACCURACY
    loss: Measure = LOSS
    group: str = "class"
    stratum: str = "class"
    outputs: tuple[str, ...] = ()

    @property
    def both(self) -> tuple[Measure, Measure]:
        """Loss and metric."""
        return self.loss, self.metric


GROUPS = {  # kind of task -> what samples are grouped by, in a word and in full
    "classification": ("class", "class"),
    "multilabel": ("label", "rarest label"),
    "regression": ("value", "mean value"),
    "language": ("text", "text"),
}


def shown_of(kind: str, metric: Measure, outputs: tuple[str, ...] = ()) -> Shown:
    """What pictures of a task show."""
    group, stratum = GROUPS.get(kind, ("group", "group"))
    if kind == "regression":
        stratum += metric.units
    return Shown(metric, LOSSES.get(kind, OTHER_LOSS), group, stratum, outputs)


def read_shown(stage: PathLike) -> Shown:
    """Read what the pictures of a stage show; those of older runs, which name no task, show accuracy."""
    setup, metric = RunFolder(stage).read_setup(), Measure.wrap(RunFolder(stage).read_metric())
    if task := setup["task"]:
        shown = shown_of(task["kind"], metric, tuple(task["names"]))
        return replace(shown, loss=OTHER_LOSS) if setup["config"].get("loss") else shown
    return Shown() if metric == ACCURACY else shown_of("", metric)


def number_axis(axis: Axis, measure: Measure) -> None:
    """Ticks of an axis of this measure: accuracies as percentages, others as plain numbers."""
    if measure.is_accuracy:
        axis.set_major_formatter(PercentFormatter(1))
    else:
        axis.set_major_formatter(ScalarFormatter(useOffset=False))


def metric_scale(axes: Axes, measure: Measure) -> None:
    """The y axis of a metric; one that has a best ends there."""
    low, high = axes.get_ylim()
    if measure.is_accuracy:
        axes.set_ylim(max(low, -0.01), min(high, 1.01))
    elif measure.bounded and np.isfinite(high):
        axes.set_ylim(low, max(min(high, 1.01), low + 1e-6))
    number_axis(axes.yaxis, measure)


def bytes_text(count: float) -> str:
    """A number of bytes, in a unit that suits it; empty where it is not known."""
    return "" if np.isnan(count) else format_bytes(count)


def setting_text(value: object) -> str:
    """The value of a flag as it is typed; empty where it has none."""
    return "" if value is None else " ".join(map(str, value)) if isinstance(value, list) else str(value)
