"""How the work of N workers is executed: the only place that knows about threads and vmap.

The fleet cuts its rows into chunks and hands each chunk to a function; an engine decides how many
workers a chunk holds and which thread runs it.

- ``threads``: one worker a chunk, chunks spread over Python threads with one intra-op thread each
  (PyTorch releases the GIL inside its operators). Best for convolutions and wide layers.
- ``loop``: the same on a single thread.
- ``graph``: as ``loop``, but a step of all workers is recorded once as a CUDA graph of parallel streams and
  replayed (:mod:`workers.engines.step_graph`). For GPUs, where launching kernels is what costs.
- ``vmap``: many workers a chunk; the forward pass runs under ``torch.vmap``, so a linear layer of all
  workers becomes one batched product, and autograd differentiates that. Best for small MLPs. (A hand-written linear
  layer whose weight gradient has the layout of the row is no faster: the time is in memory.)

Legend: N workers, n workers of one chunk, B batch, C outputs, P/D floats of a row.
"""

from __future__ import annotations

import contextlib
import copy
import threading
from collections.abc import Callable, Hashable, Iterator, Sequence
from concurrent.futures import FIRST_EXCEPTION, ThreadPoolExecutor, wait
from dataclasses import dataclass, field
from functools import partial
from typing import TypeVar

import torch
from torch import Tensor, nn
from torch.func import functional_call

from decentralized.networks.kernels import normalize_without_cudnn
from decentralized.networks.randomness import drawn_by
from decentralized.networks.winograd import use_winograd
from decentralized.utils.errors import UsageError
from decentralized.utils.process import devices
from decentralized.utils.registry import ENGINES
from decentralized.workers.engines.batch_statistics import average_calls, collect_calls, let_layers_measure
from decentralized.workers.engines.row_layout import (
    GPU_ALIGNMENT,
    Entry,
    RowLayout,
    constants_of,
    place_constants,
    shell,
    ties_of,
)
from decentralized.workers.engines.shared_statistics import OfWorker, SharedStatistics
from decentralized.workers.engines.step_batch import Backward, Batch, Gradients, added

R = TypeVar("R")

VMAP_CHUNK = 128  # workers; measured on the 64-64-10 MLP: 64 to 128 keep a chunk's rows in the cache
GPU_VMAP_CHUNK = 1024  # there is no cache to keep them in, and every chunk is launched anew
# Errors of the machine, not of the network: out of memory, and whatever leaves a GPU in an unknown state.
DEVICE_ERRORS = tuple(getattr(torch, n) for n in ("OutOfMemoryError", "AcceleratorError") if hasattr(torch, n))
KEPT = 64  # mixing matrices whose weights are kept: the period of any topology but a large one-peer graph
CHUNKS_A_THREAD = {"threads": 4, "loop": 4, "vmap": 2, "graph": 512}  # a graph launches its rows together
IN_PARTS = ("threads", "loop")  # engines that can cut a worker's batch into parts


def cuts_batches(name: str) -> bool:
    """Whether the engine of that name can cut a worker's batch into parts."""
    return name in IN_PARTS


