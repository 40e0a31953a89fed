"""Classification: one class a sample.

Legend: n workers of a chunk, B batch, C classes, R rows, m samples.
"""

from __future__ import annotations

import copy
from typing import Any

import numpy as np
import torch
import torch.nn.functional as F
from torch import Tensor

from decentralized.data.tasks.task import Metric, Task, wide

TEMPERATURE = 2.0  # of a distillation
SOFT_WEIGHT = 0.9  # of the teacher's probabilities in its loss; the label has the rest


class Classification(Task):
    """Predict one class per sample, from C logits with cross-entropy. Targets are int64 [m].

    ``weight_C`` is the weight of each class in the loss, or None for equal weights. With ``is_error``, the loss is the
    probability of the wrong classes instead of cross-entropy.
    """

    kind = "classification"
    metrics = (Metric("accuracy", higher_is_better=True),)
    summed = one_class = True
    weight_C: Tensor | None = None
    is_error = False

    def misfit(self, targets_m: Tensor) -> str | None:
        """Return why the targets are not class numbers, or None if they are."""
        if targets_m.dim() != 1 or targets_m.dtype != torch.int64:
            return "labels must be whole numbers, one per sample"
        if targets_m.min() < 0 or targets_m.max() >= self.num_outputs:
            return f"labels range from {targets_m.min()} to {targets_m.max()}, but there are {self.num_outputs} classes"
        return None

    def losses(self, outputs_nBC: Tensor, targets_nB: Tensor) -> Tensor:
        """Cross-entropy [n, B], or the probability of the wrong classes."""
        if targets_nB.is_floating_point():
            return self.compute_distilled_losses(outputs_nBC, targets_nB[..., 0].long(), targets_nB[..., 1:])
        flat = wide(outputs_nBC).flatten(0, -2)
        losses_nB = F.cross_entropy(flat, targets_nB.flatten(), reduction="none").view_as(targets_nB)
        if self.is_error:
            losses_nB = -torch.expm1(-losses_nB)
        return losses_nB if self.weight_C is None else losses_nB * self.weight_C[targets_nB].to(losses_nB.dtype)

    def compute_distilled_losses(self, outputs_nBC: Tensor, labels_nB: Tensor, teacher_nBC: Tensor) -> Tensor:
        """Return the losses [n, B] for the targets of training/core/soft_labels.py (Hinton et al. 2015)."""
        student_nBC = (wide(outputs_nBC) / TEMPERATURE).log_softmax(-1)
        divergence_nB = (teacher_nBC.xlogy(teacher_nBC) - teacher_nBC * student_nBC).sum(-1)
        if self.weight_C is not None:
            divergence_nB = divergence_nB * self.weight_C[labels_nB].to(divergence_nB.dtype)
        return (1 - SOFT_WEIGHT) * self.losses(outputs_nBC, labels_nB) + SOFT_WEIGHT * TEMPERATURE**2 * divergence_nB

    def balanced(self, targets_m: Tensor) -> Classification:
        """With weights n / (C n_c): 1 on average over these samples. A class that has none of them keeps weight 1.

        The weights need the class counts of all workers, which privacy noise does not cover.
        """
        count_C = targets_m.bincount(minlength=self.num_outputs).double()
        weight_C = torch.where(count_C > 0, len(targets_m) / ((count_C > 0).sum() * count_C.clamp(min=1)), 1.0)
        return self.with_weights(weight_C)

    def with_weights(self, weight_C: Tensor) -> Classification:
        """Return this task with these weights of its classes."""
        task = copy.copy(self)
        task.weight_C = weight_C
        return task

    def judge_by(self, objective: str) -> Classification:
        """Return this task with the losses of an objective. The derivative of the error is that of cross-entropy times
        the probability of the right class, so that wrong labels, which a good model gives a low one, hardly count."""
        task = copy.copy(self)
        task.is_error = objective == "error"
        return task

    def to(self, device: torch.device) -> Classification:
        """Return this task with its class weights on ``device``."""
        if self.weight_C is None:
            return self
        task = copy.copy(self)
        task.weight_C = self.weight_C.to(device)
        return task

    def weights(self, targets_m: Tensor) -> Tensor:
        """Return the weight of each sample's class."""
        return super().weights(targets_m) if self.weight_C is None else self.weight_C[targets_m]

    def weigh(self, outputs_mC: Tensor, targets_m: Tensor) -> Tensor:
        """Return the weights of the classes; for the error times the probability of the right class."""
        weights_m = self.weights(targets_m)
        if not self.is_error:
            return weights_m
        return weights_m * outputs_mC.softmax(1).gather(1, targets_m[:, None])[:, 0]

    def strata(self, targets_m: Tensor) -> Tensor:
        """Return the class of each sample."""
        return targets_m

    def stratum_names(self, targets_m: Tensor) -> list[str]:
        """The classes' names."""
        return list(self.names)

    @property
    def what(self) -> str:
        """The number of classes."""
        return f"of {self.num_outputs} classes"

    def predicted(self, outputs: Tensor) -> Tensor:
        """The likeliest class [...]."""
        return outputs.argmax(-1)

    def probabilities(self, outputs: Tensor) -> Tensor:
        """Return the probability of each class."""
        return wide(outputs).softmax(-1)

    def hits(self, predicted_m: np.ndarray, targets_m: np.ndarray) -> np.ndarray:
        """Return for each sample whether the most probable class is the true class."""
        return predicted_m == targets_m

    def score(self, predicted_m: np.ndarray, targets_m: np.ndarray) -> float:
        """Accuracy."""
        return float(self.hits(predicted_m, targets_m).mean())

    def sums(self, outputs_nBC: Tensor, targets_nB: Tensor) -> Tensor:
        """Return the number of correct predictions [n, 1]."""
        return (outputs_nBC.argmax(-1) == targets_nB).sum(1).double()[:, None]

    def of_sums(self, sums_RK: Tensor, count: int) -> dict[str, Tensor]:
        """Accuracy."""
        return {"accuracy": sums_RK[:, 0] / count}

    def by_output(self, predicted_m: np.ndarray, targets_m: np.ndarray) -> dict[str, dict[str, float]]:
        """Accuracy of each class; NaN for one without test samples."""
        hits_C, count_C = (
            np.bincount(of_class, minlength=self.num_outputs)
            for of_class in (targets_m[predicted_m == targets_m], targets_m)
        )
        with np.errstate(invalid="ignore"):
            return {"accuracy_by_class": dict(zip(self.names, (hits_C / count_C).tolist(), strict=True))}

    def beside(self, predicted_m: np.ndarray, targets_m: np.ndarray) -> dict[str, float]:
        """Return balanced accuracy and macro F1, as in scikit-learn. Plain accuracy hardly counts a rare class."""
        counts_CC = self.confusion(predicted_m, targets_m)
        right_C, true_C, taken_C = counts_CC.diagonal(), counts_CC.sum(1), counts_CC.sum(0)
        there_C, either_C = true_C > 0, true_C + taken_C > 0
        return {
            "balanced_accuracy": float((right_C[there_C] / true_C[there_C]).mean()),
            "macro_f1": float((2 * right_C[either_C] / (true_C + taken_C)[either_C]).mean()),
        }

    def commonest(self, targets_m: np.ndarray) -> dict[str, Any]:
        """The class with the most samples."""
        count_C = np.bincount(targets_m, minlength=self.num_outputs)
        return {"name": self.names[int(count_C.argmax())], "share": float(count_C.max() / len(targets_m))}

    def confusion(self, predicted_m: np.ndarray, targets_m: np.ndarray) -> np.ndarray:
        """int64 [C, C]."""
        C = self.num_outputs
        return np.bincount(targets_m * C + predicted_m, minlength=C * C).reshape(C, C)

    def residuals(self, outputs_mC: Tensor, targets_m: Tensor) -> Tensor:
        """p - onehot(y), by the weight of the class; times p_y for the error."""
        residuals_mC = outputs_mC.softmax(1) - F.one_hot(targets_m, self.num_outputs)
        if self.weight_C is None and not self.is_error:
            return residuals_mC
        return residuals_mC * self.weigh(outputs_mC, targets_m)[:, None]
