"""Derivatives of training and evaluation that influence methods need, for all workers at once.

Each is one pass over its data: no per-sample gradient is ever stored. BatchNorm is differentiated
through its batch statistics while training, and through its running statistics while evaluating.

A Hessian-vector product is the gradient of a directional derivative: forward mode along the direction,
then one backward pass. It costs 2.4-2.9 training steps of a convolutional network, where a double
backward costs 3.1-3.6 (CNN and ResNet18, 3 x 32 x 32, one thread, channels_last). PyTorch's forward-mode
rules are not all differentiable (LayerNorm's is silently wrong), so the two are compared once for every
network, and the double backward serves where they differ.

Legend: N workers, R rows, n workers of a chunk, P trainable floats, D floats a row, S = D - P
statistics, B batch, L longest shard.
"""

from __future__ import annotations

import contextlib
import copy
import functools
import warnings
from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import Any, TypeVar

import torch
from torch import Tensor, nn
from torch.autograd import forward_ad
from torch.func import functional_call
from torch.nn.utils.rnn import pad_sequence

from decentralized.data.core.batches import PADDING, Samples
from decentralized.networks.fine_tuning import limit_batch
from decentralized.networks.kernels import differentiable_kernels
from decentralized.utils.errors import UsageError, WrongScores
from decentralized.utils.process import devices
from decentralized.utils.process.devices import send
from decentralized.workers.engines.batch_statistics import Call, average_calls, collect_calls
from decentralized.workers.engines.engine import DEVICE_ERRORS, Engine
from decentralized.workers.engines.step_batch import Batch
from decentralized.workers.engines.step_graph import GRAPH_ERRORS, FixedBatch, compare_with_loop, record
from decentralized.workers.stateless_layers import opened
from decentralized.workers.tuning import CHECKED_ROWS
from decentralized.workers.worker_vision import Fleet

R = TypeVar("R")

TOKEN = 64  # pixel values that a token counts for: each place of a text has a whole vector
PIECE = 128 * 3 * 32 * 32  # pixel values that are evaluated at once: the CNN's activations of more are 1.3 times
OWN_GRADIENTS = 1 << 23  # floats of single samples' gradients that a thread holds
LARGEST_PIECE = 500  # as slow a sample (freshly mapped memory), and those of fewer no faster
PIECES_ON_GPU = 16  # at once: with fewer, it waits for the next operator
WRONG = 0.01  # relative: derivatives that are further off finite differences are not PyTorch's rounding
KEPT = 1 << 27  # floats that a thread's forward pass keeps for the backward pass, at most: 512 MiB
KEPT_ON_GPU = 1 << 29


def piece_size(samples: Samples, model: nn.Module | None = None) -> int:
    """Samples that are evaluated at once."""
    if devices.is_accelerator(samples.targets_n.device):
        return max(LARGEST_PIECE, PIECES_ON_GPU * count_small_piece(samples))
    size = count_small_piece(samples)
    return size if model is None else limit_batch(model, size)


