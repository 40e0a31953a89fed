"""Which of PyTorch's kernels a network may use.

PyTorch selects the fastest kernel that it has for a layer. These ones are not used, because of what they lack:

- cuDNN's for nn.LSTM, nn.GRU and nn.RNN (on a GPU) moves the weights out of the worker's row, so that the row never
  changes. It draws dropout from a generator of its own, and has neither a backward pass in evaluation mode nor a second
  derivative.
- cuDNN's BatchNorm needs vectors that are aligned to 16 bytes. Real owners send rows without gaps, which lack that.
- Fused attention draws dropout from the generator of the GPU, and has no second derivative.
- oneDNN's for recurrent layers (on a CPU) has no derivative in forward mode. Only derivatives avoid it.
- NNPACK's convolution takes twice as long as PyTorch's own. Builds without oneDNN choose it, as on Apple silicon.

The switches belong to the whole process. On a GPU they are set while the layer concerned runs, so convolutions of the
same network keep cuDNN; one thread uses a GPU. On a CPU they are set around a whole computation, outside its threads.
"""

from __future__ import annotations

import contextlib
import sys
import threading
import warnings
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from typing import Any

import torch
from torch import nn
from torch.nn.attention import SDPBackend, sdpa_kernel

from decentralized.utils.process.command import undo_at_end


def attention_without_fused_kernels() -> AbstractContextManager[Any]:
    """Compute attention by matrix products and a softmax."""
    return sdpa_kernel(SDPBackend.MATH)


def avoid_nnpack() -> AbstractContextManager[Any]:
    """Compute convolutions by PyTorch's own kernel where oneDNN is missing."""
    return torch.backends.nnpack.flags(enabled=False)


@contextmanager
def differentiable_kernels(model: nn.Module) -> Iterator[None]:
    """Use kernels with a second derivative and a derivative in forward mode."""
    with ExitStack() as switches:
        switches.enter_context(attention_without_fused_kernels())
        if any(isinstance(module, nn.RNNBase) for module in model.modules()):
            with warnings.catch_warnings():  # it speaks of Intel's GPUs wherever there is none
                warnings.filterwarnings("ignore", "TF32 acceleration")
                switches.enter_context(torch.backends.mkldnn.flags(enabled=False))
        yield


def stop_compiling() -> None:
    """Run compiled parts as they are written, until the command ends. Each worker and each derivative calls them with
    other kinds of tensors, which the compiler would refuse or compile anew."""
    if "torch._dynamo" in sys.modules:  # or nothing is compiled, and the import takes seconds
        stance = ExitStack()
        stance.enter_context(torch.compiler.set_stance("force_eager"))
        undo_at_end(stance.close)


def list_narrow_strided_layers(model: nn.Module) -> list[nn.Conv2d]:
    """Return the strided 1x1 convolutions of fewer than 16 channels. FastViT begins with one.

    In the layout channels_last, training them corrupts the process's memory (PyTorch 2.13, a CPU with AVX-512)."""
    layers = [layer for layer in model.modules() if isinstance(layer, nn.Conv2d) and layer.kernel_size == (1, 1)]
    return [layer for layer in layers if max(layer.stride) > 1 and layer.in_channels < 16]


def guard_narrow_strided_layers(model: nn.Module) -> None:
    """Give these layers contiguous inputs. A user's array of images may be channels_last without the flag."""
    for layer in list_narrow_strided_layers(model):
        layer.register_forward_pre_hook(_make_contiguous)


def _make_contiguous(_: nn.Module, inputs: tuple[torch.Tensor]) -> tuple[torch.Tensor]:
    # contiguous() would keep the strides of a grey image.
    maps_BCHW = inputs[0].clone(memory_format=torch.contiguous_format)
    return (maps_BCHW, *inputs[1:])  # a subclass may take more, but TorchScript needs the annotations above


def keep_weights_in_rows(model: nn.Module) -> nn.Module:
    """Have recurrent layers compute with their weights where they are, in place; returns the model."""
    for module in model.modules():
        if isinstance(module, nn.RNNBase) and "flatten_parameters" not in vars(module):
            module.flatten_parameters = _leave_weights  # type: ignore[method-assign]  # networks call it too
            run_within(module, _without_cudnn)
    return model


def normalize_without_cudnn(model: nn.Module) -> None:
    """Let BatchNorm use PyTorch's own kernel, which reads its vectors wherever they lie."""
    for module in model.modules():
        if isinstance(module, nn.modules.batchnorm._BatchNorm):
            run_within(module, _without_cudnn)


def _leave_weights() -> None:
    """Do nothing, in place of ``flatten_parameters``."""


@contextmanager
def _without_cudnn(module: nn.Module) -> Iterator[None]:
    """Switch cuDNN off. (``torch.backends.cudnn.flags`` would set ``allow_tf32`` as well.)"""
    before = torch.backends.cudnn.enabled
    torch.backends.cudnn.enabled = False
    try:
        yield
    finally:
        torch.backends.cudnn.enabled = before


# ---- a context for a layer -------------------------------------------------------------------------


class _Entered(threading.local):
    """The contexts of the modules that run in this thread, innermost last."""

    def __init__(self) -> None:
        self.contexts: list[tuple[nn.Module, AbstractContextManager[Any]]] = []


_entered = _Entered()


def run_within(module: nn.Module, context: Callable[[nn.Module], AbstractContextManager[Any]]) -> None:
    """Run every forward pass of a module, and of its copies, within ``context(module)``."""

    def enter(module: nn.Module, inputs: Any) -> None:
        entered = context(module)
        entered.__enter__()
        _entered.contexts.append((module, entered))

    module.register_forward_pre_hook(enter)
    module.register_forward_hook(_leave, always_call=True)


def _leave(module: nn.Module, inputs: Any, outputs: Any) -> None:
    if _entered.contexts and _entered.contexts[-1][0] is module:  # else entering has failed
        _entered.contexts.pop()[1].__exit__(None, None, None)


@contextlib.contextmanager
def avoid_fused_attention() -> Iterator[None]:
    """Compute attention layer by layer, as a training does. The fused kernel reads the weights of PyTorch's own layers,
    and so skips LoRA matrices and replaced activations."""
    if torch.compiler.is_dynamo_compiling():  # which cannot trace the switch
        yield
        return
    was_enabled = torch.backends.mha.get_fastpath_enabled()
    torch.backends.mha.set_fastpath_enabled(False)
    try:
        yield
    finally:
        torch.backends.mha.set_fastpath_enabled(was_enabled)
