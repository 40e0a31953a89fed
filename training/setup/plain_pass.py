"""Compare the workers' pass with that of plain PyTorch, before a run of a user's network begins.

The workers lend the network their weights. They may also lay out its images differently, batch it, cut its batches, and
replace its convolutions and its BatchNorm. Each of these can change a network. The comparison is made on the CPU and
without mixed precision, whatever the run uses. It is that of a first step, in which no remedy for skew acts.

Legend: n workers of a chunk, B batch, C outputs, K channels of a layer.
"""

from __future__ import annotations

import copy
import warnings
from collections.abc import Iterator
from typing import Any

import torch
from torch import Tensor, nn

from decentralized.data.core.batches import Batches, Samples
from decentralized.networks.frozen_parts import set_mode
from decentralized.networks.randomness import drawn_by
from decentralized.networks.shared_norms import list_shared_norms
from decentralized.networks.trial_pass import CHECKPOINTED
from decentralized.training.core.prepared_job import Execution
from decentralized.utils.errors import UsageError, in_short
from decentralized.workers.engines.engine import Engine, add_passes
from decentralized.workers.engines.row_layout import RowLayout
from decentralized.workers.engines.step_batch import Batch, Gradients
from decentralized.workers.worker_vision import Fleet

FEW = 4  # samples, on which networks.trial_pass has tried the network too
NO_SPEED_UPS: dict[str, Any] = {"engine": "threads", "channels_last": False, "batch_parts": 1, "winograd": False}
SMALL_WEIGHT = 0.05
OUTPUT_ERROR = 0.01  # relative
GRADIENT_ERROR = 0.2  # rounding flips ReLUs and the ties of max-pooling: up to 0.06 in the built-in networks
SMALL_GRADIENT = 0.01  # of the whole gradient: that of a bias before BatchNorm is nothing but rounding
STATISTICS_ERROR = 0.25  # relative to how far the batch moves them
ROUNDING = 1e-5  # of the statistics
SLOW_MOMENTUM = 0.01  # with which all calls of a layer count about alike, as they do in shared statistics


