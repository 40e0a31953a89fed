"""Tasks: what a model learns, and what it is measured by.

A data set brings its task, and nothing else in the house asks what data are: splits and partitions take the task's
strata, training and influence its losses, evaluation its metrics, plots their names and directions. To add a task,
subclass :class:`Task` in a file of its own and add a line to ``utils.registry.TASKS``.

Legend: n workers of a chunk, B batch, C outputs, R rows, m samples.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from typing import Any, ClassVar

import numpy as np
import torch
from torch import Tensor

from decentralized.storage.run_result import Metric
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import TASKS, load

NOTHING = -1  # the target where a text has ended


class Task(ABC):
    """Define what a model learns: its outputs, its loss and its metrics.

    - ``names``: the name of each output, such as a class, a label or a forecast step.
    - ``metrics``: the metrics. Progress bars, tables and plots show the first one.
    - ``summed``: whether the metrics are sums over samples, so that no outputs need to be kept. Such a task defines
      :meth:`sums` and :meth:`of_sums`. Any other task defines :meth:`of_outputs`.
    - ``one_class``: whether each sample has exactly one class.
    - ``per_position``: whether a sample has a target at each of its positions. Those that are ``NOTHING`` do not count.

    Targets come from the data set. Losses and metrics take them in the form that :meth:`encoded` returns.
    """

    kind: ClassVar[str]
    metrics: tuple[Metric, ...]
    summed: ClassVar[bool] = False
    one_class: ClassVar[bool] = False
    per_position: ClassVar[bool] = False
    has_own_loss: ClassVar[bool] = False  # extras/own_loss.py
    has_second_derivative = True  # of the loss, in PyTorch

    def __init__(self, names: Sequence[str]):
        self.names = tuple(names)

    @property
    def metric(self) -> Metric:
        """Return the first metric, which is shown where there is room for only one."""
        return self.metrics[0]

    @property
    def what(self) -> str:
        """Return the targets in words, as in 'of 10 classes'."""
        return f"with {self.num_outputs} {self.kind} outputs"

    @property
    def num_outputs(self) -> int:
        """Return the number of outputs that a network needs for this task."""
        return len(self.names)

    def output_shape(self, input_shape: tuple[int, ...]) -> tuple[int, ...]:
        """Return the shape of a network's outputs for one sample."""
        return (self.num_outputs,)

    def record(self) -> dict[str, Any]:
        """Return the task as JSON values, from which :func:`task_of` rebuilds it."""
        return {"kind": self.kind, "names": list(self.names)}

    def encoded(self, targets: Tensor) -> Tensor:
        """The data set's targets as losses and metrics take them."""
        return targets

    @abstractmethod
    def misfit(self, targets_m: Tensor) -> str | None:
        """Return what is wrong with a data set's targets in words, or None if they fit this task."""

    @abstractmethod
    def losses(self, outputs_nBC: Tensor, targets_nB: Tensor) -> Tensor:
        """The loss of each sample [n, B], in float32 at least."""

    @abstractmethod
    def strata(self, targets_m: Tensor) -> Tensor:
        """Return the stratum of each sample, int64 [m] from 0. Splits and partitions treat strata like classes."""

    @abstractmethod
    def stratum_names(self, targets_m: Tensor) -> list[str]:
        """The names of the strata of these targets."""

    @abstractmethod
    def predicted(self, outputs: Tensor) -> Tensor:
        """Return outputs [..., C] as predictions: classes [...], probabilities [..., C] or numbers [..., C]."""

    def kept(self, outputs: Tensor, targets: Tensor) -> Tensor:
        """Return what a run stores of its outputs for test samples. :meth:`score` takes this form."""
        return self.predicted(outputs)

    def probabilities(self, outputs: Tensor) -> Tensor | None:
        """Return the probability of each class or label [..., C], or None if the task has no probabilities."""
        return None

    def hits(self, predicted_m: np.ndarray, targets_m: np.ndarray) -> np.ndarray | None:
        """Return which samples are predicted correctly, bool [m], if the first metric is their share."""
        return None

    @abstractmethod
    def score(self, predicted_m: np.ndarray, targets_m: np.ndarray) -> float:
        """Return the first metric, from the result of :meth:`kept` and the data set's targets."""

    def of_outputs(self, outputs_RmC: Tensor, targets_m: Tensor) -> dict[str, Tensor]:
        """Every metric of each row [R] on the CPU, float64."""
        raise NotImplementedError

    def sums(self, outputs_nBC: Tensor, targets_nB: Tensor) -> Tensor:
        """Sums over a batch [n, K], float64, that add up over batches."""
        raise NotImplementedError

    def of_sums(self, sums_RK: Tensor, count: int) -> dict[str, Tensor]:
        """Every metric of each row [R] from the sums over ``count`` samples."""
        raise NotImplementedError

    @abstractmethod
    def by_output(self, predicted_m: np.ndarray, targets_m: np.ndarray) -> dict[str, dict[str, float]]:
        """Metrics of each output by its name: {'accuracy_by_class': {'cat': 0.9, ...}}."""

    def beside(self, predicted_m: np.ndarray, targets_m: np.ndarray) -> dict[str, float]:
        """Return further test metrics by name, which put the first metric into perspective."""
        return {}

    def commonest(self, targets_m: np.ndarray) -> dict[str, Any] | None:
        """Return the best constant prediction and its result, as in {'name': 'healthy', 'share': 0.95}, or None."""
        return None

    def balanced(self, targets_m: Tensor) -> Task:
        """This task, with losses in which the classes of these training samples weigh alike. Raises
        :class:`UsageError` where there are no classes."""
        raise UsageError("--class_weights needs one class per sample: remove the flag.")

    def judge_by(self, objective: str) -> Task:
        """Return this task as validation samples judge a model: by its ``loss``, or for classes by the expected
        ``error``."""
        return self

    def to(self, device: torch.device) -> Task:
        """Return this task for samples on ``device``."""
        return self

    def weights(self, targets_m: Tensor) -> Tensor:
        """Return the factor of each sample's loss, float64 [m]."""
        return torch.ones(len(targets_m), dtype=torch.float64, device=targets_m.device)

    def weigh(self, outputs_mC: Tensor, targets_m: Tensor) -> Tensor:
        """Return what multiplies the derivative of each sample's plain loss [m], where the network has these
        outputs."""
        return self.weights(targets_m)

    def confusion(self, predicted_m: np.ndarray, targets_m: np.ndarray) -> np.ndarray | None:
        """Return the confusion matrix, int64 [C, C], with a row for each true class, if the task has classes."""
        return None

    @abstractmethod
    def residuals(self, outputs_mC: Tensor, targets_m: Tensor) -> Tensor:
        """The derivative of each sample's loss with respect to its outputs [m, C]."""

    def curvatures(self, outputs_mC: Tensor, targets_m: Tensor) -> Tensor | None:
        """The second derivatives [m, C]; None where outputs depend on each other."""
        return None


def wide(outputs: Tensor) -> Tensor:
    """Return half-precision outputs as float32."""
    return outputs if outputs.dtype == torch.float64 else outputs.float()


def task_of(record: Mapping[str, Any]) -> Task:
    """The task that :meth:`Task.record` describes."""
    settings = dict(record)
    return load(TASKS, settings.pop("kind"), "task")(**settings)
