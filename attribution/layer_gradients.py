"""The gradient of each sample in the linear and convolutional layers of a module, from one backward pass.

Such a layer multiplies its weights with an input a at each position: a token, or a patch of an image. With g the
gradient at that position's output, the sample's gradient is the sum of g a' over the positions. A bias is one more
input, which is always 1. A layer that is called twice has twice the positions.

Layers are recognized by the functions that get their weights, not by their classes. So a subclass may pad its inputs
first, the module needs no hooks, and threads can share it. A weight that is computed from a parameter, as by
standardizing it, is scored as the weight of a plain layer.

Legend: B batch, G groups of a convolution (else 1), T positions, I inputs of a group, O its outputs, C channels.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Sequence
from typing import Any, NamedTuple

import torch
from torch import Tensor, nn
from torch.nn import functional as F
from torch.overrides import TorchFunctionMode

from decentralized.utils.errors import UsageError

CONVOLUTION = ("input", "weight", "bias", "stride", "padding", "dilation", "groups")
ARGUMENTS: dict[Callable[..., Tensor], tuple[str, ...]] = {
    F.linear: ("input", "weight", "bias"),
    torch.addmm: ("bias", "input", "weight"),  # the linear layers of GPT-2
    F.conv1d: CONVOLUTION,
    F.conv2d: CONVOLUTION,
}

Layer = tuple[str, ...]  # the names of its weight, and of its bias if that is trained
COMPUTED = " computed as "  # follows the name of the parameter from which a weight is computed


class Gradients(NamedTuple):
    """Hold a layer's gradient for each sample, as its inputs and the gradients at its outputs."""

    a_BGTI: Tensor
    g_BGTO: Tensor

    def multiply_out(self) -> Tensor:
        """Return the gradients of the weights [B, G, O, I]."""
        return self.g_BGTO.mT @ self.a_BGTI

    def add_samples(self) -> Gradients:
        """Return the sum over the batch, as one sample that has all positions."""
        return Gradients(*(side.transpose(0, 1).flatten(1, 2)[None] for side in self))


class Call(NamedTuple):
    """Hold one use of a layer."""

    layer: Layer
    arguments: dict[str, Any]
    output: Tensor


def list_trained(module: nn.Module) -> dict[str, nn.Parameter]:
    """Return the trainable parameters by name. Of a module that is frozen as a whole, return its adapter or all."""
    parameters = dict(module.named_parameters())
    names = [name for name, parameter in parameters.items() if parameter.requires_grad]
    names = names or [name for name in parameters if "lora_" in name or "modules_to_save" in name]  # as peft loads it
    return {name: parameters[name] for name in names or parameters}


def is_routing(func: Any, args: Sequence[Any]) -> bool:
    """Tell whether a call picks rows by their values, as a mixture of experts does."""
    name = getattr(func, "__name__", "")
    if name == "__getitem__":
        index = args[1][0] if isinstance(args[1], tuple) and args[1] else args[1]
        return isinstance(index, Tensor) and index.dtype == torch.bool
    return name in ("nonzero", "argwhere", "argsort", "sort", "masked_select") or (name == "where" and len(args) == 1)


class Tracer(TorchFunctionMode):
    """Record the calls of a module's trainable layers, in this thread."""

    def __init__(self, module: nn.Module):
        super().__init__()
        self.names = {id(parameter): name for name, parameter in list_trained(module).items()}
        self.calls: list[Call] = []
        self.has_routing = False

    def name_tensor(self, tensor: Tensor | None) -> str | None:
        """Return the name of a trainable parameter, or of a tensor that is computed from one of its size."""
        if tensor is None or tensor.grad_fn is None:
            return self.names.get(id(tensor))
        of_layers = {call.output.grad_fn for call in self.calls} - {None}
        names = []
        waiting: list[Any] = [tensor.grad_fn]
        seen = set(waiting)
        while waiting:
            node = waiting.pop()
            leaf = getattr(node, "variable", None)
            if node in of_layers or (leaf is not None and id(leaf) not in self.names):  # it depends on the samples
                return None
            if leaf is not None and leaf.numel() == tensor.numel():
                names.append(self.names[id(leaf)])
            earlier = {source for source, _ in node.next_functions if source is not None} - seen
            seen |= earlier
            waiting += earlier
        return f"{min(names)}{COMPUTED}{list(tensor.shape)}" if names else None

    def __torch_function__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        kwargs = kwargs or {}
        if func is F.multi_head_attention_forward and hasattr(torch.overrides, "redispatch_function"):
            with self:  # its projections are linear layers, which older versions of PyTorch hide
                return torch.overrides.redispatch_function(func, types, args, kwargs)
        output = func(*args, **kwargs)
        self.has_routing |= is_routing(func, args)
        if func not in ARGUMENTS or not torch.is_grad_enabled() or not output.numel():
            return output
        arguments = dict(zip(ARGUMENTS[func], args, strict=False)) | kwargs
        weight = self.name_tensor(arguments.get("weight"))
        if weight is None or arguments["weight"].dim() < 2:
            return output
        bias = self.name_tensor(arguments.get("bias"))
        arguments["input"] = arguments["input"].detach()
        self.calls.append(Call((weight, bias) if bias else (weight,), arguments, output.requires_grad_()))
        return output.clone()  # an activation may overwrite it

    def differentiate(self, total: Tensor, retain_graph: bool = False) -> list[tuple[Call, Tensor]]:
        """Return the calls on which a number depends, each with the gradient at its output."""
        calls = self.calls
        if not calls or not total.requires_grad:
            return []
        outputs = [call.output for call in calls]
        try:
            gradients = torch.autograd.grad(total, outputs, allow_unused=True, retain_graph=retain_graph)
        except RuntimeError as error:
            if "use_reentrant" not in str(error):  # PyTorch has no type for it
                raise
            raise UsageError("kfac cannot see into the network's checkpoints: set use_reentrant=False.") from error
        return [(call, gradient) for call, gradient in zip(calls, gradients, strict=True) if gradient is not None]

    def read_layers(self, values_B: Tensor) -> Iterator[tuple[Layer, Gradients]]:
        """Yield the gradients of each sample's value, a layer at a time, because patches take much memory."""
        uses: dict[Layer, list[tuple[Call, Tensor]]] = {}
        for call, gradient in self.differentiate(values_B.sum()):
            uses.setdefault(call.layer, []).append((call, gradient))
        self.calls.clear()
        while uses:
            layer, calls = uses.popitem()
            parts = [arrange_positions(call, gradient, len(values_B)) for call, gradient in calls]
            if len(parts) == 1:
                yield layer, parts[0]
            else:
                yield layer, Gradients(*(torch.cat(sides, 2) for sides in zip(*parts, strict=True)))

    def is_batch_first(self, values_B: Tensor) -> bool:
        """Tell whether each layer gets the samples one after another. PyTorch's attention puts the tokens first."""
        if self.has_routing:  # other samples may take other ways
            return False
        B = len(values_B)
        for b in range(B):
            for _, gradient in self.differentiate(values_B[b], retain_graph=True):
                if gradient.dim() < 2 or len(gradient) % B:
                    return False
                is_reached_B = gradient.reshape(B, -1).ne(0).any(1).cpu()
                is_reached_B[b] = False
                if is_reached_B.any():
                    return False
        return True