def count_small_piece(samples: Samples) -> int:
    """Return how many of these samples are as large as PIECE, on any device."""
    each = samples.inputs_n[0].numel() * (TOKEN if len(samples.shape) == 1 else 1)
    return max(1, min(LARGEST_PIECE, PIECE // each))


@contextlib.contextmanager
def enter_dual_level() -> Iterator[None]:
    """Allow forward-mode derivatives in the block, for all threads."""
    with forward_ad.dual_level():
        _load_forward_rules()
        yield


@functools.cache
def _load_forward_rules() -> None:
    """Make the first dual tensor. PyTorch then scripts some functions of its own, and warns the user of scripting."""
    with warnings.catch_warnings():
        warnings.filterwarnings("ignore", r"`torch\.jit\.script` is ")
        forward_ad.make_dual(torch.zeros(1, device="cpu"), torch.zeros(1, device="cpu"))


def _with_differentiable_kernels(method: Callable[..., R]) -> Callable[..., R]:
    """Run a method within :func:`networks.kernels.differentiable_kernels`."""

    @functools.wraps(method)
    def wrapped(self: Derivatives, *arguments: Any, **named: Any) -> R:
        with differentiable_kernels(self._networks[True]):
            return method(self, *arguments, **named)

    return wrapped


class Derivatives:
    """The derivatives of one fleet's training and evaluation.

    ``engine``: may differ from the fleet's in name or memory layout (a double backward is faster in
    NCHW where the step itself is faster in channels_last); rows are in that engine's layout.
    """

    def __init__(self, fleet: Fleet, engine: Engine | None = None):
        self.fleet, self.engine = fleet, engine or fleet.engine
        self.layout = self.engine.layout
        self._task = fleet.samples.task
        self._networks = {
            True: opened(self.engine.model, True, self.engine.batched),  # second derivatives gain nothing by Winograd
            False: opened(self.engine.model, False, self.engine.batched, self.engine.winograd),
        }
        self._rates = {
            f"{name}.{kind}": module.momentum
            for name, module in self.engine.model.named_modules()
            if isinstance(module, nn.modules.batchnorm._BatchNorm) and module.running_mean is not None
            for kind in ("running_mean", "running_var")
        }
        self._statistics = [e for e in self.layout.buffers if e.name in self._rates]
        self._moving = self.layout.parameters + self._statistics  # what a step changes
        self._product: Callable | None = None  # chosen at the first transposed_step
        self._graph: AdjointGraph | None = None
        self._may_record = True
        self._batched_backward = self._batched_samples = True
        self._has_forward_mode = True  # in evaluation mode, until an operator turns out to have none
        self._kept: int | None = None  # measured when it is first asked for

    def close(self) -> None:
        """Drop what refers back to this object, so that its fleet need not wait for a garbage collection."""
        self._graph = self._product = None

    # ---- the network as a function ----------------------------------------------------------------

    def _call(self, tensors: dict[str, Tensor], inputs: Tensor, train: bool) -> tuple[Tensor, dict[str, list[Call]]]:
        """Outputs of one worker, and the calls of its layers of BatchNorm in training."""
        local = self.engine.local
        modules = getattr(local, "opened", None)
        if modules is None or modules[0] is not self._networks:
            modules = local.opened = self._networks, copy.deepcopy(self._networks)
        network = modules[1][train]
        try:
            with self.engine.precision(inputs.device.type), collect_calls() as calls:
                outputs = functional_call(network, self.engine.named(tensors), (inputs,), tie_weights=False)
        except RuntimeError as error:
            if "running_mean" not in str(error):
                raise
            raise UsageError(
                "an InstanceNorm with track_running_stats=True cannot be scored: change the layer, or use "
                "--pruning_algorithm if."
            ) from error
        return outputs, calls

    def _update_statistics(self, tensors: dict[str, Tensor], calls: dict[str, list[Call]]) -> list[Tensor]:
        """The running statistics after these calls, in the order of ``self._statistics``."""
        statistics = []
        for entry in self._statistics:
            layer, _, kind = entry.name.rpartition(".")
            running_K, rate = tensors[entry.name], self._rates[entry.name]
            for call in calls.get(layer, ()):
                running_K = (1 - rate) * running_K + rate * (call.mean_K if kind == "running_mean" else call.variance_K)
            statistics.append(running_K)
        return statistics

    def _outputs(self, leaves: list[Tensor], inputs_nB: Tensor, train: bool) -> tuple[Tensor, list[Tensor]]:
        """Outputs [n, B, C] and, in training, the new running statistics [n, ...]. Every tensor of the row is among
        the leaves."""

        def run_worker(tensors: dict[str, Tensor], inputs: Tensor) -> tuple[Tensor, list[Tensor]]:
            outputs, calls = self._call(tensors, inputs, train)
            return outputs, self._update_statistics(tensors, calls) if train else []

        return self.engine.each_worker(run_worker, self._name(leaves), inputs_nB)

    def _name(self, leaves: list[Tensor]) -> dict[str, Tensor]:
        return {entry.name: leaf for entry, leaf in zip(self.layout.entries, leaves, strict=True)}

    def _select_moving(self, leaves: list[Tensor]) -> list[Tensor]:
        tensors = self._name(leaves)
        return [tensors[entry.name] for entry in self._moving]

    def _leaves(self, rows_nD: Tensor, gradients: bool = True) -> list[Tensor]:
        return [view.data.requires_grad_(gradients) for view in self.engine.views(self.layout.entries, rows_nD)]

    def _duals(self, rows_nD: Tensor, direction_nP: Tensor, gradients: bool) -> tuple[list[Tensor], list[Tensor]]:
        """The leaves, and the same with the direction as the parameters' tangents.

        Both are copies that lie in memory alike: otherwise ``make_dual`` copies every tangent into zeros of
        the size of the leaf's whole storage, which may be the rows of all workers."""
        rows_nD = rows_nD.clone()
        tangents_nD = torch.zeros_like(rows_nD)
        tangents_nD[:, : self.layout.P] = direction_nP
        leaves, tangents = self._leaves(rows_nD, gradients), self._leaves(tangents_nD, gradients=False)
        count = len(self.layout.parameters)
        duals = [forward_ad.make_dual(*pair) for pair in zip(leaves[:count], tangents[:count], strict=True)]
        return leaves, duals + leaves[count:]

    def _pack(self, gradients: list[Tensor], rows_nD: Tensor) -> None:
        """Add tensors in the shape of the leaves to rows."""
        for view, gradient in zip(self.engine.views(self.layout.entries, rows_nD), gradients, strict=False):
            view.add_(gradient)

    # ---- evaluation -----------------------------------------------------------------------------------

    def _differentiated_at_once(self, samples: Samples, workers: int) -> int:
        """:func:`piece_size`, or fewer where a network keeps much for its backward pass, as densely connected ones do:
        for the workers of a chunk, as :data:`KEPT` allows."""
        most = KEPT_ON_GPU if devices.is_accelerator(samples.targets_n.device) else KEPT
        fitting = most // max(1, workers * self._kept_a_sample(samples))
        return max(1, min(piece_size(samples, self.engine.model), fitting))

    def _kept_a_sample(self, samples: Samples) -> int:
        """Floats that a forward pass keeps for each sample, beside the parameters."""
        if self._kept is None:
            leaves = self._leaves(self.fleet.rows_RD[:1])
            kept: dict[int, int] = {}

            def keep(tensor: Tensor) -> Tensor:
                storage = tensor.untyped_storage()
                kept[storage._cdata] = storage.nbytes() // max(4, tensor.element_size())  # bfloat16 counts half
                return tensor.detach()  # the tensor itself would form a cycle with its graph, which is never freed

            inputs = samples.plain(torch.zeros(1, dtype=torch.long, device=samples.targets_n.device))[0]
            with torch.autograd.graph.saved_tensors_hooks(keep, lambda tensor: tensor):
                outputs, _ = self._outputs(leaves, inputs[None], train=False)
            kept.pop(leaves[0].untyped_storage()._cdata, None)
            self._kept = sum(kept.values())
            del outputs
        return self._kept

    def validation_gradient(self, rows_RD: Tensor, samples: Samples, ids_n: Tensor) -> tuple[Tensor, Tensor]:
        """Mean loss [R] of every row on these samples in evaluation mode, and its gradient [R, D]."""
        chunks = self.engine.chunks(range(len(rows_RD)))
        size, threads = self._differentiated_at_once(samples, len(chunks[0])), self.engine.threads
        if len(chunks) < threads:  # threads share the samples
            size = min(size, -(-len(ids_n) // threads))
        return devices.halve_until_fit(functools.partial(self._average_gradients, rows_RD, samples, ids_n), size)

    def _average_gradients(self, rows_RD: Tensor, samples: Samples, ids_n: Tensor, size: int) -> tuple[Tensor, Tensor]:
        chunks = self.engine.chunks(range(len(rows_RD)))
        threads = self.engine.threads
        pieces = list(ids_n.split(size))
        groups = 1 if len(chunks) >= threads else min(threads, len(pieces))
        tasks = [(chunk, pieces[g::groups], g == 0) for chunk in chunks for g in range(groups)]

        value_R, gradient_RD = torch.zeros_like(rows_RD[:, 0]), torch.zeros_like(rows_RD)

        def run(chunk: list[int], pieces: list[Tensor], first: bool) -> tuple[slice, Tensor, Tensor]:
            part = slice(chunk[0], chunk[-1] + 1)
            rows_nD = rows_RD[part]
            leaves = self._leaves(rows_nD)
            value_n, gradient_nD = torch.zeros_like(value_R[part]), gradient_RD[part]
            if not first:
                gradient_nD = torch.zeros_like(rows_nD)
            for piece in pieces:
                ids_B = send(piece, samples.targets_n.device)
                inputs, targets_B = samples.plain(ids_B)
                outputs_nBC, _ = self._outputs(leaves, inputs.expand(len(chunk), *inputs.shape), train=False)
                targets_nB = targets_B.expand(len(chunk), *targets_B.shape)
                loss_n = samples.losses(outputs_nBC, targets_nB, ids_B.expand(len(chunk), -1)).sum(1)
                self._pack(torch.autograd.grad(loss_n.sum(), leaves, materialize_grads=True), gradient_nD)
                value_n += loss_n.detach()
            return part, value_n, gradient_nD

        results = self.engine.map(run, *zip(*tasks, strict=True))
        for (_, _, first), (part, value_n, gradient_nD) in zip(tasks, results, strict=True):
            value_R[part] += value_n
            if not first:
                gradient_RD[part] += gradient_nD
        return value_R.div_(len(ids_n)), gradient_RD.div_(len(ids_n))

    @_with_differentiable_kernels
    def sample_products(
        self,
        rows_ND: Tensor,
        direction_NP: Tensor,
        samples: Samples,
        shards: list[Tensor],
        batch_size: int | None = None,
    ) -> Tensor:
        """<direction_j, grad loss_i(rows_j)> in evaluation mode for every sample i in shard j: [n].

        A directional derivative: one forward-mode pass gives it for a whole batch.
        """
        chunks = self.engine.chunks(range(len(rows_ND)))
        size = batch_size or piece_size(samples, self.engine.model)
        if not self._has_forward_mode:
            size = min(size, self._differentiated_at_once(samples, len(chunks[0])))
        count = len(samples.targets_n)
        products_n = torch.zeros(count + 1, dtype=rows_ND.dtype, device=rows_ND.device)  # the last one for padding
        shards_NL = pad_sequence(shards, batch_first=True, padding_value=PADDING)
        shards_NL = send(shards_NL, rows_ND.device)

        @torch.no_grad()
        def run(chunk: list[int], size: int) -> None:
            part = slice(chunk[0], chunk[-1] + 1)
            derivative = self._along if self._has_forward_mode else self._along_by_double_backward
            losses_along = derivative(rows_ND[part], direction_NP[part], samples)
            longest = max(len(shards[k]) for k in chunk)
            for start in range(0, longest, size):
                ids_nB = shards_NL[chunk[0] : chunk[-1] + 1, start : min(start + size, longest)]
                tangent_nB = losses_along(ids_nB.clamp(min=0))
                products_n[torch.where(ids_nB == PADDING, count, ids_nB)] = tangent_nB.to(products_n.dtype)

        # One dual level entered outside the pool serves all threads; each thread entering its own does not.
        try:
            with torch.no_grad(), enter_dual_level():
                devices.halve_until_fit(lambda size: self.engine.map(run, chunks, [size] * len(chunks)), size)
        except RuntimeError as error:
            if isinstance(error, DEVICE_ERRORS) or not self._has_forward_mode:
                raise
            self._has_forward_mode = False  # an operator has none, as a GPU's cells of recurrent layers
            return self.sample_products(rows_ND, direction_NP, samples, shards, batch_size)
        return products_n[:count]

    def _losses(self, leaves: list[Tensor], samples: Samples, ids_nB: Tensor) -> Tensor:
        """The losses [n, B] of each worker's samples in evaluation mode."""
        inputs, targets_nB = samples.plain(ids_nB)
        outputs_nBC, _ = self._outputs(leaves, inputs, train=False)
        return samples.losses(outputs_nBC, targets_nB, ids_nB)

    def _along(self, rows_nD: Tensor, direction_nP: Tensor, samples: Samples) -> Callable[[Tensor], Tensor]:
        """A function of sample ids: the directional derivative [n, B] of their losses, in evaluation mode. A dual level
        has to be entered."""
        _, duals = self._duals(rows_nD, direction_nP, gradients=False)
        return lambda ids_nB: forward_ad.unpack_dual(self._losses(duals, samples, ids_nB)).tangent

    def _along_by_double_backward(
        self, rows_nD: Tensor, direction_nP: Tensor, samples: Samples
    ) -> Callable[[Tensor], Tensor]:
        """The same, as the derivative of <gradient, direction> with respect to the samples' weights."""
        leaves = self._leaves(rows_nD)
        parameters = leaves[: len(self.layout.parameters)]
        directions = self.engine.views(self.layout.parameters, direction_nP)

        @torch.enable_grad()
        def losses_along(ids_nB: Tensor) -> Tensor:
            losses_nB = self._losses(leaves, samples, ids_nB)
            weights_nB = torch.ones_like(losses_nB, requires_grad=True)
            loss = (losses_nB * weights_nB).sum()
            gradients = torch.autograd.grad(loss, parameters, create_graph=True, materialize_grads=True)
            flow = sum((g * direction).sum() for g, direction in zip(gradients, directions, strict=True))
            return torch.autograd.grad(flow, weights_nB)[0]

        return losses_along

    def shard_gradient(
        self, rows_ND: Tensor, samples: Samples, shards: list[Tensor], weights_n: Tensor | None = None
    ) -> Tensor:
        """The sum of grad loss_i(rows_j) over the samples i of shard j, in evaluation mode: [N, P]. ``weights_n``: of
        the samples (default: 1)."""
        chunks = self.engine.chunks(range(len(rows_ND)))
        batch_size = self._differentiated_at_once(samples, len(chunks[0]))
        result_ND = torch.zeros_like(rows_ND)
        shards_NL = send(pad_sequence(shards, batch_first=True, padding_value=PADDING), rows_ND.device)

        def run(chunk: list[int]) -> None:
            part = slice(chunk[0], chunk[-1] + 1)
            leaves = self._leaves(rows_ND[part])
            for ids_nB in shards_NL[part, : max(len(shards[k]) for k in chunk)].split(batch_size, 1):
                losses_nB = self._losses(leaves, samples, ids_nB.clamp(min=0))
                if weights_n is not None:
                    losses_nB = losses_nB * weights_n[ids_nB.clamp(min=0)]
                loss = (losses_nB * (ids_nB != PADDING)).sum()
                self._pack(torch.autograd.grad(loss, leaves, materialize_grads=True), result_ND[part])

        self.engine.map(run, chunks)
        return result_ND[:, : self.layout.P]

    # ---- training -------------------------------------------------------------------------------------

    @_with_differentiable_kernels
    def transposed_step(
        self,
        rows_ND: Tensor,
        rho_NP: Tensor,
        statistics_NS: Tensor,
        steps_N: Tensor,
        workers: list[int] | None = None,
    ) -> tuple[Tensor, Tensor, Tensor]:
        """The transposed derivative of one local step of these workers, at their own steps ``steps_N``.

        With g(x, w) the batch gradient and s(x) the updated statistics, the gradient of
        <g, rho> + <s, statistics> with respect to rows and weights: ([N, D], [N, B], ids [N, B]).
        Workers that do not step pass their statistics' adjoint on.
        """
        self._check_second_derivative()
        schedule = self.fleet.schedule(steps_N)
        ids_NB = schedule.ids_NB
        P = self.layout.P
        if self.engine.recorded and self._may_record and workers is None:
            batch = self.fleet.batch(list(range(len(rows_ND))), schedule)
            self._product = self._product or self._trusted(rows_ND[:1], batch)
            try:
                self._graph = self._graph or AdjointGraph(self, rows_ND, batch)
                return *self._graph(rows_ND, rho_NP, statistics_NS, batch), send(ids_NB, rows_ND.device)
            except GRAPH_ERRORS:
                self._graph = None
                self._may_record = False
                if not self.engine.may_fall_back:
                    raise
        result_ND = self.layout.unfilled(rows_ND)  # the chunks fill it
        if workers is not None:
            result_ND[:, :P] = 0.0
            result_ND[:, P:] = statistics_NS
        products_NB = torch.zeros(ids_NB.shape, dtype=rows_ND.dtype, device=rows_ND.device)
        stepped_N = torch.zeros(len(rows_ND), dtype=torch.bool)
        chunks = self._divide(len(rows_ND), workers)
        if self._product is None and chunks:
            self._product = self._trusted(rows_ND[chunks[0]], self.fleet.batch(chunks[0], schedule))

        def run(chunk: list[int]) -> None:
            contiguous = chunk[-1] - chunk[0] + 1 == len(chunk)
            part = slice(chunk[0], chunk[-1] + 1) if contiguous else chunk
            batch, back_nD = self.fleet.batch(chunk, schedule), result_ND[part]
            products_nB = self._adjoint(rows_ND[part], rho_NP[part], statistics_NS[part], batch, back_nD)
            if not contiguous:
                result_ND[chunk] = back_nD
            products_NB[part, : products_nB.shape[1]] = products_nB.to(products_NB.dtype)
            stepped_N[chunk] = True

        with enter_dual_level():
            self.engine.map(run, chunks)
        ids_NB = ids_NB.masked_fill(~stepped_N[:, None], PADDING)
        return result_ND, products_NB, send(ids_NB, rows_ND.device)

    def _divide(self, N: int, workers: list[int] | None) -> list[list[int]]:
        """The chunks of a step of these workers, whose batches are padded as in training."""
        rows = list(range(N)) if workers is None else workers
        return self.fleet.divide_rows(rows) if self.engine is self.fleet.engine else self.engine.chunks(rows)

    def _adjoint(
        self, rows_nD: Tensor, rho_nP: Tensor, statistics_nS: Tensor, batch: Batch, back_nD: Tensor
    ) -> Tensor:
        """A chunk's transposed derivative into ``back_nD``; returns its products [n, B]. A dual level has to be
        entered."""
        if self.engine.sharing is not None or len(batch.list_passes(self.engine.largest_pass)) > 1:
            back_1nD, products_1nB = self._together(rows_nD, rho_nP[None], statistics_nS[None], batch)
            back_nD.copy_(back_1nD[0])
            return products_1nB[0]
        down, products_nB = self._product(rows_nD, rho_nP, statistics_nS, batch)
        back_nD[:, self.layout.P :] = statistics_nS
        for view, gradient in zip(self.engine.views(self._moving, back_nD), down, strict=True):
            view.copy_(gradient)
        return products_nB

    def _by_forward_mode(
        self, rows_nD: Tensor, rho_nP: Tensor, statistics_nS: Tensor, batch: Batch
    ) -> tuple[tuple[Tensor, ...], Tensor]:
        """The gradient of <g, rho> + <s, statistics> with respect to a chunk's parameters and statistics, in the
        shape of its leaves, and with respect to its weights [n, B]. A dual level has to be entered."""
        leaves, duals = self._duals(rows_nD, rho_nP, gradients=True)
        with self.engine.drawing(batch):
            dual_nBC, statistics = self._outputs(duals, batch.inputs, train=True)
        outputs_nBC, tangent_nBC = (part.to(rows_nD.dtype) for part in forward_ad.unpack_dual(dual_nBC))
        with forward_ad._set_fwd_grad_enabled(False):  # what backward reuses still has tangents: not again
            losses_nB = self.fleet.samples.training_losses(outputs_nBC, batch.targets, batch.ids)
            slope_nBC = torch.autograd.grad(losses_nB.sum(), outputs_nBC, create_graph=True)[0]
            products_nB = (slope_nBC * tangent_nBC).flatten(2).sum(2) / batch.sizes[:, None]
            flow = (products_nB * batch.weights).sum() + self._statistics_flow(statistics, statistics_nS)
            down = torch.autograd.grad(flow, self._select_moving(leaves), materialize_grads=True)
        return down, products_nB.detach()

    def _by_double_backward(
        self, rows_nD: Tensor, rho_nP: Tensor, statistics_nS: Tensor, batch: Batch
    ) -> tuple[tuple[Tensor, ...], Tensor]:
        """The same, for every network that autograd can differentiate twice."""
        leaves = self._leaves(rows_nD)
        parameters = leaves[: len(self.layout.parameters)]
        weights_nB = batch.weights.detach().requires_grad_()
        with self.engine.drawing(batch):
            outputs_nBC, statistics = self._outputs(leaves, batch.inputs, train=True)
        loss_n = self._compute_loss(replace(batch, weights=weights_nB), outputs_nBC)
        gradients = torch.autograd.grad(loss_n.sum(), parameters, create_graph=True, materialize_grads=True)
        directions = self.engine.views(self.layout.parameters, rho_nP)
        flow = sum((g * direction).sum() for g, direction in zip(gradients, directions, strict=True))
        flow = flow + self._statistics_flow(statistics, statistics_nS)
        moving = self._select_moving(leaves)
        *down, products_nB = torch.autograd.grad(flow, [*moving, weights_nB], materialize_grads=True)
        return tuple(down), products_nB

    # ---- several objectives at once -------------------------------------------------------------------

    @_with_differentiable_kernels
    def gradients_of(self, row_1D: Tensor, samples: Samples, ids_Q: Tensor) -> tuple[Tensor, Tensor]:
        """The loss [Q] of one row on each of these samples in evaluation mode, and its gradient [Q, D]."""
        return self._gradients_of(row_1D, samples, ids_Q)

    def _gradients_of(self, row_1D: Tensor, samples: Samples, ids_Q: Tensor) -> tuple[Tensor, Tensor]:
        entries, detached_1D = self.layout.entries, row_1D.detach()
        tensors = {e.name: e.view(detached_1D[0]) for e in entries}
        ids_Q = send(ids_Q, samples.targets_n.device)
        inputs, targets_Q = samples.plain(ids_Q)

        def loss(tensors: dict[str, Tensor], x: Tensor, y: Tensor, i: Tensor) -> tuple[Tensor, Tensor]:
            """Of one sample; once to be differentiated, once to be kept."""
            outputs_1C, _ = self._call(tensors, x[None], train=False)
            outputs_11C = outputs_1C[None].double()  # as small as some losses are
            value = samples.losses(outputs_11C, y[None, None], i[None, None])[0, 0]
            return value, value

        gradient = torch.func.grad(loss, has_aux=True)
        if self._batched_samples:
            try:
                gradients, losses_Q = torch.vmap(gradient, (None, 0, 0, 0))(tensors, inputs, targets_Q, ids_Q)
            except RuntimeError as error:
                if isinstance(error, DEVICE_ERRORS):
                    raise
                self._batched_samples = False  # an operator cannot be batched, as PyTorch's recurrent layers
        if not self._batched_samples:
            found = [gradient(tensors, *sample) for sample in zip(inputs, targets_Q, ids_Q, strict=True)]
            gradients = {name: torch.stack([one[name] for one, _ in found]) for name in tensors}
            losses_Q = torch.stack([value for _, value in found])
        gradient_QD = torch.zeros(len(ids_Q), row_1D.shape[1], dtype=row_1D.dtype, device=row_1D.device)
        for entry in entries:
            entry.view(gradient_QD).copy_(gradients[entry.name])
        return losses_Q, gradient_QD

    @_with_differentiable_kernels
    def products_of_each(
        self, rows_ND: Tensor, direction_QNP: Tensor, samples: Samples, shards: list[Tensor]
    ) -> Tensor:
        """:meth:`sample_products` for Q directions [Q, n]: samples' own gradients serve all of them."""
        products_Qn = direction_QNP.new_zeros(len(direction_QNP), len(samples.targets_n))
        size = min(piece_size(samples, self.engine.model), max(1, OWN_GRADIENTS // self.layout.D))

        def run(k: int, ids_B: Tensor) -> None:
            gradient_BD = self._gradients_of(rows_ND[k : k + 1], samples, ids_B)[1]
            products_Qn[:, ids_B] = direction_QNP[:, k] @ gradient_BD[:, : self.layout.P].T

        tasks = [(k, send(ids_B, rows_ND.device)) for k, shard in enumerate(shards) for ids_B in shard.split(size)]
        self.engine.map(run, *zip(*tasks, strict=True))
        return products_Qn

    @_with_differentiable_kernels
    def transposed_steps(
        self, rows_ND: Tensor, rho_QNP: Tensor, statistics_QNS: Tensor, steps_N: Tensor, workers: list[int] | None
    ) -> tuple[Tensor, Tensor, Tensor]:
        """:meth:`transposed_step` for Q pairs of adjoints: ([Q, N, D], [Q, N, B], ids [N, B]). The batch, its forward
        pass and its gradient are shared; what differs is one backward pass, which runs for all of them together."""
        self._check_second_derivative()
        schedule = self.fleet.schedule(steps_N)
        ids_NB = schedule.ids_NB
        P, Q = self.layout.P, len(rho_QNP)
        result_QND = torch.zeros(Q, *rows_ND.shape, dtype=rows_ND.dtype, device=rows_ND.device)
        result_QND[..., P:] = statistics_QNS
        products_QNB = torch.zeros(Q, *ids_NB.shape, dtype=rows_ND.dtype, device=rows_ND.device)
        stepped_N = torch.zeros(len(rows_ND), dtype=torch.bool)
        chunks = self._divide(len(rows_ND), workers)
        if self._product is None and chunks:  # which also refuses wrong second derivatives
            self._product = self._trusted(rows_ND[chunks[0]], self.fleet.batch(chunks[0], schedule))

        def run(chunk: list[int]) -> None:
            batch = self.fleet.batch(chunk, schedule)
            down_QnD, products_QnB = self._together(rows_ND[chunk], rho_QNP[:, chunk], statistics_QNS[:, chunk], batch)
            result_QND[:, chunk] = down_QnD
            products_QNB[:, chunk, : products_QnB.shape[2]] = products_QnB
            stepped_N[chunk] = True

        self.engine.map(run, chunks)
        ids_NB = ids_NB.masked_fill(~stepped_N[:, None], PADDING)
        return result_QND, products_QNB, send(ids_NB, rows_ND.device)

    def _together(
        self, rows_nD: Tensor, rho_QnP: Tensor, statistics_QnS: Tensor, batch: Batch
    ) -> tuple[Tensor, Tensor]:
        """What :meth:`_by_double_backward` gives, for each of Q pairs of adjoints [Q, n, D], [Q, n, B]."""
        through_pass = self._through_local if self.engine.sharing is None else self._through_sharing
        down_QnD = rows_nD.new_zeros(len(rho_QnP), *rows_nD.shape)
        products = []
        for share, part in batch.list_passes(self.engine.largest_pass):
            of_pass_QnD, products_QnB = through_pass(rows_nD, rho_QnP, statistics_QnS, part)
            down_QnD.add_(of_pass_QnD, alpha=share)
            products.append(share * products_QnB)
        return down_QnD, torch.cat(products, 2)

    def _through_local(
        self, rows_nD: Tensor, rho_QnP: Tensor, statistics_QnS: Tensor, batch: Batch
    ) -> tuple[Tensor, Tensor]:
        """The same for one pass without shared statistics."""
        leaves, P = self._leaves(rows_nD), self.layout.P
        parameters = leaves[: len(self.layout.parameters)]
        weights_nB = batch.weights.detach().requires_grad_()
        with self.engine.drawing(batch):
            outputs_nBC, statistics = self._outputs(leaves, batch.inputs, train=True)
        loss_n = self._compute_loss(replace(batch, weights=weights_nB), outputs_nBC)
        gradients = torch.autograd.grad(loss_n.sum(), parameters, create_graph=True, materialize_grads=True)
        each = (lambda rows_Qn: rows_Qn) if self.engine.batched else (lambda rows_Qn: rows_Qn[:, 0])
        directions = [entry.view(each(rho_QnP)) for entry in self.layout.parameters]
        flowing = [
            statistics_QnS.narrow(2, entry.offset - P, entry.numel).unflatten(2, entry.shape)
            for entry in self._statistics
        ]
        inputs = [*self._select_moving(leaves), weights_nB]
        found = self._products([*gradients, *statistics], inputs, [*directions, *flowing])
        down_QnD = torch.zeros(len(rho_QnP), *rows_nD.shape, dtype=rows_nD.dtype, device=rows_nD.device)
        down_QnD[..., P:] = statistics_QnS
        for entry, gradient in zip(self._moving, found, strict=False):
            if gradient is not None:
                entry.view(each(down_QnD)).copy_(gradient)
        return down_QnD, found[-1]

    def _through_sharing(
        self, rows_nD: Tensor, rho_QnP: Tensor, statistics_QnS: Tensor, batch: Batch
    ) -> tuple[Tensor, Tensor]:
        """The same under shared statistics, where the gradient and the new statistics depend on the old ones."""
        sharing, P = self.engine.sharing, self.layout.P
        leaves = self._leaves(rows_nD)
        parameters = leaves[: len(self.layout.parameters)]
        statistics_nS = rows_nD[:, P:].clone().requires_grad_()
        tensors = self._name(leaves)
        for entry in self._statistics:  # a layer that the step skips has these as those of its batch
            running_nK = statistics_nS.narrow(1, entry.offset - P, entry.numel)
            tensors[entry.name] = running_nK if self.engine.batched else running_nK[0]
        batch = replace(batch, weights=batch.weights.detach().requires_grad_())

        def measure(tensors: dict[str, Tensor], inputs: Tensor) -> tuple[Tensor, dict[str, Tensor]]:
            outputs, calls = self._call(tensors, inputs, train=True)
            return outputs, {**tensors, **average_calls(calls)}

        with self.engine.drawing(batch):
            outputs_nBC, finish = sharing.forward(
                lambda one, further: self.engine.each_worker(one, tensors, batch.inputs, further), measure, parameters,
                statistics_nS, batch, create_graph=True,
            )  # fmt: skip
        gradients, updated_nU = finish(self._compute_loss(batch, outputs_nBC).sum())
        updated_nS = statistics_nS.index_copy(1, sharing.locate(rows_nD.device)[0], updated_nU)
        each = (lambda rows_Qn: rows_Qn) if self.engine.batched else (lambda rows_Qn: rows_Qn[:, 0])
        directions = [entry.view(each(rho_QnP)) for entry in self.layout.parameters]
        *found, before_QnS, products_QnB = self._products(
            [*gradients, updated_nS], [*parameters, statistics_nS, batch.weights], [*directions, statistics_QnS]
        )
        down_QnD = rows_nD.new_zeros(len(rho_QnP), *rows_nD.shape)
        for entry, gradient in zip(self.layout.parameters, found, strict=True):
            if gradient is not None:
                entry.view(each(down_QnD)).copy_(gradient)
        down_QnD[..., P:] = before_QnS
        return down_QnD, products_QnB

    def _compute_loss(self, batch: Batch, outputs_nBC: Tensor) -> Tensor:
        """Return the loss [n] of a step."""
        return batch.mean(self.fleet.samples.training_losses(outputs_nBC, batch.targets, batch.ids))

    def _products(self, outputs: list[Tensor], inputs: list[Tensor], adjoints: list[Tensor]) -> list[Tensor | None]:
        """Backward passes for Q adjoints of the outputs: as one, or where PyTorch cannot (max-pooling in channels_last)
        one after the other."""
        if self._batched_backward and len(adjoints[0]) > 1:
            try:
                return torch.autograd.grad(
                    outputs, inputs, adjoints, is_grads_batched=True, allow_unused=True, retain_graph=True
                )
            except RuntimeError:
                self._batched_backward = False
        each = [
            torch.autograd.grad(outputs, inputs, one, allow_unused=True, retain_graph=True)
            for one in zip(*adjoints, strict=True)
        ]
        return [None if part[0] is None else torch.stack(part) for part in zip(*each, strict=True)]

    def _check_second_derivative(self) -> None:
        """Raise UsageError where the loss has none."""
        if not self._task.has_second_derivative:
            raise UsageError(
                "PyTorch has no second derivative of this loss, which cascade, dice and explanations need: write it "
                "with basic operators, or score by delete or if."
            )

    def _statistics_flow(self, statistics: list[Tensor], adjoint_nS: Tensor) -> Tensor | float:
        """<updated running statistics, their adjoint>, for these updated statistics."""
        P = self.layout.P
        return sum(
            (statistic * adjoint_nS.narrow(1, entry.offset - P, entry.numel).unflatten(1, entry.shape)).sum()
            for entry, statistic in zip(self._statistics, statistics, strict=True)
        )

    def _trusted(self, rows_nD: Tensor, batch: Batch) -> Callable:
        """Forward mode where its derivative is right, else the double backward: both in float64 on four
        samples of one worker, along random directions."""
        generator = torch.Generator().manual_seed(0)
        row_1D = rows_nD[:1].double()
        random_1D = torch.randn(row_1D.shape, generator=generator, dtype=torch.float64).to(row_1D.device)
        weights_1B = batch.weights[:1, :4].double()
        inputs_1B, targets_1B, ids_1B = (tensor[:1, :4] for tensor in (batch.inputs, batch.targets, batch.ids))
        keys_1 = None if batch.keys is None else batch.keys[:1]
        inputs_1B = inputs_1B.double() if inputs_1B.is_floating_point() else inputs_1B
        few = Batch(inputs_1B, targets_1B, weights_1B, weights_1B.sum(1) + 1, ids_1B, keys_1)
        results = []
        try:
            with enter_dual_level():
                for way in (self._by_forward_mode, self._by_double_backward):
                    down, products_1B = way(row_1D, *random_1D.tensor_split([self.layout.P], 1), few)
                    results.append(torch.cat([t.flatten() for t in (*down, products_1B)]))
        except RuntimeError as error:  # an operation without a forward-mode rule, or one that is not differentiable
            if isinstance(error, DEVICE_ERRORS):
                raise
        if len(results) == 2 and (results[0] - results[1]).norm() < 1e-6 * results[1].norm():
            return self._by_forward_mode
        for entry in self.layout.parameters:  # the vector for padding gets no gradient, so training never moves it
            layer = self.engine.model.get_submodule(entry.name.rpartition(".")[0])
            if isinstance(layer, nn.Embedding | nn.EmbeddingBag) and layer.padding_idx is not None:
                entry.view(random_1D[0])[layer.padding_idx] = 0
        try:
            self._compare(row_1D, random_1D[:, : self.layout.P], few)
        except RuntimeError as error:  # a tensor that is no buffer stays in float32, say
            if isinstance(error, DEVICE_ERRORS):
                raise
        return self._by_double_backward

    def _compare(self, row_1D: Tensor, direction_1P: Tensor, few: Batch) -> None:
        """Refuse a double backward that is not what finite differences of the gradient are. Where these depend on
        their step, as at a kink, they tell nothing."""

        def gradient(step: float) -> Tensor:
            moved_1D = row_1D.clone()
            moved_1D[:, : self.layout.P] += step * direction_1P
            leaves = self._leaves(moved_1D)
            with self.engine.drawing(few):
                outputs_1BC = self._outputs(leaves, few.inputs, train=True)[0]
            loss = self._compute_loss(few, outputs_1BC).sum()
            found = torch.autograd.grad(loss, leaves[: len(self.layout.parameters)], materialize_grads=True)
            return torch.cat([one.flatten() for one in found])

        near, far = ((gradient(step) - gradient(-step)) / (2 * step) for step in (1e-6, 2e-6))
        down, _ = self._by_double_backward(row_1D, direction_1P, torch.zeros_like(row_1D[:, self.layout.P :]), few)
        down = down[: len(self.layout.parameters)]
        error = ((torch.cat([one.flatten() for one in down]) - near).norm() / near.norm()).item()
        if error > WRONG and (near - far).norm() < WRONG / 10 * near.norm():
            raise WrongScores(
                f"the second derivatives of this network differ from finite differences by {100 * error:.0f} %, so its "
                "scores would be wrong: use another method, or rewrite unusual layers with basic operators."
            )


class AdjointGraph:
    """The transposed derivative of a step of all rows, recorded once: for cascade what :class:`StepGraph` is for
    training. What it returns is overwritten by the next call."""

    def __init__(self, derivatives: Derivatives, rows_ND: Tensor, batch: Batch):
        self._derivatives = derivatives
        self._rows_ND, self._back_ND = (derivatives.layout.unfilled(rows_ND) for _ in range(2))
        P = derivatives.layout.P
        self._rho_NP, self._statistics_NS = torch.zeros_like(rows_ND).tensor_split([P], 1)
        self._products_NB = torch.zeros(batch.ids.shape, dtype=rows_ND.dtype, device=rows_ND.device)
        self._batch = FixedBatch(derivatives.fleet.row_sizes, batch)
        self._rows_ND.copy_(rows_ND)
        self._is_checked = False
        with enter_dual_level():
            self._replay = record(rows_ND.device, len(rows_ND), self._row, self._row)

    def __call__(
        self, rows_ND: Tensor, rho_NP: Tensor, statistics_NS: Tensor, batch: Batch
    ) -> tuple[Tensor, Tensor]:
        self._rows_ND.copy_(rows_ND)
        self._rho_NP.copy_(rho_NP)
        self._statistics_NS.copy_(statistics_NS)
        self._batch.put(batch)
        with enter_dual_level():
            self._replay()
            if not self._is_checked:
                self._check()
        return self._back_ND, self._products_NB

    def _check(self) -> None:
        """Compare the last rows with plain passes, by the same deterministic kernels. An adjoint of zero, as after a
        step with learning rate 0, shows nothing."""
        results = self._back_ND[-CHECKED_ROWS:], self._products_NB[-CHECKED_ROWS:]
        recorded = [result.clone() for result in results]
        for row in range(len(self._rows_ND))[-CHECKED_ROWS:]:
            self._row(row)
        for recorded_RX, plain_RX in zip(recorded, results, strict=True):
            compare_with_loop(recorded_RX, plain_RX, "derivatives")
        self._is_checked = bool(self._rho_NP.any())

    def _row(self, row: int) -> None:
        part, batch = slice(row, row + 1), self._batch.row(row)
        arguments = (tensor[part] for tensor in (self._rows_ND, self._rho_NP, self._statistics_NS))
        products_1B = self._derivatives._adjoint(*arguments, batch, self._back_ND[part])
        self._products_NB[part, : products_1B.shape[1]] = products_1B
