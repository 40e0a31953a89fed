"""Whether a network can be trained and scored, seen on a few samples before a run begins: each failure is a line that
says what to change.

Legend: B samples, C outputs.
"""

from __future__ import annotations

import contextlib
import copy
import warnings
from typing import Any, cast

import torch
from torch import Tensor, nn

from decentralized.networks.frozen_parts import set_mode
from decentralized.networks.own_forms import EMBEDDINGS, AsGiven, has_one_logit
from decentralized.networks.own_outputs import measure_logit_factor
from decentralized.networks.randomness import seed_global_generators
from decentralized.utils.errors import UsageError, in_short
from decentralized.utils.wording import count_noun

NO_HEAD = "."  # the head_name of a network whose linear layers are all hidden ones
MIXED = 0.01  # of the outputs: a larger difference is no rounding
CHECKPOINTED = "runs layers again in the backward pass, as torch.utils.checkpoint does: switch checkpointing off"
RANDOM_OUTPUTS = (
    "draws random numbers in evaluation mode, so equal samples get different outputs: disable this, as in "
    "F.dropout(x, training=self.training)"
)


def check_network(
    name: str, model: nn.Module, inputs_B: Tensor, outputs: tuple[int, ...], has_classes: bool = False
) -> None:
    """Raises :class:`UsageError` where the network does not take the samples, gives outputs of another shape than
    ``outputs`` a sample or other ones than a multiple of its last linear layer, or does not repeat itself in
    evaluation. It may have another kind of head, such as a cosine classifier.
    With ``has_classes`` it may end with ``log_softmax``. Detached layers are frozen."""
    if isinstance(model, nn.DataParallel) or any(isinstance(part, torch.jit.ScriptModule) for part in model.modules()):
        raise UsageError(
            f"{name} is wrapped in nn.DataParallel or torch.jit, which is not supported: pass the network itself."
        )
    if complex_ := [key for key, parameter in model.named_parameters() if parameter.is_complex()]:
        raise UsageError(
            f"{name}: the parameter {complex_[0]} is complex: store it as real numbers with torch.view_as_real."
        )
    checked, model = model, copy_network(name, model).eval()
    of_layers: list[tuple[str, Tensor]] = []
    for key, module in model.named_modules():
        if isinstance(module, nn.Linear):
            module.register_forward_hook(lambda _, __, outputs, key=key: of_layers.append((key, outputs)))
    given_B = inputs_B.clone()
    try:
        outputs_BC = model(inputs_B)
    except (RuntimeError, ValueError, LookupError, AssertionError, TypeError, AttributeError) as error:
        remove_padding = getattr(model, "remove_padding", torch.clone)  # a program gave samples without
        shape = " x ".join(map(str, remove_padding(inputs_B).shape[1:]))
        hint = "; --image_size N resizes images" if inputs_B.dim() == 4 else ""
        if isinstance(error, UsageError):
            raise
        if inputs_B.dim() == 3 and any(isinstance(layer, EMBEDDINGS) for layer in model.modules()):
            if not isinstance(model, AsGiven):
                hint = "; inputs are standardized floats, and --no-scale passes ids unchanged"
            elif model.dtype is None:
                hint = "; the inputs are floats: ids must be whole numbers, and short sequences padded with an id"
        raise UsageError(f"{name} does not accept samples of shape {shape} ({in_short(error)}){hint}.") from error
    if not isinstance(outputs_BC, Tensor):
        raise UsageError(f"{name} returns a {type(outputs_BC).__name__}: it must return only the outputs, as a tensor.")
    if outputs_BC.shape[1:] == outputs and outputs_BC.dim() and len(outputs_BC) != len(inputs_B):
        hint = "; --image_size N resizes images" if inputs_B.dim() == 4 else ""
        raise UsageError(
            f"{name} returns {count_noun(len(outputs_BC), 'row')} for a batch of {len(inputs_B)} samples, as view(-1, "
            f"...) does for samples of another size: keep the batch's dimension{hint}."
        )
    if outputs_BC.shape != (len(inputs_B), *outputs):
        got = " x ".join(map(str, outputs_BC.shape[1:])) or "one number"
        raise UsageError(f"{name} returns {got} per sample, but the data need {' x '.join(map(str, outputs))} outputs.")
    own_BC = outputs_BC[:, 1:] if has_one_logit(model) else outputs_BC
    last = next(((key, o) for key, o in reversed(of_layers) if o.numel() == own_BC.numel()), None)
    if getattr(model, "has_mapped_outputs", False):  # a published language model, whose tokens are renumbered
        last = None
    elif of_layers and (last is None or not _alike(last[1].reshape(own_BC.shape), own_BC)):
        if last is None or not measure_logit_factor(model, model.get_submodule(last[0]), inputs_B, has_classes):
            _refuse_averaged_heads(name, of_layers, own_BC)
            has_other_head = last is None or _has_later_weights(model, inputs_B)
            if not has_other_head or _is_squashed(outputs_BC, has_classes):
                raise UsageError(
                    f"{name} {_ending(own_BC)}, but must return the outputs of its last layer: remove everything "
                    "after it (the loss includes the softmax or sigmoid)."
                )
            last = None
            checked.head_name = NO_HEAD  # type: ignore[assignment]
    if last is not None:  # the last one to run need not be the last one of the list of modules
        checked.head_name = last[0]  # type: ignore[assignment]
    with torch.no_grad():
        if not _alike(model(inputs_B), outputs_BC):
            if not torch.equal(given_B.nan_to_num(), inputs_B.nan_to_num()):
                raise UsageError(f"{name} changes its inputs in place: start its forward method with inputs.clone().")
            raise UsageError(f"{name} {RANDOM_OUTPUTS}.")
        try:
            alone_1C = model(inputs_B[:1])
        except (RuntimeError, ValueError, IndexError) as error:
            raise UsageError(f"{name} does not accept a batch of one sample ({in_short(error)}).") from error
    warn_of_mixed_samples(name, alone_1C, outputs_BC[:1].detach())
    if unused := list_unused_parameters(name, model, outputs_BC):
        freeze_detached(name, checked, model, inputs_B, unused)
    else:
        try_training_mode(name, model, inputs_B)