def arrange_positions(call: Call, gradient: Tensor, B: int) -> Gradients:
    """Return the inputs of a call and the gradient at its output, with a row for each position."""
    dtype = torch.promote_types(gradient.dtype, torch.float32)
    inputs = call.arguments["input"].to(dtype)
    gradient = gradient.to(dtype)
    has_bias = len(call.layer) > 1
    if call.arguments["weight"].dim() == 2:
        a_BGTI = inputs.reshape(B, 1, -1, inputs.shape[-1])
        g_BGTO = gradient.reshape(B, 1, -1, gradient.shape[-1])
        return Gradients(F.pad(a_BGTI, (0, 1), value=1.0) if has_bias else a_BGTI, g_BGTO)
    if inputs.dim() < call.arguments["weight"].dim():  # a single image without a batch
        inputs, gradient = inputs[None], gradient[None]
    G = call.arguments.get("groups", 1)
    g_BGTO = gradient.movedim(1, -1).reshape(B, -1, G, gradient.shape[1] // G).transpose(1, 2)
    return Gradients(cut_patches(inputs, call.arguments, B, has_bias), g_BGTO)


def cut_patches(inputs: Tensor, arguments: dict[str, Any], B: int, has_bias: bool) -> Tensor:
    """Return what a convolution sees at each position [B, G, T, I].

    The channels come last in a patch. They are then copied in long runs, which is several times faster than F.unfold.
    """
    kernel = arguments["weight"].shape[2:]
    axes = len(kernel)
    G = arguments.get("groups", 1)
    strides = spread(arguments.get("stride", 1), axes)
    dilations = spread(arguments.get("dilation", 1), axes)
    spans = [dilation * (size - 1) + 1 for size, dilation in zip(kernel, dilations, strict=True)]

    borders = list_borders(arguments.get("padding", 0), spans)
    patches = F.pad(inputs.movedim(1, -1).contiguous(), [0, 0, *borders])
    patches = patches.unflatten(-1, (G, -1)).unflatten(0, (B, -1)).movedim(-2, 1)  # [B, G, images, *pixels, C]
    for axis in range(axes):
        patches = patches.unfold(3 + axis, spans[axis], strides[axis])[..., :: dilations[axis]]
    patches = patches.movedim(3 + axes, -1)  # [B, G, images, *positions, *kernel, C]

    patch_shape = patches.shape[3 + axes :]
    width = math.prod(patch_shape)
    rows = patches.new_empty(*patches.shape[: 3 + axes], width + has_bias)
    rows[..., :width].unflatten(-1, patch_shape).copy_(patches)
    rows[..., width:] = 1.0
    return rows.flatten(2, -2)


def list_borders(padding: str | int | Sequence[int], spans: list[int]) -> list[int]:
    """Return the padding of a convolution as F.pad takes it: before and after each axis, the last axis first."""
    if isinstance(padding, str):
        totals = [span - 1 if padding == "same" else 0 for span in spans]
    else:
        totals = [2 * border for border in spread(padding, len(spans))]
    return [border for total in reversed(totals) for border in (total // 2, total - total // 2)]


def spread(setting: int | Sequence[int], axes: int) -> list[int]:
    """Return a setting of a convolution for each axis."""
    values = [setting] if isinstance(setting, int) else list(setting)
    return values * axes if len(values) == 1 else values
