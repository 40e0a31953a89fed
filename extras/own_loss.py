"""A task whose loss is a function of the user's (``--loss``).

The function gets the outputs of B samples as the network returns them, and their targets: classes as int64 [B]; all
others, also two classes under one logit, as floats in the shape of the outputs. Values are standardized, as the outputs
are. Each token of a language model counts as a sample. It returns a loss for each sample, or for each output.

Legend: n workers of a chunk, B batch, C outputs, m samples, K losses a sample.
"""

from __future__ import annotations

import copy
import inspect
from collections.abc import Callable
from functools import cache, partial
from typing import Any

import torch
import torch.nn.functional as F
from torch import Tensor, nn

from decentralized.data.tasks.multilabel import UNKNOWN
from decentralized.data.tasks.task import NOTHING, Task, wide
from decentralized.utils.errors import UsageError, in_short

Loss = Callable[[Tensor, Tensor], Tensor]

TAKEN = "a function (outputs, targets) that returns a loss for each sample, or a loss of PyTorch such as nn.L1Loss()"
TRIED = 7  # samples
PROBABILITY_LOSSES = (  # as a module, as a function, and the loss of logits that replaces it
    (nn.NLLLoss, F.nll_loss, "nn.CrossEntropyLoss"),
    (nn.BCELoss, F.binary_cross_entropy, "nn.BCEWithLogitsLoss"),
)


class OwnLoss(Task):
    """Replace the loss of the task that follows among the bases of a class. ``functions``: the loss for each precision
    that it takes; ``own_shape``: of the outputs of a sample, as the network returns them."""

    has_own_loss = True
    functions: dict[torch.dtype, Loss]
    own_shape: tuple[int, ...]

    @property
    def has_one_logit(self) -> bool:
        """Return whether the network has one output for two classes, which is the second one here."""
        return self.one_class and self.num_outputs == 2 and self.own_shape != (2,)

    def arrange_arguments(self, outputs: Tensor, targets: Tensor) -> tuple[Tensor, Tensor, Tensor | None]:
        """Return outputs and targets as the function takes them, and which targets are known [B, K] (None: all)."""
        outputs_BC = outputs.flatten(0, -2)
        if self.per_position:
            targets_B = targets.flatten().long()
            return outputs_BC, targets_B.clamp(min=0), targets_B[:, None] != NOTHING
        if self.one_class and not self.has_one_logit:
            return outputs_BC, targets.flatten(), None
        targets_BC = (targets[..., 0, :] if self.kind == "regression" else targets).reshape(len(outputs_BC), -1)
        known_BC = None
        if self.has_one_logit:
            outputs_BC = outputs_BC[:, 1:]
        else:
            known_BC = targets_BC != UNKNOWN if self.kind == "multilabel" else targets_BC.isfinite()
            targets_BC = targets_BC.where(known_BC, 0)
        shape = (len(outputs_BC), *self.own_shape)
        return outputs_BC.reshape(shape), targets_BC.to(outputs.dtype).reshape(shape), known_BC

    def losses(self, outputs_nBC: Tensor, targets_nB: Tensor) -> Tensor:
        """Return the mean over the known targets of each sample [n, B], by the weight of its class."""
        if getattr(self, "is_error", False):
            return super().losses(outputs_nBC, targets_nB)  # type: ignore[safe-super]
        outputs_nBC = wide(outputs_nBC)
        dtype = outputs_nBC.dtype if outputs_nBC.dtype in self.functions else next(iter(self.functions))
        outputs, targets, known_BK = self.arrange_arguments(outputs_nBC.to(dtype), targets_nB)
        losses_BK = self.functions[dtype](outputs, targets).reshape(len(outputs), -1).to(outputs_nBC.dtype)
        samples = outputs_nBC.shape[: -2 if self.per_position else -1]
        if known_BK is None or known_BK.shape != losses_BK.shape:  # all are known: check_loss has seen to that
            losses_nB = losses_BK.reshape(*samples, -1).mean(-1)
        else:
            counts_nB = known_BK.reshape(*samples, -1).sum(-1).clamp(min=1)
            losses_nB = losses_BK.where(known_BK, 0.0).reshape(*samples, -1).sum(-1) / counts_nB
        weight_C = getattr(self, "weight_C", None)
        return losses_nB if weight_C is None else losses_nB * weight_C[targets_nB].to(losses_nB.dtype)

    def to(self, device: torch.device) -> Task:
        """Return the task with the buffers of its loss on a device."""
        task: Any = copy.copy(super().to(device))
        moved = {dtype: one for dtype, one in self.functions.items() if isinstance(one, nn.Module)}
        task.functions = self.functions | {dtype: copy.deepcopy(one).to(device) for dtype, one in moved.items()}
        return task

    def residuals(self, outputs_mC: Tensor, targets_m: Tensor) -> Tensor:
        """Return the derivatives by autograd."""
        if self.per_position:
            return super().residuals(outputs_mC, targets_m)  # type: ignore[safe-super]
        with torch.enable_grad():
            outputs_mC = outputs_mC.detach().requires_grad_()
            return torch.autograd.grad(self.losses(outputs_mC[None], targets_m[None]).sum(), outputs_mC)[0]

    def curvatures(self, outputs_mC: Tensor, targets_m: Tensor) -> Tensor | None:
        """Return the second derivatives where none is negative and not all are 0. Otherwise, as for the absolute
        error, return those of the usual loss, with which the influence function can be solved."""
        usual_mC = super().curvatures(outputs_mC, targets_m)
        if usual_mC is None and not self.has_one_logit or not self.has_second_derivative:
            return usual_mC
        with torch.enable_grad():
            outputs_mC = outputs_mC.detach().requires_grad_()
            total = self.losses(outputs_mC[None], targets_m[None]).sum()
            slopes_mC = torch.autograd.grad(total, outputs_mC, create_graph=True)[0]
            if not slopes_mC.requires_grad:
                return usual_mC
            derive = partial(torch.autograd.grad, inputs=outputs_mC, retain_graph=True, materialize_grads=True)
            own_mC = torch.stack([derive(slopes_m.sum())[0][:, c] for c, slopes_m in enumerate(slopes_mC.T)], 1)
        is_convex = bool((own_mC > -1e-9).all() and (own_mC > 1e-9).any())
        return own_mC.clamp(min=0) if is_convex else usual_mC


