"""Layers whose kernels on a GPU do something else than those of a CPU, for the stand-in accelerator.

- cuDNN computes recurrent layers: it moves their weights to memory of its own, draws dropout from a generator of its
  own, and has neither a backward pass in evaluation mode nor a second derivative.
- Without cuDNN their cells are single operators, which have no derivative in forward mode.
- Fused attention draws dropout from the generator of the device, and has no second derivative.
- cuDNN's BatchNorm reads its vectors in pieces of 16 bytes, and fails if they are not aligned to that.
- Some operators have no deterministic implementation, and refuse where one is asked for.

Sources: PyTorch's RNN.cpp, derivatives.yaml, and the documentation of ``torch.use_deterministic_algorithms``.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from typing import Any
from unittest import mock

import torch
import torch.nn.functional as F
from torch import Tensor, nn

NOT_DETERMINISTIC = {
    "_adaptive_avg_pool2d_backward", "_adaptive_avg_pool3d_backward", "adaptive_max_pool2d_backward",
    "avg_pool3d_backward", "fractional_max_pool2d_backward", "fractional_max_pool3d_backward", "max_unpool2d",
    "max_unpool3d", "upsample_linear1d_backward", "upsample_bilinear2d_backward", "upsample_bicubic2d_backward",
    "upsample_trilinear3d_backward", "reflection_pad1d_backward", "reflection_pad2d_backward",
    "reflection_pad3d_backward", "nll_loss2d_forward", "_ctc_loss_backward", "put_", "histc", "kthvalue",
    "grid_sampler_2d_backward", "grid_sampler_3d_backward",
}  # fmt: skip


def is_misaligned(argument: Any) -> bool:
    is_vector = isinstance(argument, Tensor) and argument.dim() == 1
    return is_vector and argument.storage_offset() * argument.itemsize % 16 > 0


def refuses(func: Any, args: tuple) -> str | None:
    """Why CUDA refuses an operator; None where it runs."""
    if not (args and getattr(args[0], "is_cuda", False)):
        return None
    name = func.overloadpacket.__name__
    is_by_cudnn = "batch_norm" in name and "backward" not in name and torch.backends.cudnn.enabled
    if is_by_cudnn and any(is_misaligned(argument) for argument in args):
        return f"CUDA error: misaligned address in {name}"
    if not torch.are_deterministic_algorithms_enabled():
        return None
    sums = name in ("cumsum", "cumsum_") and args[0].is_floating_point()
    if not (sums or name in NOT_DETERMINISTIC or func is torch.ops.aten.median.dim):
        return None
    return (
        f"{name.strip('_')}_cuda does not have a deterministic implementation, but you set "
        "'torch.use_deterministic_algorithms(True)'."
    )


# ---- cells of recurrent layers ---------------------------------------------------------------------


def lstm_cell(inputs: Tensor, own: Tensor, memory: Tensor, b: Tensor | None = None, c: Tensor | None = None) -> tuple:
    gates = inputs + own if b is None else inputs + b + own + c
    take, keep, new, give = gates.chunk(4, 1)
    take, keep, new, give = take.sigmoid(), keep.sigmoid(), new.tanh(), give.sigmoid()
    memory = keep * memory + take * new
    return give * memory.tanh(), memory, torch.cat([take, keep, new, give], 1)


def lstm_cell_backward(
    slope: Tensor | None, memory_slope: Tensor | None, before: Tensor, memory: Tensor, gates: Tensor, has_bias: bool
) -> tuple:
    take, keep, new, give = gates.chunk(4, 1)
    slope = torch.zeros_like(memory) if slope is None else slope
    flow = slope * give * (1 - memory.tanh().square()) + (0 if memory_slope is None else memory_slope)
    slopes = flow * new * take * (1 - take), flow * before * keep * (1 - keep), flow * take * (1 - new.square())
    down = torch.cat([*slopes, slope * memory.tanh() * give * (1 - give)], 1)
    return down, flow * keep, down.sum(0) if has_bias else down.new_empty(0)


def gru_cell(inputs: Tensor, own: Tensor, state: Tensor, b: Tensor | None = None, c: Tensor | None = None) -> tuple:
    inputs, own = (inputs, own) if b is None else (inputs + b, own + c)
    (reset, keep, new), (own_reset, own_keep, own_new) = inputs.chunk(3, 1), own.chunk(3, 1)
    reset, keep = (reset + own_reset).sigmoid(), (keep + own_keep).sigmoid()
    new = (new + reset * own_new).tanh()
    return new + keep * (state - new), torch.cat([reset, keep, new, state, own_new], 1)


def gru_cell_backward(slope: Tensor, kept: Tensor, has_bias: bool) -> tuple:
    reset, keep, new, state, own_new = kept.chunk(5, 1)
    down_keep = slope * (state - new) * keep * (1 - keep)
    down_new = slope * (1 - keep) * (1 - new.square())
    down_reset = down_new * own_new * reset * (1 - reset)
    down = torch.cat([down_reset, down_keep, down_new], 1)
    own = torch.cat([down_reset, down_keep, down_new * reset], 1)
    biases = (down.sum(0), own.sum(0)) if has_bias else (down.new_empty(0),) * 2
    return down, own, slope * keep, *biases


def register_cells() -> torch.library.Library:
    """Kernels for the values of device tensors, which lie in the CPU's memory: PyTorch has these for GPUs only."""
    library = torch.library.Library("aten", "IMPL", "CPU")
    library.impl("_thnn_fused_lstm_cell", lstm_cell)
    library.impl("_thnn_fused_lstm_cell_backward_impl", lstm_cell_backward)
    library.impl("_thnn_fused_gru_cell", gru_cell)
    library.impl("_thnn_fused_gru_cell_backward", gru_cell_backward)
    return library


