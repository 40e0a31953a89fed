"""Measure the statistics of a batch in the layers of BatchNorm. A pass may call a layer several times, or never.

Legend: K channels of a layer.
"""

from __future__ import annotations

import contextlib
import threading
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from typing import Any, NamedTuple

import torch
from torch import Tensor, nn
from torch.overrides import TorchFunctionMode

from decentralized.networks.shared_norms import list_shared_norms

TINY_WEIGHT = 1e-20  # lets a weight of zero pass the gradient of the mean on, and changes no other weight

_collected = threading.local()


class Call(NamedTuple):
    """Hold the mean and the unbiased variance of what a layer has normalized in one call."""

    mean_K: Tensor
    variance_K: Tensor


@contextlib.contextmanager
def collect_calls() -> Iterator[dict[str, list[Call]]]:
    """Yield the calls that this thread makes within the block, by the names of their layers."""
    _collected.calls = defaultdict(list)
    try:
        yield _collected.calls
    finally:
        del _collected.calls


def average_calls(calls: dict[str, list[Call]]) -> dict[str, Tensor]:
    """Return each layer's statistics by the names of its buffers. All calls count alike."""

    def average(tensors: Sequence[Tensor]) -> Tensor:
        return tensors[0] if len(tensors) == 1 else torch.stack(list(tensors)).mean(0)

    statistics = {}
    for name, of_layer in calls.items():
        means, variances = zip(*of_layer, strict=True)
        statistics[f"{name}.running_mean"] = average(means)
        statistics[f"{name}.running_var"] = average(variances)
    return statistics


class Replacing(TorchFunctionMode):
    """Call another function in the place of one of PyTorch."""

    def __init__(self, replaced: Callable[..., Tensor], replacement: Callable[..., Tensor]):
        super().__init__()
        self.replaced, self.replacement = replaced, replacement

    def __torch_function__(self, func: Callable[..., Any], types: Any, args: Any = (), kwargs: Any = None) -> Any:
        return (self.replacement if func is self.replaced else func)(*args, **(kwargs or {}))


class NormWithMean(torch.autograd.Function):
    """Normalize maps in channels_last on a GPU, and return their mean too, which has a gradient.

    A separate mean would read the maps again, and add its gradient to all of theirs. BatchNorm's backward pass already
    subtracts a constant from each channel, so here that gradient only changes the constant."""

    @staticmethod
    def forward(
        ctx: Any, x: Tensor, weight: Tensor, bias: Tensor, mean: Tensor, variance: Tensor, eps: float
    ) -> tuple[Tensor, Tensor]:
        """Return the normalized maps and their mean. Leave the batch's statistics in the buffers."""
        normalized, mean_K, inverse_deviation_K = torch.native_batch_norm(x, weight, bias, mean, variance, True, 1, eps)
        ctx.save_for_backward(x, weight, mean_K, inverse_deviation_K)
        return normalized, mean_K.view_as(mean_K)

    @staticmethod
    def backward(ctx: Any, *gradients: Tensor) -> tuple[Tensor | None, ...]:
        """Return the gradients of the maps, the weight and the bias."""
        x, weight, mean_K, inverse_deviation_K = ctx.saved_tensors
        given = gradients[0].contiguous(memory_format=torch.channels_last), x, mean_K, inverse_deviation_K
        sum_K, product_K, of_weight, of_bias = torch.batch_norm_backward_reduce(*given, weight, True, True, True)
        weight = weight + TINY_WEIGHT
        sum_K.addcdiv_(gradients[1], weight * inverse_deviation_K, value=-1)
        count_1 = torch.full((1,), x.numel() // len(weight), dtype=torch.int32, device=x.device)
        of_maps = torch.batch_norm_backward_elemt(*given, weight, sum_K, product_K, count_1)
        return of_maps, of_weight, of_bias, None, None, None


def are_mixed_maps_on_gpu(x: Tensor) -> bool:
    """Return whether these are maps on which :class:`NormWithMean` saves time: a tenth of a round of ResNet18."""
    return x.is_cuda and x.dtype == torch.bfloat16 and x.is_contiguous(memory_format=torch.channels_last)


class MeasuringNorm(nn.Module):
    """Report each call of a layer in training.

    It is mixed into the layer's own class, which may do more than normalize: that of timm also activates, and a user's
    may rearrange its input or split it.
    """

    layer_name: str
    is_batched: bool

    def forward(self, *inputs: Any, **keywords: Any) -> Any:
        """Run the layer's own code."""
        with Replacing(nn.functional.batch_norm, self.normalize):
            return super().forward(*inputs, **keywords)

    def normalize(
        self, x: Tensor, mean: Tensor, variance: Tensor, weight: Tensor | None, bias: Tensor | None, training: bool,
        momentum: float, eps: float,
    ) -> Tensor:  # fmt: skip
        """Return what ``batch_norm`` would. With a momentum of 1, it leaves the batch's statistics in the buffers."""
        if training and hasattr(_collected, "calls"):
            momentum = 1.0  # a subclass may pass one of its own
            if self.layer_name in _collected.calls:  # the buffers hold those of the first call
                mean, variance = mean.clone(), variance.clone()
            if not self.is_batched and weight is not None and bias is not None and are_mixed_maps_on_gpu(x):
                normalized, mean_K = NormWithMean.apply(x, weight, bias, mean, variance, eps)
                self.report(Call(mean_K, variance))
                return normalized
            mean_K = mean
            if x.requires_grad or self.is_batched:  # vmap hides requires_grad
                # The gradient of a sum takes no memory, unlike that of a mean, or of the float32 of CUDA's autocast.
                total_K = x.sum([0, *range(2, x.dim())], dtype=x.dtype)
                mean_K = total_K * (x.shape[1] / x.numel())
            self.report(Call(mean_K, variance))
        return nn.functional.batch_norm(x, mean, variance, weight, bias, training, momentum, eps)

    def report(self, call: Call) -> None:
        """Add a call to those that are collected."""
        _collected.calls[self.layer_name].append(call)


def mix_in(layer: nn.Module, kind: type[MeasuringNorm], name: str) -> None:
    """Let a layer normalize as this kind of ``MeasuringNorm`` does."""
    layer.__class__ = type(type(layer).__name__, (kind, type(layer)), {})
    vars(layer)["layer_name"] = name


def let_layers_measure(template: nn.Module, is_batched: bool) -> None:
    """Let the sharing layers of a network in training leave the batch's statistics in the place of the running ones."""
    for name, layer in list_shared_norms(template).items():
        mix_in(layer, MeasuringNorm, name)
        vars(layer).update(momentum=1.0, is_batched=is_batched)
