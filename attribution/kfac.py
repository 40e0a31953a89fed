"""The influence function through all linear and convolutional layers of a trained module. It knows no run.

    score[q, i] = (w_i / sum of w) sum over layers of <S^-1 grad loss_q A^-1, grad loss_i>

A positive score means that sample i lowers the loss of query q. A and S are the two factors of a layer's curvature
(kronecker.py). They come from a few samples and from random directions of the outputs, so they need no labels. Each
layer is solved as if it alone could move. So scores rank the samples, but their size predicts no change of the loss.

Legend: n training samples, Q queries, q of them, B batch, C classes, G groups, T and U positions, I inputs of a layer,
O its outputs.
"""

from __future__ import annotations

import contextlib
import math
import warnings
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from typing import Any, NamedTuple

import torch
from torch import Tensor, nn
from torch.nn import functional as F

from decentralized.attribution.kronecker import NOT_FINITE, FactorSums, InverseCurvature
from decentralized.attribution.layer_gradients import COMPUTED, Gradients, Layer, Tracer, list_trained
from decentralized.utils.errors import UsageError
from decentralized.utils.process.devices import halve_until_fit, is_accelerator, send, suspend_autocast
from decentralized.utils.process.progress import Progress, ignored

FACTOR_SAMPLES = 512  # 2,000 gain nothing
TEMPERATURE = 4.0
MOST_LEFT_OUT = 0.1  # of the trainable parameters, without a warning
LARGEST_BATCH = 512
CACHED_BATCH = 64  # of training samples on a CPU
BATCH_SHARE, DIRECTION_SHARE = 0.15, 0.65  # of the memory; the allocator keeps some of the rest
MEMORY_PARTS = 256  # the last attempt has one of them
LOSS_COPIES = 4  # of the outputs, while a loss is differentiated; those of a language model are large
PIECE = 1 << 20  # floats of multiplied gradients at once: they stay in a processor's cache
PIECE_ON_GPU = 1 << 25

Loss = Callable[[Tensor, Any], Tensor]  # (outputs, targets) -> the loss of each sample [B]
Curvatures = dict[Layer, InverseCurvature]


class Batches(NamedTuple):
    """Say how samples are read and judged. ``read`` returns the module's inputs and the targets for some ``ids``."""

    ids: Tensor
    read: Callable[[Tensor], tuple[Any, Any]]
    loss: Loss
    largest_ids: Tensor | None = None  # two samples that need the most memory, if they differ in that
    has_ignored_outputs: bool = False  # such as padding, which then adds no curvature


class Resources(NamedTuple):
    """Say what the scores may use. That changes them only by rounding."""

    memory: float = 4e9  # bytes
    threads: int = 1
    map: Callable[..., Iterable[Tensor]] = map  # over so many threads


class Plan(NamedTuple):
    """Hold what a trial pass has shown."""

    batch_size: int
    query_batch_size: int  # larger, since one large product is faster than several
    query_bytes: int  # of the direction of a single query
    sum_bytes: int  # of the direction of a sum over queries


class Directions(NamedTuple):
    """Hold S^-1 grad loss_q A^-1 of q queries, in each layer that they reach: [q, G, O, I], or by position."""

    q: int
    layers: dict[Layer, Tensor | Gradients]


def compute_influence(
    module: nn.Module,
    train: Batches,
    queries: Batches | Sequence[Batches],
    weights_n: Tensor | None = None,
    resources: Resources | None = None,
    progress: Progress = ignored,
    seed: int = 0,
) -> Tensor:
    """Return the scores [Q, n] of the training samples, float64 on the CPU. The module must be in evaluation mode.

    ``queries`` are samples that get a row each, or several sets of samples whose summed losses get a row each.
    ``weights_n``: of the training samples (default: 1). ``progress`` gets :func:`count_ticks` ticks.
    If a GPU runs out of memory, the work begins again with half.
    """
    resources = resources or Resources()
    ticks = 0

    def count_progress(count: int) -> None:
        nonlocal ticks
        ticks += count
        progress(count)

    def score_within(parts: int) -> Tensor:
        if ticks:
            count_progress(-ticks)
        smaller = resources._replace(memory=resources.memory * parts / MEMORY_PARTS)
        return score_in_passes(module, train, queries, weights_n, smaller, count_progress, seed)

    with suspend_autocast():
        return halve_until_fit(score_within, MEMORY_PARTS)