@cache
def derive_task_class(task_class: type[Task]) -> type[Task]:
    """Return the class of a task with a loss of the user's."""
    return type(task_class.__name__, (OwnLoss, task_class), {})


def remove_reduction(name: str, loss: Any) -> Loss:
    """Return a version of a user's loss with reduction='none', or the loss itself if it has no such setting.

    The user's object is not changed. Raise UsageError for a loss that cannot be used."""
    if isinstance(loss, type) and issubclass(loss, nn.Module):
        try:
            loss = loss()
        except TypeError as error:
            raise UsageError(f"the loss {name} is a class that needs arguments: pass an instance of it.") from error
    _refuse_unusable_loss(name, loss)

    if isinstance(loss, nn.Module):
        loss = copy.deepcopy(loss).cpu().eval()
    elif hasattr(loss, "reduction"):
        loss = copy.copy(loss)
    if isinstance(getattr(loss, "reduction", None), str):
        loss.reduction = "none"
        return loss
    try:
        takes_reduction = "reduction" in inspect.signature(loss).parameters
    except ValueError:  # a function written in C has no signature
        return loss
    return partial(loss, reduction="none") if takes_reduction else loss


def _refuse_unusable_loss(name: str, loss: Any) -> None:
    """Raise UsageError for a loss that is not callable, expects probabilities or counts, or has trainable weights."""
    if not callable(loss):
        raise UsageError(f"loss is {in_short(ValueError(repr(loss)), 60)}: pass {TAKEN}.")
    function = getattr(loss, "func", loss)  # the function inside a functools.partial
    for module_class, functional, replacement in PROBABILITY_LOSSES:
        if type(loss) is module_class or function is functional:
            raise UsageError(
                f"the loss {name} takes probabilities or their logarithms, but gets logits: pass {replacement}(), and "
                "let the network end with its last linear layer."
            )
    if type(loss) is nn.PoissonNLLLoss or function is F.poisson_nll_loss:
        raise UsageError(f"the loss {name} needs counts, but losses get standardized targets: pass another one.")
    if isinstance(loss, nn.Module) and any(parameter.requires_grad for parameter in loss.parameters()):
        raise UsageError(f"the loss {name} has parameters, which are not trained: call its requires_grad_(False).")


def replace_loss(task: Task, name: str, loss: Any, own_shape: tuple[int, ...], targets_n: Tensor) -> Task:
    """Return a task with another loss, which is tried on these encoded targets. ``own_shape``: of the outputs of a
    sample, as the network returns them. Raise UsageError where the loss does not fit."""
    loss = remove_reduction(name, loss)
    own: Any = object.__new__(derive_task_class(type(task)))
    vars(own).update(vars(task), own_shape=own_shape, functions={})
    failures = []
    for dtype in (torch.float32, torch.float64):  # a tensor within a function may allow only one
        function = copy.deepcopy(loss).to(dtype) if isinstance(loss, nn.Module) else loss
        try:
            with torch.random.fork_rng(devices=[]), torch.enable_grad():
                check_loss(own, name, function, dtype, targets_n)
            own.functions[dtype] = function
        except UsageError as error:
            failures.append(error)
    if not own.functions:
        raise failures[0]
    outputs_mC, targets_m = make_trial(own, targets_n, torch.float64)
    try:
        with torch.enable_grad():
            torch.autograd.functional.vhp(lambda x: own.losses(x[None], targets_m[None]).sum(), outputs_mC, outputs_mC)
    except RuntimeError:
        own.has_second_derivative = False
    return own