def are_apart(outputs: Tensor, expected: Tensor, tolerance: float = MIXED) -> bool:
    """Tell whether two outputs for one sample differ by more than rounding."""
    return outputs.shape != expected.shape or bool((outputs - expected).abs().max() > tolerance * expected.abs().max())


def warn_of_mixed_samples(name: str, alone: Tensor, in_batch: Tensor, tolerance: float = MIXED) -> None:
    """Warn if the outputs for a sample depend on the others of its batch."""
    if are_apart(alone, in_batch, tolerance):
        warnings.warn(
            f"{name} returns different outputs for a sample alone and in a batch: check that no layer treats samples "
            "as time steps (use batch_first=True), squeezes a batch of one, or normalizes over the batch in evaluation "
            "mode",
            stacklevel=3,
        )


def copy_network(name: str, model: nn.Module) -> nn.Module:
    """Return a deep copy, or raise :class:`UsageError` with what prevents one."""
    try:
        return copy.deepcopy(model)
    except (RuntimeError, TypeError) as error:
        if any(key.endswith("weight_g") for key, _ in model.named_parameters()):
            raise UsageError(f"{name}: use weight_norm from torch.nn.utils.parametrizations.") from error
        raise UsageError(
            f"{name} cannot be copied ({in_short(error)}): remove attributes that are not part of the network."
        ) from error


def try_training_mode(name: str, model: nn.Module, inputs_B: Tensor) -> Tensor:
    """Return the outputs in training mode, where some networks add those of auxiliary heads."""
    try:
        with torch.random.fork_rng(devices=[]), seed_global_generators(0):
            outputs = set_mode(model, train=True)(torch.cat([inputs_B, inputs_B]))
    except (RuntimeError, ValueError, LookupError, AssertionError, TypeError, AttributeError) as error:
        raise UsageError(f"{name} fails in training mode: {in_short(error)}") from error
    if not isinstance(outputs, Tensor):
        raise UsageError(f"{name} returns a {type(outputs).__name__} in training mode: return only the main outputs.")
    return outputs


def list_unused_parameters(name: str, model: nn.Module, outputs_BC: Tensor) -> list[str]:
    """Return the trainable parameters on which the outputs do not depend."""
    trained = {key: parameter for key, parameter in model.named_parameters() if parameter.requires_grad}
    if not trained:
        raise UsageError(f"{name}: all parameters are frozen: add --trainable head to train the last layer.")
    try:
        gradients = torch.autograd.grad(outputs_BC.square().sum(), list(trained.values()), allow_unused=True)
    except RuntimeError as error:
        if "use_reentrant" in str(error):  # PyTorch would advise the other mode, which fails too
            raise UsageError(f"{name} {CHECKPOINTED}.") from error
        raise UsageError(f"{name} cannot be differentiated: {in_short(error)}") from error
    return [key for key, gradient in zip(trained, gradients, strict=True) if gradient is None]


def freeze_detached(name: str, model: nn.Module, trial: nn.Module, inputs_B: Tensor, unused: list[str]) -> None:
    """Freeze the layers that run without a gradient, which PyTorch's optimizers would spare from weight decay.

    A layer that does not run on these samples stays trainable, since others may be routed through it."""
    running: set[nn.Module] = set()
    for module in trial.modules():
        module.register_forward_pre_hook(lambda layer, _: running.add(layer))
    in_training = list_unused_parameters(name, trial, try_training_mode(name, trial, inputs_B))
    detached = [key for key in unused if key in in_training and trial.get_submodule(key.rpartition(".")[0]) in running]
    for key in detached:
        model.get_parameter(key).requires_grad_(False)
    if detached:
        more = f" and {len(detached) - 1} more" if len(detached) > 1 else ""
        warnings.warn(f"{name}: parameters without a gradient are not trained: {detached[0]}{more}", stacklevel=3)