def score_in_passes(
    module: nn.Module,
    train: Batches,
    queries: Batches | Sequence[Batches],
    weights_n: Tensor | None,
    resources: Resources,
    progress: Progress,
    seed: int,
) -> Tensor:
    """Make one attempt of :func:`compute_influence`."""
    n = len(train.ids)
    weights_n = torch.ones(n, dtype=torch.float64) if weights_n is None else weights_n.double()
    if not weights_n.any():
        raise UsageError("kfac needs a training sample with a weight above 0.")
    plan = plan_passes(module, train, resources)
    if isinstance(queries, Batches) and queries.largest_ids is not None:  # they may be longer than any training sample
        plan = plan_passes(module, queries, resources)._replace(batch_size=plan.batch_size)

    # 1. The curvature of each layer.
    curvatures = fit_curvatures(module, train, weights_n, plan.batch_size, seed, progress)
    warn_of_left_out(module, curvatures)

    # 2. As many queries as fit into the memory share one pass over the training samples.
    room = DIRECTION_SHARE * resources.memory - sum(curvature.count_bytes() for curvature in curvatures.values())
    Q = len(queries.ids) if isinstance(queries, Batches) else len(queries)
    row_bytes = plan.query_bytes if isinstance(queries, Batches) else plan.sum_bytes
    rows_at_once = max(1, int(min(room / row_bytes, Q)))
    passes = torch.arange(Q).tensor_split(math.ceil(Q / rows_at_once))
    scores_Qn = torch.empty(Q, n, dtype=torch.float64)
    done = 0
    for rows_q in passes:
        if isinstance(queries, Batches):
            parts = queries.ids[rows_q].split(plan.query_batch_size)
            directions = [solve_queries(module, queries, ids_B, curvatures) for ids_B in parts]
        else:
            directions = [solve_sums(module, [queries[q] for q in rows_q.tolist()], curvatures, plan.batch_size)]

        # 3. The product of each direction with each sample's gradient.
        columns = resources.map(partial(score_batch, module, train, directions), train.ids.split(plan.batch_size))
        for scores_QB, products_qB in zip(scores_Qn.split(plan.batch_size, 1), columns, strict=True):
            scores_QB[rows_q] = products_qB.double()
            before, done = done, done + scores_QB.shape[1]
            progress(done // len(passes) - before // len(passes))
        del directions, columns
    if not scores_Qn.isfinite().all():
        raise UsageError(NOT_FINITE)
    return scores_Qn.mul_(weights_n / weights_n.sum())


def count_ticks(n: int) -> int:
    """Return the total of a progress bar for n training samples."""
    return n + min(n, FACTOR_SAMPLES)


# ---- single predictions of a classifier ------------------------------------------------------------------------------


def compute_margins(outputs_BC: Tensor, labels_B: Tensor) -> Tensor:
    """Return log p - log(1 - p) of each label. Unlike the loss, it has a gradient also where the model is sure."""
    labels_B1 = labels_B[:, None]
    return outputs_BC.gather(1, labels_B1)[:, 0] - outputs_BC.scatter(1, labels_B1, -torch.inf).logsumexp(1)


def negate_margins(outputs_BC: Tensor, labels_B: Tensor) -> Tensor:
    """Return the loss of a query: minus its margin."""
    return -compute_margins(outputs_BC, labels_B)


def compute_tempered_losses(outputs_BC: Tensor, labels_B: Tensor) -> Tensor:
    """Return the loss of a training sample. At temperature 1 it is the cross-entropy, under which the samples that the
    model has fitted would get no credit."""
    return -F.logsigmoid(compute_margins(outputs_BC, labels_B) / TEMPERATURE)


# ---- the steps -------------------------------------------------------------------------------------------------------


@torch.enable_grad()
def trace_losses(module: nn.Module, samples: Batches, ids_B: Tensor) -> tuple[Tracer, Tensor]:
    """Return the calls of the layers for a batch, and its losses [B]."""
    inputs, targets = samples.read(ids_B)
    with Tracer(module) as tracer:
        outputs = module(inputs)
    return tracer, samples.loss(outputs, targets)


def read_gradients(module: nn.Module, samples: Batches, ids_B: Tensor) -> Iterator[tuple[Layer, Gradients]]:
    """Yield each layer with the gradients of the losses of a batch."""
    tracer, losses_B = trace_losses(module, samples, ids_B)
    return tracer.read_layers(losses_B)


@torch.enable_grad()
def find_counted(loss: Loss, outputs: Tensor, targets: Any) -> Tensor:
    """Return on which outputs a loss depends. Constant ones are tried too, since a perfect fit has no gradient."""
    is_counted = torch.zeros_like(outputs, dtype=torch.bool)
    for trial in torch.full_like(outputs, 0.5), outputs.detach():
        with contextlib.suppress(UsageError):  # a loss may refuse the constant; a real fault shows in the scores' pass
            total = loss(trial.requires_grad_().clone(), targets).sum()  # it may also overwrite its argument
            if total.requires_grad:
                is_counted |= torch.autograd.grad(total, trial, materialize_grads=True)[0].ne(0)

    # All classes of a position count together, although a loss of log-probabilities reads only one.
    by_position = [is_counted.any(axis, keepdim=True).expand_as(outputs) for axis in find_class_axes(outputs, targets)]
    return min(by_position, key=lambda mask: int(mask.count_nonzero()), default=is_counted)


def find_class_axes(outputs: Tensor, targets: Tensor) -> list[int]:
    """Return the axes of the outputs along which the targets may choose a class."""
    axes = {1, outputs.dim() - 1}
    if targets.shape != outputs.shape:
        return [axis for axis in axes if outputs.numel() == outputs.shape[axis] * targets.numel()]
    return [axis for axis in axes if (targets.sum(axis) - 1).abs().max() < 1e-2]


def draw_directions(samples: Batches, generator: torch.Generator) -> Batches:
    """Return the samples with a random direction of their outputs as their loss. Batches and padding change none."""

    def project(outputs: Tensor, targets: Any) -> Tensor:
        is_counted = torch.ones(outputs.shape, dtype=torch.bool)
        if samples.has_ignored_outputs:
            is_counted = find_counted(samples.loss, outputs, targets).cpu()
        draws = torch.zeros(outputs.shape)
        for draw, is_drawn in zip(draws, is_counted, strict=True):
            draw.masked_scatter_(is_drawn, torch.randn(int(is_drawn.count_nonzero()), generator=generator))
        return (outputs * send(draws, outputs.device)).reshape(len(outputs), -1).sum(1)

    return samples._replace(loss=project)


def plan_passes(module: nn.Module, train: Batches, resources: Resources) -> Plan:
    """Try two samples, and choose the batch size. Raise :class:`UsageError` if no layer can be scored."""
    projected = draw_directions(train._replace(has_ignored_outputs=False), torch.Generator().manual_seed(0))
    ids_2 = train.ids[:2] if train.largest_ids is None else train.largest_ids
    saved_bytes = []

    def project(outputs: Tensor, targets: Any) -> Tensor:
        if train.has_ignored_outputs:
            saved_bytes.append(LOSS_COPIES * outputs.nbytes)
        return projected.loss(outputs, targets)

    trial = train._replace(loss=project)

    def count_saved(tensor: Tensor) -> Tensor:
        if not any(isinstance(whole, nn.Parameter) for whole in (tensor, tensor._base)):
            saved_bytes.append(tensor.nbytes)
        return tensor.detach()

    with torch.autograd.graph.saved_tensors_hooks(count_saved, lambda tensor: tensor):
        tracer, losses_B = trace_losses(module, trial, ids_2)
    activation_bytes = (sum(saved_bytes) + 2 * sum(call.output.nbytes for call in tracer.calls)) / len(losses_B)
    can_batch = len(losses_B) > 1 and tracer.is_batch_first(losses_B)
    if not can_batch:  # of a single sample, all positions are its own
        tracer, losses_B = trace_losses(module, trial, ids_2[:1])

    query_bytes = sum_bytes = largest = 0
    for _, gradients in tracer.read_layers(losses_B):
        by_position = sum(side[0].nbytes for side in gradients)
        multiplied = gradients.a_BGTI[0, :, 0].nbytes * gradients.g_BGTO.shape[-1]
        query_bytes += by_position if has_few_positions(gradients) else multiplied
        sum_bytes += multiplied
        largest = max(largest, 3 * by_position)
    if not sum_bytes:
        raise UsageError("kfac found no trainable linear layer or convolution on which the network's outputs depend.")
    that_fit = BATCH_SHARE * resources.memory / (activation_bytes + largest) if can_batch else 1
    query_batch_size = max(1, int(min(LARGEST_BATCH, that_fit)))
    limit = LARGEST_BATCH if is_accelerator(losses_B.device) else CACHED_BATCH
    batch_size = max(1, int(min(limit, that_fit / resources.threads)))
    return Plan(batch_size, query_batch_size, query_bytes, sum_bytes)


def fit_curvatures(
    module: nn.Module,
    train: Batches,
    weights_n: Tensor,
    batch_size: int,
    seed: int,
    progress: Progress = ignored,
) -> Curvatures:
    """Return the inverse curvature of each layer, from some random samples that have a weight."""
    generator = torch.Generator().manual_seed(seed)
    counted = weights_n.nonzero()[:, 0]
    drawn = counted[torch.randperm(len(counted), generator=generator)[:FACTOR_SAMPLES]].sort().values
    projected = draw_directions(train, generator)
    sums: dict[Layer, FactorSums] = {}
    for places_B in drawn.split(batch_size):
        for layer, gradients in read_gradients(module, projected, train.ids[places_B]):
            weights_B = send(weights_n[places_B].to(gradients.a_BGTI.dtype), gradients.a_BGTI.device)
            sums.setdefault(layer, FactorSums()).add(gradients, weights_B)
        progress(len(places_B))
    progress(min(len(weights_n), FACTOR_SAMPLES) - len(drawn))
    return {layer: factors.invert(float(weights_n[drawn].sum())) for layer, factors in sums.items()}


def warn_of_left_out(module: nn.Module, layers: Iterable[Layer]) -> None:
    """Warn if many trainable parameters lie in other layers, such as embeddings or an LSTM."""
    sizes = {name: parameter.numel() for name, parameter in list_trained(module).items()}
    covered = {name.partition(COMPUTED)[0] for layer in layers for name in layer}
    left_out = {name: size for name, size in sizes.items() if name not in covered}
    share = sum(left_out.values()) / sum(sizes.values())
    if share > MOST_LEFT_OUT:
        warnings.warn(
            f"kfac leaves out {100 * share:.0f} % of the trainable parameters, such as "
            f"'{max(left_out, key=left_out.__getitem__)}': it covers only linear layers and 1-D and 2-D convolutions",
            stacklevel=3,
        )


def has_few_positions(gradients: Gradients) -> bool:
    """Tell whether two gradients are multiplied faster by their positions than by their weights."""
    T, I = gradients.a_BGTI.shape[2:]
    O = gradients.g_BGTO.shape[3]
    return T * T * (I + O) < I * O


def solve_queries(module: nn.Module, queries: Batches, ids_B: Tensor, curvatures: Curvatures) -> Directions:
    """Return the direction of each query of a batch."""
    layers: dict[Layer, Tensor | Gradients] = {}
    for layer, gradients in read_gradients(module, queries, ids_B):
        if curvature := curvatures.get(layer):
            solve = curvature.solve_positions if has_few_positions(gradients) else curvature.solve
            layers[layer] = solve(gradients)
    return Directions(len(ids_B), layers)


def solve_sums(module: nn.Module, sets: Sequence[Batches], curvatures: Curvatures, batch_size: int) -> Directions:
    """Return the direction of the summed loss of each set of queries."""
    layers: dict[Layer, Tensor] = {}
    for q, queries in enumerate(sets):
        for ids_B in queries.ids.split(batch_size):
            for layer, gradients in read_gradients(module, queries, ids_B):
                if layer not in curvatures:
                    continue
                direction_GOI = curvatures[layer].solve(gradients.add_samples())[0]
                if layer not in layers:
                    layers[layer] = direction_GOI.new_zeros(len(sets), *direction_GOI.shape)
                layers[layer][q] += direction_GOI
    return Directions(len(sets), {**layers})


def score_batch(module: nn.Module, train: Batches, directions: list[Directions], ids_B: Tensor) -> Tensor:
    """Return the product [q, B] of each direction with the gradient of each sample, on the CPU."""
    tracer, losses_B = trace_losses(module, train, ids_B)
    dtype = torch.promote_types(losses_B.dtype, torch.float32)
    totals = [losses_B.new_zeros(part.q, len(ids_B), dtype=dtype) for part in directions]
    for layer, gradients in tracer.read_layers(losses_B):
        multiplied = []
        for total_qB, part in zip(totals, directions, strict=True):
            direction = part.layers.get(layer)
            if isinstance(direction, Gradients):
                total_qB += multiply_by_positions(direction, gradients)
            elif direction is not None:
                multiplied.append((total_qB, direction))
        if not multiplied:
            continue
        for outputs, gradient_BGOI in multiply_in_pieces(gradients):
            for total_qB, direction_qGOI in multiplied:
                total_qB += direction_qGOI[:, :, outputs].flatten(1) @ gradient_BGOI.flatten(1).T
    return torch.cat(totals).cpu()


def multiply_by_positions(directions: Gradients, gradients: Gradients) -> Tensor:
    """Return the products [q, B] of two sets of gradients, without multiplying either out."""
    q, G, U, _ = directions.a_BGTI.shape
    B, _, T, _ = gradients.a_BGTI.shape
    if q > 1 and G * q * U * B * T > (PIECE_ON_GPU if is_accelerator(gradients.a_BGTI.device) else PIECE):
        halves = zip(*(side.tensor_split(2) for side in directions), strict=True)
        return torch.cat([multiply_by_positions(Gradients(*half), gradients) for half in halves])
    inputs_GqUBT = torch.einsum("qgui,bgti->gqubt", directions.a_BGTI, gradients.a_BGTI)
    outputs_GqUBT = torch.einsum("qguo,bgto->gqubt", directions.g_BGTO, gradients.g_BGTO)
    return inputs_GqUBT.mul_(outputs_GqUBT).sum((0, 2, 4))


def multiply_in_pieces(gradients: Gradients) -> Iterator[tuple[slice, Tensor]]:
    """Yield some outputs of a layer at a time, with the gradients of their weights."""
    a_BGTI, g_BGTO = gradients
    B, G, T, I = a_BGTI.shape
    piece = PIECE_ON_GPU if is_accelerator(a_BGTI.device) else PIECE
    step = max(2 * T, piece // (B * G * I))  # each piece reads all inputs again
    for first in range(0, g_BGTO.shape[-1], step):
        outputs = slice(first, first + step)
        yield outputs, g_BGTO[..., outputs].mT @ a_BGTI
