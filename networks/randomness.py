"""Dropout and its like as functions of (seed, worker, step), and what else draws random numbers.

PyTorch draws masks from global generators, which no seed of a run decides: a resumed run, a replay and scores would be
about another training. So the modules of a network that draw run in a mode in which every draw is a hash of the step's
key, of its place in the forward pass and of the place in the tensor. All of PyTorch's layers draw by ``bernoulli``:
dropout, also within attention and between recurrent layers, and stochastic depth. What draws otherwise is found by
running the network: a list of modules would miss ``F.dropout``, and the generators of Python and NumPy.

Legend: n workers of a chunk, B batch.
"""

from __future__ import annotations

import copy
import random
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext
from typing import Any

import numpy as np
import torch
from torch import Tensor, nn
from torch.utils._python_dispatch import TorchDispatchMode

from decentralized.networks.architectures.states import load_state
from decentralized.networks.frozen_parts import set_mode
from decentralized.networks.kernels import attention_without_fused_kernels, run_within
from decentralized.networks.pretrained import is_counter
from decentralized.utils.random import chances

PASSES = 5  # in all of which a generator has to move: other threads may draw too, as those of a Dask worker do
BERNOULLI = (torch.ops.aten.bernoulli_.float, torch.ops.aten.bernoulli.p)
DROPOUT = torch.ops.aten.native_dropout.default  # where it is one kernel, on a GPU


class _Pass(threading.local):
    """The forward pass under way in this thread: the ``keys_n`` of its step (None: nothing is drawn by hashes), whether
    tensors have a dimension of workers, the samples of the batch and the first one's place in it, and the draws made so
    far."""

    keys_n: Tensor | None = None
    batched = False
    samples = 1
    first = 0
    draws = 0


_pass = _Pass()


@contextmanager
def drawn_by(keys_n: Tensor, samples: int, first: int = 0, batched: bool = False) -> Iterator[None]:
    """Within it modules that :func:`hashed` has prepared draw by these keys: the first time what comes first in a
    forward pass, and so on. ``samples``, ``first``: of a part of a batch, how many it has and where it begins."""
    _pass.keys_n, _pass.samples, _pass.first, _pass.batched, _pass.draws = keys_n, samples, first, batched, 0
    try:
        yield
    finally:
        _pass.keys_n = None


class _Hashes(TorchDispatchMode):
    """What is drawn, by hashes. (A batched tensor arrives here whole, its workers first.)"""

    def __torch_dispatch__(self, func: Any, types: Any, args: tuple = (), kwargs: dict[str, Any] | None = None) -> Any:
        if func in BERNOULLI:
            p = args[1] if len(args) > 1 else (kwargs or {}).get("p", 0.5)
            target = args[0] if func is BERNOULLI[0] else torch.empty_like(args[0])
            return target.copy_(_mask(args[0], p))
        if func is DROPOUT and args[2] is not False:
            kept = _mask(args[0], 1 - args[1])
            return args[0] * kept * (0.0 if args[1] == 1 else 1 / (1 - args[1])), kept
        return func(*args, **(kwargs or {}))


def _mask(like: Tensor, p: float) -> Tensor:
    """True with a chance of p, in the shape of a tensor."""
    keys_n = _pass.keys_n
    assert keys_n is not None
    keys_n = keys_n if _pass.batched else keys_n[:1]
    count = like.numel() // len(keys_n)
    start = _pass.first * (count // _pass.samples)
    _pass.draws += 1
    return chances(p, count, keys_n[:, None], "draw", _pass.draws, start=start).view(like.shape)


@contextmanager
def _by_hashes(module: nn.Module) -> Iterator[None]:
    """Have a module draw by hashes while it trains."""
    if not module.training or _pass.keys_n is None:
        yield
        return
    with _Hashes(), attention_without_fused_kernels() if _pass.keys_n.is_cuda else nullcontext():
        yield


def hashed(model: nn.Module, inputs_B: Tensor) -> None:
    """Have the modules of a network that draw do so by hashes. ``model.draws`` then says of what a draw is a function:
    'sample', so that a batch may be cut, or 'batch' (a network that puts time first, say); networks that do not draw
    have none."""
    names = _drawing(model, inputs_B)
    for name in names:
        run_within(model.get_submodule(name), _by_hashes)
    if names:
        trained, keys_1 = set_mode(copy.deepcopy(model), train=True), torch.tensor([0])

        def outputs(part_B: Tensor, first: int) -> Tensor:
            with drawn_by(keys_1, len(part_B), first), torch.no_grad():
                return trained(part_B)

        half = len(inputs_B) // 2
        apart = torch.cat([outputs(inputs_B[:half], 0), outputs(inputs_B[half:], half)])
        same = torch.allclose(outputs(inputs_B, 0), apart, rtol=1e-3, atol=1e-5, equal_nan=True)
        model.draws = "sample" if same else "batch"  # type: ignore[assignment]


def _drawing(model: nn.Module, inputs_B: Tensor) -> set[str]:
    """The names of the innermost modules in which something is drawn."""
    found, within = set(), [""]

    class Finder(TorchDispatchMode):
        def __torch_dispatch__(self, func: Any, types: Any, args: tuple = (), kwargs: Any = None) -> Any:
            if func in (*BERNOULLI, DROPOUT):
                found.add(within[-1])
            return func(*args, **(kwargs or {}))

    trained = set_mode(copy.deepcopy(model), train=True)
    for name, module in trained.named_modules():
        module.register_forward_pre_hook(lambda module, inputs, name=name: within.append(name))
        module.register_forward_hook(lambda module, inputs, outputs: within.pop() and None)
    with _generators(), torch.no_grad(), Finder():
        trained(inputs_B)
    return found


def is_random(model: nn.Module, inputs_B: Tensor) -> bool:
    """Whether a forward pass in training mode moves a global generator, or gives other outputs when it is repeated from
    the same state. Neither the model nor the generators are changed."""
    trained, keys_1 = set_mode(copy.deepcopy(model), train=True), torch.tensor([0])

    def outputs() -> Tensor:
        with drawn_by(keys_1, len(inputs_B)):
            return trained(inputs_B)

    with _generators() as states, torch.no_grad():
        for _ in range(PASSES):
            before, first = states(), outputs()
            if states() == before:
                break
        else:
            return True
        state = {k: v for k, v in model.state_dict().items() if v.is_floating_point() or is_counter(k)}
        load_state(trained, state, strict=False)  # BatchNorm has counted the batch; no row holds other counters
        return not torch.equal(first.nan_to_num(), outputs().nan_to_num())


@contextmanager
def _generators() -> Iterator[Callable[[], tuple]]:
    """Gives what says where the global generators are; afterwards they are there again."""
    python, numpy = random.getstate(), np.random.get_state()

    def states() -> tuple:
        place = np.random.get_state(legacy=False)["state"]
        return torch.get_rng_state().numpy().tobytes(), random.getstate(), place["key"].tobytes(), place["pos"]

    with torch.random.fork_rng(devices=[]):
        try:
            yield states
        finally:
            random.setstate(python)
            np.random.set_state(numpy)


@contextmanager
def seed_global_generators(seed: int) -> Iterator[None]:
    """Seed the global generators of NumPy and Python within the block, for code of a user that draws from them."""
    of_python, of_numpy = random.getstate(), np.random.get_state()
    random.seed(seed)
    np.random.seed(seed % 2**32)
    try:
        yield
    finally:
        random.setstate(of_python)
        np.random.set_state(of_numpy)
