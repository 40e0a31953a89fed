"""Tell from some outputs and targets by which loss a module was trained elsewhere.

Legend: m tried samples, B batch, C outputs.
"""

from __future__ import annotations

import warnings
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from itertools import chain
from typing import Any, NamedTuple

import torch
from torch import Tensor, nn
from torch.nn import functional as F
from torch.overrides import TorchFunctionMode

from decentralized.api.modules.sample_losses import IGNORED, Positions, SampleLosses
from decentralized.api.modules.target_survey import find_distributions, survey_targets
from decentralized.attribution.kfac import Loss, compute_tempered_losses, negate_margins
from decentralized.utils.errors import UsageError
from decentralized.utils.wording import count_noun

NO_PROBABILITIES = "the first outputs looked like probabilities, but later ones are none: pass loss=."


class GuessedTask(NamedTuple):
    """Hold a task in words, what turns the module's outputs into logits, and the losses of these."""

    description: str
    convert: Callable[[Tensor], Tensor]
    train_loss: Loss
    query_loss: Loss
    has_classes: bool = False
    positions: Positions | None = None


def guess_task(
    outputs_mC: Tensor, targets_m: Tensor, all_targets: Iterable[Tensor] = (), names: Sequence[Any] = ()
) -> GuessedTask:
    """Return the usual task for these outputs and targets. Raise :class:`UsageError` if there is none. The batches of
    ``all_targets`` are read where the values decide, and not the shapes. ``names``: of their samples, for a warning if
    only a few decide."""
    choose = partial(choose_task, outputs_mC, targets_m)
    if targets_m.numel() != outputs_mC.numel():
        return choose(is_binary=False, are_distributions=False)
    survey = survey_targets(all_targets if names else chain([targets_m], all_targets), len(names))

    def warn(rows: list[int], consequence: str) -> None:
        samples = f"{len(rows):,} of {count_noun(len(names), 'training sample')}, such as sample {names[rows[0]]!r}"
        warnings.warn(f"the targets of {samples}, {consequence}: correct them, or pass loss=", stacklevel=7)

    # Among one-hot rows, a few empty ones have no label. PyTorch's cross-entropy ignores them too.
    has_only_gaps = survey.unnormalized == survey.empty and survey.are_few(survey.empty)
    task = choose(is_binary=not survey.non_binary, are_distributions=has_only_gaps)
    if survey.empty and task.has_classes and outputs_mC.shape[1] > 1:
        warn(survey.empty, "name no class, and are ignored")

    usual = choose(is_binary=survey.are_few(survey.non_binary), are_distributions=survey.are_few(survey.unnormalized))
    if task.description != usual.description:
        is_by_values = survey.non_binary and survey.are_few(survey.non_binary)
        odd_rows = survey.non_binary if is_by_values else sorted(set(survey.unnormalized) - set(survey.empty))
        warn(odd_rows, f"alone decide that {task.description.partition(',')[0]}")
    return task


def choose_task(outputs_mC: Tensor, targets_m: Tensor, is_binary: bool, are_distributions: bool) -> GuessedTask:
    """Return the task, given whether all targets are 0 or 1, and whether those of each sample add up to 1."""
    m, C = outputs_mC.shape[:2]
    are_probabilities = bool(((outputs_mC >= 0) & (outputs_mC <= 1)).all())
    has_same_size = targets_m.numel() == outputs_mC.numel()
    is_flat = outputs_mC.dim() == 2
    if is_flat and C > 1 and (targets_m.numel() == m or are_distributions):
        is_soft = are_distributions and not is_binary
        if is_distribution(outputs_mC):
            return classify(f"probabilities of {C} classes", invert_softmax, is_soft)
        return classify(f"logits of {C} classes", keep_outputs, is_soft)
    if not has_same_size:
        raise UsageError(
            f"outputs of the shape {list(outputs_mC.shape[1:])} and targets of the shape {list(targets_m.shape[1:])} "
            "fit no usual task: pass loss=, a function of outputs and targets."
        )
    if not is_binary:
        return compare_elements("regression values", "squared error", keep_outputs, F.mse_loss)
    convert = invert_sigmoid if are_probabilities else keep_outputs
    form = "probabilities" if are_probabilities else "logits"
    if is_flat and C == 1:
        return classify(f"{form} of class 1", convert)
    return compare_elements(f"multi-label {form}", "cross-entropy", convert, compute_binary_losses)


def compute_binary_losses(logits: Tensor, targets: Tensor, reduction: str) -> Tensor:
    """Return the binary cross-entropy, in which ignored labels have no loss."""
    weights = (targets != IGNORED).to(logits)
    return F.binary_cross_entropy_with_logits(logits, targets * weights, weights, reduction=reduction)


def is_distribution(values_mC: Tensor) -> bool:
    """Tell whether each row has probabilities that add up to 1."""
    return bool(find_distributions(values_mC).all())


class LogitWatch(TorchFunctionMode):
    """Keep the input of the last sigmoid or softmax. A probability that is rounded to 1 has lost its gradient."""

    last: tuple[Tensor, Tensor] | None = None

    def __torch_function__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        result = func(*args, **(kwargs or {}))
        if args and getattr(func, "__name__", "") in ("sigmoid", "softmax"):
            self.last = args[0], result
        return result

    def find_logits(self, outputs: Tensor) -> Tensor | None:
        """Return the logits from which these outputs were computed, if that was the module's last step."""
        if self.last is None or not torch.equal(self.last[1].flatten().to(outputs), outputs.flatten()):
            return None
        return self.last[0].reshape(outputs.shape).to(outputs)