@dataclass
class Engine:
    """An execution strategy for one network.

    ``name``: 'threads', 'loop', 'vmap' or 'graph'. ``threads``: Python threads that run chunks.
    ``autocast``: dtype of mixed precision (bfloat16) or None. ``vmap_chunk``: most workers of a chunk of 'vmap'.
    ``parts``: parts that a worker's batch is cut into, for threads that would idle (of 'threads' and 'loop').
    ``largest_pass``: a batch of more samples is computed in several passes, to save memory (None: never).
    ``winograd``: whether convolutions are computed as :mod:`networks.winograd` does.
    """

    model: nn.Module
    layout: RowLayout
    name: str = "threads"
    threads: int = 1
    autocast: torch.dtype | None = None
    vmap_chunk: int = VMAP_CHUNK
    parts: int = 1
    largest_pass: int | None = None
    winograd: bool = False
    local: threading.local = field(default_factory=threading.local, repr=False)
    _pool: ThreadPoolExecutor | None = field(default=None, repr=False)
    _parts_pool: ThreadPoolExecutor | None = field(default=None, repr=False)
    _kept: dict[Hashable, tuple] = field(default_factory=dict, repr=False)
    _ties: dict[str, str] = field(default_factory=dict, repr=False)
    _constants: dict[str, Tensor] = field(default_factory=dict, repr=False)
    _constants_like: dict[tuple[torch.device, torch.dtype], dict[str, Tensor]] = field(default_factory=dict, repr=False)
    may_fall_back: bool = False  # a graph that fails gives way to the loop
    has_fallen_back: bool = False

    def __post_init__(self) -> None:
        if self.name not in ENGINES[2:]:
            raise UsageError(f"unknown engine '{self.name}'. Choose from: {', '.join(ENGINES)}.")
        devices.keep_freed_memory()
        # Parameters are handed in at every call, so the modules need no memory of their own.
        self._templates = {train: self.speed_up(shell(self.model, train)) for train in (True, False)}
        self.sharing = SharedStatistics(self.model, self.layout) if self.layout.sharing else None
        let_layers_measure(self._templates[True], self.batched)
        self._ties = ties_of(self.model)
        self._constants = constants_of(self.model)
        self.workers_a_chunk = self.vmap_chunk if self.batched else 1
        for template in self._templates.values():  # vmap does not know PyTorch's fused recurrent kernels
            for module in template.modules():
                if self.batched and hasattr(module, "fused"):
                    module.fused = False
                if self.batched and isinstance(module, nn.GroupNorm):
                    module.register_forward_pre_hook(_contiguous)
        if self.name in ("loop", "graph"):
            self.threads = 1
        if self.threads > 1:
            self._pool = ThreadPoolExecutor(self.threads, "worker", initializer=torch.set_num_threads, initargs=(1,))
        if self.threads > 1 and self.parts > 1:
            self._parts_pool = ThreadPoolExecutor(self.threads, "part", torch.set_num_threads, (1,))

    @classmethod
    def on(
        cls,
        device: torch.device,
        model: nn.Module,
        name: str,
        threads: int,
        channels_last: bool,
        autocast: torch.dtype | None = None,
        parts: int = 1,
        may_pad_rows: bool = True,
        winograd: bool = False,
    ) -> Engine:
        """The engine of that name as it suits a device."""
        on_gpu = devices.is_accelerator(device)
        if on_gpu and not may_pad_rows:
            normalize_without_cudnn(model)
        layout = RowLayout(model, channels_last, GPU_ALIGNMENT if on_gpu and may_pad_rows else 1)
        vmap_chunk = GPU_VMAP_CHUNK if on_gpu else VMAP_CHUNK
        return cls(model, layout, name, threads, autocast, vmap_chunk, parts, winograd=winograd)

    def speed_up(self, copied_model: nn.Module) -> nn.Module:
        """Give a copy of the network the convolutions of this engine, and return it."""
        return use_winograd(copied_model) if self.winograd else copied_model

    @property
    def batched(self) -> bool:
        """Whether a chunk is many workers at once, so that their tensors are [n, *shape]."""
        return self.name == "vmap"

    @property
    def recorded(self) -> bool:
        """Whether a step of all workers is recorded (:mod:`workers.engines.step_graph`)."""
        return self.name == "graph"

    def give_up_graph(self, error: Exception) -> None:
        """Become the plain loop after this error of a graph, or raise it."""
        if not self.may_fall_back:
            raise error
        self.name = "loop"
        self.has_fallen_back = True

    @property
    def busy_rows(self) -> int:
        """Rows that keep it busy: fewer leave threads or a GPU idle, more only take longer."""
        return self.workers_a_chunk * self.threads * CHUNKS_A_THREAD[self.name]

    def rows(self, models: list[nn.Module], dtype: torch.dtype) -> Tensor:
        """The models as rows [n, D]."""
        rows_nD = torch.zeros(len(models), self.layout.D, dtype=dtype)
        for row_D, model in zip(rows_nD, models, strict=True):
            self.layout.write(model, row_D)
        return rows_nD

    def kept(self, key: Hashable, source: object, compute: Callable[[], R]) -> R:
        """``compute()``, kept under a key for as long as ``source``, whose identity is part of the key, is: what
        gossip needs of a mixing matrix. The last few are kept."""
        found = self._kept.get(key)
        if found is None or found[0] is not source:
            if len(self._kept) >= KEPT:
                del self._kept[next(iter(self._kept))]
            found = self._kept[key] = (source, compute())
        return found[1]

    def chunks(self, rows: Sequence[int]) -> list[list[int]]:
        """``rows`` cut into chunks: consecutive, and even so that no thread idles."""
        rows = list(rows)
        if not rows:
            return []
        size = self.workers_a_chunk
        if size > 1:  # as many chunks as threads at least
            size = min(size, -(-len(rows) // self.threads))
        return [rows[i : i + size] for i in range(0, len(rows), size)]

    def map(self, function: Callable[..., R], *arguments: Sequence) -> list[R]:
        """``[function(*a) for a in zip(*arguments)]`` on the pool, in order."""
        if self._pool is None:
            return list(map(function, *arguments))
        futures = [self._pool.submit(function, *one) for one in zip(*arguments, strict=False)]
        try:
            wait(futures, return_when=FIRST_EXCEPTION)  # waking for each result would take the GIL from the workers
            return [future.result() for future in futures]
        finally:
            for future in futures:
                future.cancel()

    def map_parts(self, function: Callable[[Batch], R], parts: list[Batch]) -> list[R]:
        """Apply a function to the parts of a batch side by side. They have their own threads, since a chunk's waits."""
        if self._parts_pool is None or len(parts) == 1:
            return list(map(function, parts))
        return list(self._parts_pool.map(function, parts))

    def each(self, function: Callable[..., R], *arguments: Sequence) -> Iterator[R]:
        """The same, each result as soon as it and those before it are there."""
        return map(function, *arguments) if self._pool is None else self._pool.map(function, *arguments)

    def _module(self, train: bool) -> nn.Module:
        """This thread's copy of the network: ``functional_call`` swaps tensors inside it."""
        modules = getattr(self.local, "modules", None)
        if modules is None:
            modules = self.local.modules = copy.deepcopy(self._templates)
        return modules[train]

    def precision(self, device_type: str) -> contextlib.AbstractContextManager:
        """The autocast region of mixed precision, or nothing."""
        if self.autocast is None:
            return contextlib.nullcontext()
        # All threads share the cache of casts, and each empties it. So their timing would decide in which precision
        # the gradients of a reused weight add up.
        return torch.autocast(device_type, dtype=self.autocast, cache_enabled=False)

    def views(self, entries: Sequence[Entry], rows_nD: Tensor) -> list[Tensor]:
        """These tensors of a chunk's rows, as views: [n, *shape], or [*shape] where a chunk is one worker. Rows of
        momentum or of a direction [n, P] will do for parameters."""
        rows = rows_nD if self.batched else rows_nD[0]
        return [entry.view(rows) for entry in entries]

    def plain_views(self, entries: Sequence[Entry], rows_nD: Tensor) -> list[Tensor]:
        """:meth:`views` that autograd does not connect with the rows, by one operator each. Every operator hands the
        GIL to another thread, which costs a small network more than the operator."""
        rows_nD = rows_nD.data
        if rows_nD.stride(1) != 1 or self.batched:
            return self.views(entries, rows_nD)
        start = rows_nD.storage_offset()
        return [rows_nD.as_strided(entry.shape, entry.strides, start + entry.offset) for entry in entries]

    @property
    def draws(self) -> bool:
        """Whether the network draws random numbers when it trains (:mod:`networks.randomness`)."""
        return hasattr(self.model, "draws")

    def drawing(self, batch: Batch) -> contextlib.AbstractContextManager:
        """Within it a forward pass on the batch draws what its step has to draw."""
        if batch.keys is None or not self.draws:
            return contextlib.nullcontext()
        return drawn_by(batch.keys, batch.ids.shape[1], batch.first, self.batched)

    def each_worker(
        self, one: OfWorker, tensors: dict[str, Tensor], inputs_nB: Tensor, further: dict[str, Tensor] | None = None
    ) -> tuple[Tensor, list[Tensor]]:
        """``one(tensors, inputs_B)`` of every worker of a chunk: a tensor and a list of tensors, all as [n, ...].
        ``tensors`` are as :meth:`views` has them. ``further`` ones [n, ...] come with all that :meth:`named` adds."""
        if further:
            tensors = {**tensors, **{name: tensor if self.batched else tensor[0] for name, tensor in further.items()}}
            one = partial(self._with_all_names, one)
        if self.batched:
            return torch.vmap(one, randomness="different")(tensors, inputs_nB)
        first, others = one(tensors, inputs_nB[0])
        return first[None], [tensor[None] for tensor in others]

    def _with_all_names(self, one: OfWorker, tensors: dict[str, Tensor], inputs: Tensor) -> tuple[Tensor, list[Tensor]]:
        return one(self.named(tensors), inputs)

    def leaves(self, rows_nD: Tensor) -> list[Tensor]:
        """The chunk's parameters as :meth:`views` that require gradients. ``.data`` on purpose: the version
        counter of the matrix would count the other threads' updates of other rows as modifications of ours."""
        return [view.data.requires_grad_() for view in self.plain_views(self.layout.parameters, rows_nD)]

    def call(self, tensors: dict[str, Tensor], inputs: Tensor, train: bool) -> Tensor:
        """Outputs of ONE worker: a pure function of its named tensors, except that BatchNorm updates
        the float buffers in ``tensors`` in place when training."""
        with self.precision(inputs.device.type):
            return functional_call(self._module(train), self.named(tensors), (inputs,), tie_weights=False)

    def measure(self, tensors: dict[str, Tensor], inputs: Tensor) -> tuple[Tensor, dict[str, Tensor]]:
        """Outputs of ONE worker in training, and the statistics of the batch in the layers that share theirs."""
        with collect_calls() as calls:
            outputs = self.call(tensors, inputs, train=True)
        return outputs, {**tensors, **average_calls(calls)}

    def named(self, tensors: dict[str, Tensor]) -> dict[str, Tensor]:
        """The tensors of a row under all the names that a network has for them, and what no row holds."""
        if self._ties:
            tensors = {**{name: tensors[known] for name, known in self._ties.items()}, **tensors}
        if self._constants:
            row = next(iter(tensors.values()))
            if (row.device, row.dtype) not in self._constants_like:
                self._constants_like[row.device, row.dtype] = place_constants(self._constants, row)
            tensors = {**self._constants_like[row.device, row.dtype], **tensors}
        return tensors

    def outputs(self, parameters: list[Tensor], rows_nD: Tensor, inputs_nB: Tensor, train: bool) -> Tensor:
        """Outputs [n, B, C] of a chunk, with ``parameters`` as made by :meth:`leaves` and the float
        buffers of ``rows_nD``, which training-mode BatchNorm updates (``.data`` as in :meth:`leaves`)."""
        return self.apply(lambda t, x: (self.call(t, x, train), []), {}, parameters, rows_nD, inputs_nB, train)[0]

    def share_statistics(self, parameters: list[Tensor], rows_nD: Tensor, batch: Batch) -> tuple[Tensor, Backward]:
        """Return the outputs under --batch_norm shared, and a backward pass that also updates the rows' statistics."""
        sharing = self.sharing
        assert sharing is not None
        statistics_nS = rows_nD.data[:, self.layout.P :]
        each_worker = partial(self.apply, parameters=parameters, rows_nD=rows_nD, inputs_nB=batch.inputs, train=True)
        outputs_nBC, finish = sharing.forward(each_worker, self.measure, parameters, statistics_nS, batch)

        def backward(loss: Tensor) -> Sequence[Tensor]:
            gradients, updated_nU = finish(loss)
            statistics_nS.index_copy_(1, sharing.locate(rows_nD.device)[0], updated_nU)
            return gradients

        return outputs_nBC, backward

    def apply(
        self, one: OfWorker, further: dict[str, Tensor], parameters: list[Tensor], rows_nD: Tensor, inputs_nB: Tensor,
        train: bool,
    ) -> tuple[Tensor, list[Tensor]]:
        """:meth:`each_worker` with the tensors of :meth:`outputs`, and with ``further`` ones [n, ...]."""
        tensors = {e.name: tensor for e, tensor in zip(self.layout.parameters, parameters, strict=True)}
        if not self.batched:
            views = self.plain_views(self.layout.buffers, rows_nD)
            buffers = {e.name: view.data for e, view in zip(self.layout.buffers, views, strict=True)}
            return self.each_worker(one, {**tensors, **buffers}, inputs_nB, further)
        # vmap writes through dense tensors only, so BatchNorm works on copies that are written back.
        buffers = {e.name: e.view(rows_nD).data.contiguous() for e in self.layout.buffers}
        result = self.each_worker(one, {**tensors, **buffers}, inputs_nB, further)
        if train:
            for entry in self.layout.buffers:
                view = entry.view(rows_nD)
                if view.data_ptr() != buffers[entry.name].data_ptr():  # those of one worker are no copies
                    view.copy_(buffers[entry.name])
        return result

    def close(self) -> None:
        """End the threads."""
        for pool in filter(None, (self._pool, self._parts_pool)):
            pool.shutdown()
        self._pool = self._parts_pool = None


def add_passes(engine: Engine, make_pass: Callable[[Batch], Gradients], rows_nD: Tensor, batch: Batch) -> Gradients:
    """Return the gradients of a batch. It is cut into parts for idle threads, and into passes that fit the memory."""

    def add_part(part: Batch) -> Gradients:
        passes = part.list_passes(engine.largest_pass)
        if len(passes) == 1:
            return make_pass(part)
        statistics_nS = rows_nD.data[:, engine.layout.P :]
        before_nS = statistics_nS.clone()
        change_nS = torch.zeros_like(before_nS)
        total: list[Gradients] = []
        for share, piece in passes:
            leaves, gradients, loss_n = make_pass(piece)
            total = [added([*total, Gradients(leaves, [share * gradient for gradient in gradients], share * loss_n)])]
            change_nS += share * (statistics_nS - before_nS)
            statistics_nS.copy_(before_nS)  # all passes begin with the same running statistics
        statistics_nS += change_nS
        return total[0]

    return added(engine.map_parts(add_part, batch.cut(engine.parts)))


def _contiguous(_: nn.Module, inputs: tuple[Tensor, ...]) -> tuple[Tensor, ...]:
    """As GroupNorm copies its input itself, but where vmap runs over one worker in channels_last, which PyTorch
    refuses."""
    return inputs[0].contiguous(), *inputs[1:]