class PlainPass:
    """Hold what an untouched copy of a network computes on a batch of ``size`` samples, for a made-up linear loss."""

    def __init__(self, model: nn.Module, samples: Samples, batches: Batches, size: int):
        self.model, self.samples = model, samples
        ids_m = torch.cat(batches.shards)
        self.ids_B = ids_m[torch.arange(size) * len(ids_m) // size]
        self.inputs_B = samples.plain(self.ids_B)[0].clone(memory_format=torch.contiguous_format)
        self.network = set_mode(copy.deepcopy(model), train=True)
        if samples.dtype == torch.float64:
            self.network.double()
        for layer in list_shared_norms(self.network).values():
            vars(layer)["momentum"] = SLOW_MOMENTUM
        generator = torch.Generator().manual_seed(0)
        trained = {name: tensor for name, tensor in self.network.named_parameters() if tensor.requires_grad}
        for parameter in trained.values():
            if not parameter.any():  # a layer that starts at zero would hide all before it
                nn.init.normal_(parameter, std=SMALL_WEIGHT, generator=generator)

        self.outputs_BC = self.run_network()
        self.slopes_BC = torch.randn(self.outputs_BC.shape, generator=generator)
        self.leaves = list(list_leaves(self.outputs_BC))
        loss = (self.outputs_BC * self.slopes_BC).sum()
        gradients = torch.autograd.grad(loss, list(trained.values()), materialize_grads=True)
        self.gradients = dict(zip(trained, gradients, strict=True))

    def run_network(self) -> Tensor:
        """Return the outputs of the copy. Its dropout draws what that of the workers draws."""
        with drawn_by(torch.tensor([0]), len(self.ids_B)):
            outputs_BC: Tensor = self.network(self.inputs_B)
        return outputs_BC

    def run_workers(self, engine: Engine) -> tuple[Tensor, list[Tensor], dict[str, Tensor]]:
        """Return the first worker's outputs, its gradients, and the buffers that its pass leaves."""
        n, B = 2 if engine.batched else 1, len(self.ids_B)
        start_1D = engine.rows([self.model], self.samples.dtype)
        for entry in engine.layout.parameters:
            entry.view(start_1D[0]).copy_(self.network.get_parameter(entry.name).detach())
        fleet = Fleet(engine, start_1D, self.samples, Batches([self.ids_B] * n, B, seed=0))
        inputs_nB = torch.stack([self.inputs_B] * n)
        if inputs_nB.dim() == 5 and any(entry.channels_last for entry in engine.layout.parameters):
            inputs_nB = inputs_nB.movedim(2, -1).contiguous().movedim(-1, 2)
        batch = Batch(
            inputs_nB, torch.stack([self.slopes_BC] * n), torch.ones(n, B), torch.full([n], B), self.ids_B.expand(n, B),
            keys=torch.zeros(n, dtype=torch.int64), worker_weights=start_1D.new_ones(n),
        )  # fmt: skip
        outputs = []

        def make_pass(piece: Batch) -> Gradients:  # not the step itself, which a researcher may have changed
            parameters = engine.leaves(fleet.rows_RD)
            outputs_nBC, backward = fleet.forward(parameters, fleet.rows_RD, piece)
            outputs.append(outputs_nBC[0].detach())
            return Gradients(parameters, backward((outputs_nBC * piece.targets).sum()), torch.zeros(n))

        gradients = add_passes(engine, make_pass, fleet.rows_RD, batch).gradients
        buffers = {entry.name: entry.view(fleet.rows_RD[0]) for entry in engine.layout.buffers}
        return torch.cat(outputs), [gradient[0] if engine.batched else gradient for gradient in gradients], buffers

    def find_difference(self, outputs_BC: Tensor, gradients: list[Tensor]) -> str | None:
        """Return what differs from the plain pass by more than rounding, or None."""
        if (outputs_BC - self.outputs_BC).norm() > OUTPUT_ERROR * self.outputs_BC.norm():
            return "other outputs"
        least = SMALL_GRADIENT * torch.stack([gradient.norm() for gradient in self.gradients.values()]).norm()
        for (name, plain), gradient in zip(self.gradients.items(), gradients, strict=True):
            if (gradient - plain).norm() > GRADIENT_ERROR * max(plain.norm(), least):
                return f"another gradient of {name}"
        return None

    @torch.no_grad()
    def find_other_statistics(self, buffers: dict[str, Tensor]) -> str | None:
        """Return a layer whose shared statistics are not those of the batch, or None.

        Whatever momentum a layer has, the statistics of a batch are those that a pass on this batch does not move."""
        layers = list_shared_norms(self.network)
        if not layers:
            return None
        start, moved = read_statistics(self.model), read_statistics(self.network)
        for name, layer in layers.items():
            for kind in ("running_mean", "running_var"):
                layer.get_buffer(kind).copy_(buffers[f"{name}.{kind}"])
        shared = read_statistics(self.network)
        self.run_network()
        for name, after_2K in read_statistics(self.network).items():
            allowed = STATISTICS_ERROR * (moved[name] - start[name]).norm() + ROUNDING * after_2K.norm()
            if (after_2K - shared[name]).norm() > allowed:
                return name
        return None

    def find_bypassed_parameter(self) -> str | None:
        """Return a parameter in whose place the copy has used that of the original network, or None."""
        own = {id(parameter) for parameter in self.network.parameters()}
        unused = [name for name, gradient in self.gradients.items() if not gradient.any()]
        for leaf in self.leaves:
            for name in unused:
                if id(leaf) not in own and torch.equal(leaf, self.model.get_parameter(name)):
                    return name
        return None


def list_leaves(outputs: Tensor) -> Iterator[Tensor]:
    """Yield the tensors that a backward pass from these outputs would reach."""
    unvisited: list[Any] = [outputs.grad_fn]
    seen = {None}
    while unvisited:
        node = unvisited.pop()
        if node not in seen:
            seen.add(node)
            unvisited += [earlier for earlier, _ in node.next_functions]
            if hasattr(node, "variable"):
                yield node.variable


def read_statistics(model: nn.Module) -> dict[str, Tensor]:
    """Return the means and the variances [2, K] of each layer that shares them."""
    return {
        name: torch.stack([layer.get_buffer("running_mean"), layer.get_buffer("running_var")])
        for name, layer in list_shared_norms(model).items()
    }


def make_trial_engine(model: nn.Module, engine: str, channels_last: bool, batch_parts: int, winograd: bool) -> Engine:
    """Return an engine for the CPU that makes the pass of a run with these settings."""
    return Engine(model, RowLayout(model, channels_last), engine, parts=batch_parts, winograd=winograd)


@torch.enable_grad()
def check_plain_training(name: str, model: nn.Module, samples: Samples, batches: Batches) -> None:
    """Refuse a network that the workers would train differently from PyTorch, even without any speed-up."""
    for key, parameter in model.named_parameters():
        if parameter._backward_hooks or parameter._post_accumulate_grad_hooks:  # which may spare the tried batch
            raise UsageError(
                f"{name}: the parameter {key} has a hook on its gradient, which the workers' steps would not call: "
                "register it on a tensor in the forward pass, as on self.weight * 1."
            )
    try:
        plain = PlainPass(model, samples, batches, FEW)
        outputs_BC, gradients, buffers = plain.run_workers(make_trial_engine(model, **NO_SPEED_UPS))
    except RuntimeError as error:
        if "meta" in str(error) or "checkpoint" in str(error):  # PyTorch has no types for these errors
            raise UsageError(f"{name} {CHECKPOINTED}.") from error
        raise UsageError(f"{name} fails in a training step: {in_short(error)}") from error
    if bypassed := plain.find_bypassed_parameter():
        raise UsageError(
            f"{name} reaches {bypassed} through a function that it has stored, such as a lambda, so the workers' "
            "copies would not train it: call the layer in a method."
        )
    remedy = "use --batch_norm local" if list_shared_norms(model) else "keep its state in parameters and buffers"
    if difference := plain.find_difference(outputs_BC, gradients):
        raise UsageError(f"{name} has {difference} in a worker's step than in plain PyTorch: {remedy}.")
    if layer := plain.find_other_statistics(buffers):
        raise UsageError(f"{name}: the layer {layer} updates its statistics in a way that cannot be shared: {remedy}.")


@torch.enable_grad()
def choose_safe_speed_ups(
    name: str, model: nn.Module, samples: Samples, batches: Batches, execution: Execution
) -> dict[str, Any]:
    """Return the execution's settings of speed, without the speed-ups that would change this network."""
    size = FEW
    if execution.winograd:  # which leaves small batches to the direct convolution
        size = max(FEW, min(batches.width, execution.largest_pass or batches.width))
    plain = PlainPass(model, samples, batches, size)

    def find_difference(settings: dict[str, Any]) -> str | None:
        try:
            outputs_BC, gradients, _ = plain.run_workers(make_trial_engine(model, **settings))
        except (RuntimeError, ValueError, AssertionError) as error:
            return f"an error ({in_short(error)})"
        return plain.find_difference(outputs_BC, gradients)

    wanted = {field: getattr(execution, field) for field in NO_SPEED_UPS}
    if find_difference(wanted) is None:
        return wanted
    kept = NO_SPEED_UPS
    for field, value in wanted.items():
        if value != kept[field] and (difference := find_difference(kept | {field: value})):
            flag = f"--{field}" if value is True else f"--{field} {value}"
            warnings.warn(f"{name} trains without the speed-up {flag}, which gives {difference}", stacklevel=2)
        else:
            kept = kept | {field: value}
    return kept