def mark_head(model: nn.Module, inputs_B: Tensor) -> None:
    """Note which linear layer runs last, where that is not the last one of the list of modules. What fails here is said
    by :func:`check_network`."""
    ran: list[str] = []
    with contextlib.suppress(Exception), torch.no_grad(), torch.random.fork_rng(devices=[]):
        trial = copy.deepcopy(model).eval()
        linear = [(key, module) for key, module in trial.named_modules() if isinstance(module, nn.Linear)]
        for key, module in linear:
            module.register_forward_hook(lambda *_, key=key: ran.append(key))
        trial(inputs_B)
        if ran[-1] != linear[-1][0] and "lora_" not in ran[-1]:
            model.head_name = ran[-1]  # type: ignore[assignment]


def _refuse_averaged_heads(name: str, of_layers: list[tuple[str, Tensor]], outputs_BC: Tensor) -> None:
    """Raise UsageError if the outputs are the mean of two linear layers, as in distilled networks."""
    heads = dict(of_layers[-2:])
    if len(heads) < 2 or any(head_BC.shape != outputs_BC.shape for head_BC in heads.values()):
        return
    if _alike(torch.stack(list(heads.values())).mean(0), outputs_BC):
        raise UsageError(
            f"{name} averages two heads ({' and '.join(heads)}), but must end with one linear layer: keep one, or "
            "give a network of timm by its name, as timm:NAME."
        )


def _has_later_weights(model: nn.Module, inputs_B: Tensor) -> bool:
    """Tell whether a matrix of weights reaches the outputs without passing through an nn.Linear."""
    matrices = [parameter for parameter in model.parameters() if parameter.dim() > 1 and parameter.requires_grad]
    with contextlib.ExitStack() as hooks:
        for layer in model.modules():
            if isinstance(layer, nn.Linear):
                hooks.enter_context(layer.register_forward_hook(lambda _, __, outputs: outputs.detach()))
        total = model(inputs_B).sum()
    if not matrices or not total.requires_grad:
        return False
    return any(gradient is not None for gradient in torch.autograd.grad(total, matrices, allow_unused=True))


def _is_squashed(outputs_BC: Tensor, has_classes: bool) -> bool:
    """Tell whether a softmax or a sigmoid gives the outputs. Small outputs of a new network may only look like it."""
    steps = []
    nodes: list[Any] = [outputs_BC.grad_fn] if outputs_BC.grad_fn else []
    while len(nodes) == 1:  # back to where the head's weights meet the features
        steps.append(nodes[0].name())
        nodes = [node for node, _ in nodes[0].next_functions if node is not None]
    if "LogSoftmaxBackward0" in steps:
        return not has_classes or not _alike(outputs_BC.exp().sum(1), outputs_BC.new_ones(len(outputs_BC)))
    is_inside = bool(((outputs_BC >= 0) & (outputs_BC <= 1)).all())
    return is_inside and any(step.startswith(("Sigmoid", "Softmax")) for step in steps)


def _alike(a: Tensor, b: Tensor) -> bool:
    return torch.allclose(a.double(), b.double(), rtol=1e-4, atol=1e-6, equal_nan=True)


def _ending(outputs_BC: Tensor) -> str:
    """How a network ends, by what comes out."""
    for what, total_B in (("Softmax", outputs_BC.sum(1)), ("LogSoftmax", outputs_BC.exp().sum(1))):
        if outputs_BC.shape[1] > 1 and _alike(total_B, torch.ones_like(total_B)):
            return f"ends with {what}"
    inside = bool(((outputs_BC >= 0) & (outputs_BC <= 1)).all())
    return "seems to end with Sigmoid" if inside else "changes the outputs of its last linear layer"


def has_head(model: nn.Module) -> bool:
    """Tell whether a network ends with a linear layer, as far as the trial pass has shown."""
    has_linear = any(isinstance(module, nn.Linear) for module in model.modules())
    return has_linear and getattr(model, "head_name", None) != NO_HEAD


def find_head(model: nn.Module) -> tuple[str, nn.Linear]:
    """Return the name of the last linear layer, and the layer. Raises UsageError without one."""
    head_name = getattr(model, "head_name", None)  # as the trial pass has found it
    if head_name not in (None, NO_HEAD):
        return head_name, cast(nn.Linear, model.get_submodule(head_name))
    if not has_head(model):
        own = model.network if hasattr(model, "remove_padding") else model  # within a wrapper for its inputs
        raise UsageError(f"this needs a network that ends with an nn.Linear, and {type(own).__name__} does not.")
    return [(name, module) for name, module in model.named_modules() if isinstance(module, nn.Linear)][-1]
