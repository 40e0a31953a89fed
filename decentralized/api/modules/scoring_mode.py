"""Put a program's module into the state in which it predicts and can be scored, and back afterwards."""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Callable, Iterator, Sequence

import torch
from torch import Tensor, nn
from torch.nn.modules.batchnorm import _BatchNorm

from decentralized.attribution.layer_gradients import list_trained
from decentralized.utils.process.progress import say


@contextlib.contextmanager
def enter_evaluation(model: nn.Module) -> Iterator[None]:
    """Evaluate a module in the block, and then give each of its parts its former mode."""
    modes = {module: module.training for module in model.modules()}
    has_cudnn = torch.backends.cudnn.enabled
    if any(isinstance(module, nn.RNNBase) for module in modes):  # cuDNN differentiates them only in training mode
        torch.backends.cudnn.enabled = False
    try:
        model.eval()
        yield
    finally:
        torch.backends.cudnn.enabled = has_cudnn
        model.train(modes[model])
        for module, is_training in modes.items():
            module.training = is_training


@contextlib.contextmanager
def expose_layers(model: nn.Module) -> Iterator[None]:
    """Unfreeze the scored weights, and run compiled parts as they are written."""
    with contextlib.ExitStack() as undo:
        if "torch._dynamo" in sys.modules:  # or nothing is compiled, and the import takes seconds
            undo.enter_context(torch.compiler.set_stance("force_eager"))
        for parameter in list_scored(model):
            if not parameter.requires_grad and parameter.is_floating_point() and not parameter.is_inference():
                parameter.requires_grad_(True)
                undo.callback(parameter.requires_grad_, False)
        yield


def list_scored(model: nn.Module) -> list[nn.Parameter]:
    """Return the trained parameters. A loaded adapter is frozen, even beside a trainable head."""
    adapters: set[str] = set()
    for module in model.modules():
        if isinstance(getattr(module, "lora_A", None), nn.ModuleDict):  # a layer of peft
            adapters.update(getattr(module, "active_adapters", ()))
    parameters = list_trained(model)
    for name, parameter in parameters.items():
        if "lora_" in name and parameter.requires_grad:  # the program has chosen what this adapter trains
            adapters -= set(name.split("."))
    for name, parameter in model.named_parameters():
        if ("lora_" in name or "modules_to_save" in name) and not adapters.isdisjoint(name.split(".")):
            parameters[name] = parameter
    return list(parameters.values())


@contextlib.contextmanager
def lend_statistics(model: nn.Module, predict: Callable[[Tensor], object], batches: Sequence[Tensor]) -> Iterator[None]:
    """Give each BatchNorm without running statistics those of these batches of training samples."""
    layers = [layer for layer in model.modules() if isinstance(layer, _BatchNorm) and layer.running_mean is None]
    with contextlib.ExitStack() as undo:
        for layer in layers:
            for name in ("running_mean", "running_var", "track_running_stats", "momentum"):
                undo.callback(setattr, layer, name, getattr(layer, name))
            like = layer.weight if layer.affine else next(model.parameters())
            layer.running_mean = like.new_zeros(layer.num_features)
            layer.running_var = like.new_ones(layer.num_features)
            layer.track_running_stats = True
        if layers:
            say("BatchNorm has no running statistics, so it gets those of the training samples")
            average_statistics(layers, predict, batches)
        yield


@torch.no_grad()
def average_statistics(
    layers: Sequence[_BatchNorm], predict: Callable[[Tensor], object], batches: Sequence[Tensor]
) -> None:
    """Set the running statistics of these layers to their means over the batches."""
    for count, batch in enumerate(batches, 1):
        for layer in layers:
            layer.train().momentum = 1 / count
        predict(batch)
    for layer in layers:
        layer.eval()