def make_trial(task: Task, targets_n: Tensor, dtype: torch.dtype) -> tuple[Tensor, Tensor]:
    """Return made-up outputs and the targets of a few samples."""
    targets_m = targets_n[torch.linspace(0, len(targets_n) - 1, TRIED).long()]
    targets_m = targets_m[:, :1] if task.per_position else targets_m
    shape = TRIED, *task.output_shape((1,))
    return torch.randn(shape, generator=torch.Generator().manual_seed(0), dtype=dtype), targets_m


def check_loss(task: OwnLoss, name: str, function: Loss, dtype: torch.dtype, targets_n: Tensor) -> None:
    """Try a user's loss on a few samples. Raise UsageError unless each gets a loss of its own, with a gradient."""
    outputs, targets, known_BK = task.arrange_arguments(*make_trial(task, targets_n, dtype))
    outputs = outputs.clone().requires_grad_()
    arguments = f"outputs {describe_tensor(outputs)} and targets {describe_tensor(targets)}"
    if task.kind == "regression":
        arguments += ", both standardized"

    try:
        losses = function(outputs.clone(), targets.clone())
        last_two_losses = function(outputs[TRIED - 2 :].clone(), targets[TRIED - 2 :].clone())
    except Exception as error:  # code of the user's
        raise UsageError(f"the loss {name} does not accept {arguments} ({in_short(error)}): pass {TAKEN}.") from error
    _check_sample_losses(name, arguments, losses, last_two_losses)

    try:
        gradient = torch.autograd.grad(losses.sum(), outputs)[0]
    except RuntimeError as error:
        raise UsageError(f"the loss {name} has no gradient ({in_short(error)}): compute it with PyTorch.") from error
    if task.has_one_logit and not gradient.any() and not losses.any():
        raise UsageError(
            f"the loss {name} is always 0 for {arguments}: one logit needs one like nn.BCEWithLogitsLoss()."
        )
    if known_BK is not None and _has_unknown_targets(task, targets_n) and known_BK.numel() != losses.numel():
        raise UsageError(
            f"some targets are unknown, so the loss {name} must return a loss for each output, "
            f"{describe_tensor(outputs)}, not {describe_tensor(losses)}."
        )


def _check_sample_losses(name: str, arguments: str, losses: Any, last_two_losses: Any) -> None:
    """Raise UsageError unless a batch gave a finite loss for each sample, and its last two samples gave the same losses
    as a batch of their own. ``arguments`` describes the batch in errors."""
    if not isinstance(losses, Tensor):
        raise UsageError(f"the loss {name} returns a {type(losses).__name__}: it must return a tensor [B] of PyTorch.")
    if losses.shape[:1] != (TRIED,) or last_two_losses.shape != (2, *losses.shape[1:]):
        if losses.numel() == 1:
            result = "one number for a batch"
            remedy = "without a mean or sum over the batch (reduction='none')"
        else:
            result = describe_tensor(losses)
            remedy = "and keep outputs and targets in the same shape"
        raise UsageError(
            f"the loss {name} returns {result}, of {arguments}: return a loss for each sample, [B], {remedy}."
        )
    if not losses.isfinite().all():
        raise UsageError(f"the loss {name} is not finite for {arguments}: it must accept negative numbers too.")
    if not torch.allclose(losses[-2:], last_two_losses, rtol=1e-4, atol=1e-6):
        raise UsageError(
            f"the loss {name} of a sample depends on the others in its batch, or on chance: it may depend only on the "
            "outputs and the target of that sample."
        )


def _has_unknown_targets(task: Task, targets_n: Tensor) -> bool:
    """Return whether some multi-label or regression targets are missing."""
    if task.kind == "multilabel":
        return bool((targets_n == UNKNOWN).any())
    if task.kind == "regression":
        return bool(targets_n[:, 0].isnan().any())
    return False


def check_private_loss(task: Task, name: str, targets_n: Tensor) -> None:
    """Raise UsageError where a loss cannot be differentiated for many samples at once, as private steps do."""

    def compute_loss(outputs_C: Tensor, target: Tensor) -> Tensor:
        return task.losses(outputs_C[None, None], target[None, None])[0, 0]

    try:
        torch.vmap(torch.func.grad(compute_loss))(*make_trial(task, targets_n, torch.float32))
    except RuntimeError as error:
        raise UsageError(
            f"--dp_noise needs a loss that torch.vmap accepts, and {name} fails there ({in_short(error, 120)}): use "
            "torch.where instead of if, .item() and masks."
        ) from error


def describe_tensor(tensor: Tensor) -> str:
    """Return the type and the shape of a tensor of the trial, with B for its samples."""
    sizes = ["B" if place == 0 and size == TRIED else str(size) for place, size in enumerate(tensor.shape)]
    sizes = ["B", "B"] if tensor.shape == (TRIED, TRIED) else sizes
    return f"{str(tensor.dtype).removeprefix('torch.')} [{', '.join(sizes)}]"