# ---- cuDNN and fused attention ---------------------------------------------------------------------


class Fused(torch.autograd.Function):
    """The outputs of a fused kernel: they have no second derivative, and only some have a first one."""

    generate_vmap_rule = True

    @staticmethod
    def forward(x: Tensor, has_backward: bool) -> Tensor:
        return x.clone()

    @staticmethod
    def setup_context(ctx: Any, inputs: tuple, output: Tensor) -> None:
        ctx.save_for_backward(inputs[0])
        ctx.has_backward = inputs[1]

    @staticmethod
    def backward(ctx: Any, slope: Tensor) -> tuple[Tensor, None]:
        if not ctx.has_backward:
            raise RuntimeError("cudnn RNN backward can only be called in training mode")
        return FusedBackward.apply(slope, *ctx.saved_tensors), None


class FusedBackward(torch.autograd.Function):
    """The backward pass of a fused kernel, which cannot be differentiated."""

    generate_vmap_rule = True

    @staticmethod
    def forward(slope: Tensor, x: Tensor) -> Tensor:
        return slope.clone()

    @staticmethod
    def setup_context(ctx: Any, inputs: tuple, output: Tensor) -> None:
        pass

    @staticmethod
    def backward(ctx: Any, slope: Tensor) -> None:
        raise RuntimeError("the derivative for the backward pass of a fused kernel is not implemented")


def dropped(x: Tensor, p: float) -> Tensor:
    """Dropout from the generator of the device."""
    return x * (torch.rand(x.shape) >= p).to(x.device) / (1 - p) if p else x


def flatten_parameters(layer: nn.RNNBase) -> None:
    """Move the weights of a layer into one buffer, as cuDNN wants them."""
    weights = layer._flat_weights
    if torch.backends.cudnn.enabled and all(isinstance(w, Tensor) and w.is_cuda for w in weights):
        with torch.no_grad():
            parts = torch.cat([w.flatten() for w in weights]).split([w.numel() for w in weights])
            for weight, part in zip(weights, parts, strict=True):
                weight.data = part.view(weight.shape)


def recurrent(plain: Callable[..., tuple]) -> Callable[..., tuple]:
    """A function such as ``torch.lstm``, by cuDNN where that is enabled."""

    def run(*arguments: Any) -> tuple:
        if not (arguments[0].is_cuda and torch.backends.cudnn.enabled):
            return plain(*arguments)
        place = 5 if isinstance(arguments[3], bool) else 6  # packed sequences have their sizes as well
        dropout, training = arguments[place : place + 2]
        outputs, *states = plain(*arguments[:place], 0.0, *arguments[place + 1 :])
        return Fused.apply(dropped(outputs, dropout * training), training), *states

    return run


def attention(plain: Callable[..., Tensor]) -> Callable[..., Tensor]:
    """``F.scaled_dot_product_attention``, fused where that is enabled."""
    cuda = torch.backends.cuda

    def run(q: Tensor, k: Tensor, v: Tensor, mask: Tensor | None = None, dropout_p: float = 0.0, *rest: Any, **o: Any):
        fused = cuda.flash_sdp_enabled() or cuda.mem_efficient_sdp_enabled() or cuda.cudnn_sdp_enabled()
        mask = o.pop("attn_mask", mask)
        if not (q.is_cuda and fused):
            return plain(q, k, v, mask, dropout_p, *rest, **o)
        return Fused.apply(dropped(plain(q, k, v, mask, 0.0, *rest, **o), dropout_p), True)

    return run


@contextlib.contextmanager
def patched_kernels() -> Iterator[None]:
    """Layers on the device do what they do on a GPU."""
    with contextlib.ExitStack() as patches:
        for name in ("lstm", "gru", "rnn_tanh", "rnn_relu"):
            patches.enter_context(mock.patch.object(torch._VF, name, recurrent(getattr(torch._VF, name))))
        patches.enter_context(mock.patch.object(nn.RNNBase, "flatten_parameters", flatten_parameters))
        fused = attention(F.scaled_dot_product_attention)
        patches.enter_context(mock.patch.object(F, "scaled_dot_product_attention", fused))
        yield