def keep_outputs(outputs: Tensor) -> Tensor:
    """Return outputs that need no conversion."""
    return outputs


def invert_sigmoid(probabilities: Tensor) -> Tensor:
    """Return the logits of independent probabilities."""
    if ((probabilities < 0) | (probabilities > 1)).any():
        raise UsageError(NO_PROBABILITIES)
    return probabilities.logit(eps=1e-7)


def invert_softmax(probabilities_BC: Tensor) -> Tensor:
    """Return logits for the probabilities of classes."""
    if not is_distribution(probabilities_BC):
        raise UsageError(NO_PROBABILITIES)
    return probabilities_BC.clamp(min=1e-30).log()


def classify(form: str, convert: Callable[[Tensor], Tensor], is_soft: bool = False) -> GuessedTask:
    """Return the task of a classifier."""
    loss = "cross-entropy with soft targets" if is_soft else "tempered cross-entropy"
    return GuessedTask(
        f"the outputs are read as {form} under the {loss}, and a positive score raises a query's margin",
        convert,
        partial(judge_labels, partial(F.cross_entropy, reduction="none") if is_soft else compute_tempered_losses),
        partial(judge_labels, negate_margins),
        has_classes=True,
    )


def judge_labels(loss: Loss, logits_BC: Tensor, targets: Tensor | None) -> Tensor:
    """Return this loss [B] of hard labels. Soft targets have their cross-entropy, and ignored labels no loss."""
    if targets is None:
        return loss(*pair_labels(logits_BC, None))
    if targets.numel() == len(logits_BC):
        is_ignored_B = targets.flatten().long() == IGNORED
        return loss(*pair_labels(logits_BC, targets.flatten().masked_fill(is_ignored_B, 0))) * ~is_ignored_B
    losses_B = loss(*pair_labels(logits_BC, targets))
    targets_BC = targets.to(logits_BC)
    targets_BC = targets_BC.masked_fill(targets_BC == IGNORED, 0)
    if not is_distribution(targets_BC[targets_BC.any(1)]):
        raise UsageError("each training sample has one class, but a row of targets does not add up to 1: pass loss=.")
    return losses_B.where(targets_BC.amax(1) == 1, F.cross_entropy(logits_BC, targets_BC, reduction="none"))


def pair_labels(logits_BC: Tensor, targets: Tensor | None) -> tuple[Tensor, Tensor]:
    """Return a logit for each class, and the labels. Beside a single logit, the other one is zero."""
    if logits_BC.shape[1] == 1:
        logits_BC = F.pad(logits_BC, (1, 0))
    return logits_BC, read_labels(logits_BC, targets)


def read_labels(logits_BC: Tensor, targets: Tensor | None) -> Tensor:
    """Return the class of each sample; without targets, the predicted one."""
    B, C = logits_BC.shape
    if targets is None:
        return logits_BC.argmax(1)
    if targets.shape == logits_BC.shape:
        return targets.float().argmax(1)
    labels_B = targets.flatten().long()
    if len(labels_B) != B or bool(((labels_B < 0) | (labels_B >= C) | (labels_B != targets.flatten())).any()):
        raise UsageError(
            f"the labels of {C} classes are whole numbers from 0 to {C - 1}: for another task, pass loss=."
        )
    return labels_B


def compare_elements(
    form: str, quantity: str, convert: Callable[[Tensor], Tensor], loss: Callable[..., Tensor]
) -> GuessedTask:
    """Return a task with a target for each output."""

    def compute_losses(outputs: Tensor, targets: Tensor) -> Tensor:
        if targets.numel() != outputs.numel():
            raise UsageError(f"each sample needs targets of the shape {list(outputs.shape[1:])}, like the outputs.")
        return loss(outputs, targets.reshape(outputs.shape).to(outputs), reduction="none").flatten(1).mean(1)

    description = f"the outputs are read as {form}, and a positive score lowers a query's {quantity}"
    return GuessedTask(description, convert, compute_losses, compute_losses)


def is_cross_entropy(loss: Any) -> bool:
    """Tell whether a loss is PyTorch's own for classes, which knows nothing of a model's tokens."""
    function = loss.func if isinstance(loss, partial) else loss
    return type(loss) in (nn.CrossEntropyLoss, nn.NLLLoss) or function in (F.cross_entropy, F.nll_loss)


def follow_loss(loss: Any, positions: Positions | None = None) -> GuessedTask:
    """Return the task of a given loss."""
    if not callable(loss) or isinstance(loss, type):
        raise UsageError("loss must be a function of outputs and targets, such as nn.MSELoss().")
    name = getattr(getattr(loss, "func", loss), "__name__", type(loss).__name__)
    if positions:
        name += " of each next token" if positions.predicts_next else " at each position"
        settings = loss.keywords if isinstance(loss, partial) else vars(loss)
        positions = positions._replace(ignored=settings.get("ignore_index", IGNORED))
    losses = SampleLosses(loss, positions)
    description = f"the loss is {name}, and a positive score lowers it for a query"
    return GuessedTask(description, keep_outputs, losses, losses, positions=positions)
