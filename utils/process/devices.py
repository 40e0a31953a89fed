"""What differs between a CPU and an accelerator, besides where tensors lie.

On a CPU the cost is in bytes that leave a cache: work goes piece by piece, spread over threads. On an accelerator it is
in launches and in waiting for it: few large operations, whose arguments are sent ahead. One function decides; a test
lets the CPU follow the accelerator's way and compares.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
from collections.abc import Callable, Iterator
from functools import cache, partial
from typing import Any, TypeVar

import torch
from torch import Tensor

from decentralized.utils.process.command import undo_at_end

T = TypeVar("T")

FREED = 1 << 30  # bytes of freed memory that a process holds on to
LARGE = 1 << 25  # bytes from which a tensor gets a mapping of its own; glibc takes no more
OF_DASK = "65536"  # the MALLOC_TRIM_THRESHOLD_ that Dask gives its workers
M_TRIM_THRESHOLD, M_MMAP_THRESHOLD = -1, -3  # of mallopt(3)


@cache
def keep_freed_memory() -> bool:
    """Let the process keep the memory of freed tensors for the next ones. By default glibc hands it back to the system
    after every step and gets it again, page by page and zeroed, which took a tenth of a round of 256 small MLPs. Does
    nothing, and says False, under another allocator or where the user has set MALLOC_TRIM_THRESHOLD_."""
    if os.environ.get("MALLOC_TRIM_THRESHOLD_", OF_DASK) != OF_DASK:
        return False
    try:
        mallopt = ctypes.CDLL(None).mallopt
    except (OSError, AttributeError, TypeError):  # not glibc
        return False
    return bool(mallopt(M_TRIM_THRESHOLD, FREED)) and bool(mallopt(M_MMAP_THRESHOLD, LARGE))


def is_accelerator(device: torch.device) -> bool:
    """Whether work is cut for an accelerator."""
    return device.type != "cpu"


def send(tensor: Tensor, device: torch.device) -> Tensor:
    """A tensor of the CPU on ``device``, without waiting for it: from pinned memory, a GPU takes it when it gets
    there."""
    if tensor.device.type != "cpu":  # it was sent before
        return tensor.to(device)
    if device.type != "cuda":  # Apple's GPUs could read it after it is freed (pytorch/pytorch#139550)
        return tensor.to(device)
    return tensor.pin_memory().to(device, non_blocking=True)


def list_autocasts() -> dict[str, torch.dtype]:
    """Return the precision of each type of device on which autocast is on."""
    kinds = filter(torch.is_autocast_enabled, ("cpu", "cuda", "mps", "xpu"))
    return {kind: torch.get_autocast_dtype(kind) for kind in kinds}


def mix_precision(device: torch.device, is_mixed: bool) -> contextlib.AbstractContextManager[object]:
    """Return a block that computes in bfloat16 if ``is_mixed``. Each thread must enter its own."""
    return torch.autocast(device.type, torch.bfloat16, cache_enabled=False) if is_mixed else contextlib.nullcontext()


@contextlib.contextmanager
def suspend_autocast() -> Iterator[None]:
    """Compute in the tensors' own precision within the block."""
    with contextlib.ExitStack() as undo:
        for kind in list_autocasts():
            undo.enter_context(torch.autocast(kind, enabled=False))
        yield


def make_cudnn_deterministic() -> None:
    """Let cuDNN choose only kernels that repeat their results, so that a replay is the same training."""
    for name, value in {"deterministic": True, "benchmark": False}.items():
        undo_at_end(partial(setattr, torch.backends.cudnn, name, getattr(torch.backends.cudnn, name)))
        setattr(torch.backends.cudnn, name, value)


def set_tf32(is_allowed: bool) -> None:
    """Allow or forbid TensorFloat-32 in cuDNN, by both of PyTorch's switches: it refuses to read the older one,
    ``allow_tf32``, while the newer ones say something else."""
    cudnn: Any = torch.backends.cudnn
    for operators in (cudnn.conv, cudnn.rnn):
        undo_at_end(partial(setattr, operators, "fp32_precision", operators.fp32_precision))
    try:
        was_allowed = cudnn.allow_tf32
    except RuntimeError:  # the program has set only the newer ones
        was_allowed = True
    undo_at_end(partial(setattr, cudnn, "allow_tf32", was_allowed))
    cudnn.allow_tf32 = is_allowed
    cudnn.conv.fp32_precision = cudnn.rnn.fp32_precision = "tf32" if is_allowed else "ieee"


def keep_products_exact() -> None:
    """Multiply matrices in full float32, whatever the calling program or NVIDIA's containers have set.

    Workers average by a product. In TensorFloat-32, a ring's weights add up to 0.9998, so the model shrinks.
    """
    for products in (torch.backends.cuda.matmul, torch.backends.mkldnn.matmul):  # type: ignore[attr-defined]
        undo_at_end(partial(setattr, products, "fp32_precision", products.fp32_precision))
    with contextlib.suppress(RuntimeError):  # the program has set only the newer switches
        undo_at_end(partial(torch.set_float32_matmul_precision, torch.get_float32_matmul_precision()))
    torch.set_float32_matmul_precision("highest")


def is_out_of_memory(error: Exception) -> bool:
    """Return whether a GPU has run out of memory. Apple's raise a plain RuntimeError."""
    return isinstance(error, torch.OutOfMemoryError) or "MPS backend out of memory" in str(error)


def halve_until_fit(compute: Callable[[int], T], batch_size: int) -> T:
    """Return ``compute(batch_size)``. If the GPU runs out of memory, try again with half the batch."""
    while batch_size > 1:
        try:
            return compute(batch_size)
        except RuntimeError as error:
            if not is_out_of_memory(error):
                raise
        batch_size //= 2
    return compute(1)
