"""Frozen parts of a network, which all workers share.

A parameter that is not trained is the same for everybody, so it is neither in workers' rows nor in checkpoints and
messages. A module none of whose parameters is trained stays in evaluation mode: its BatchNorm does not follow the data
of a worker, and its dropout draws nothing.
"""

from __future__ import annotations

from torch import Tensor, nn


def share_frozen_parts(model: nn.Module) -> nn.Module:
    """Have all workers share what is frozen in a network; return the network."""
    model.shares_frozen = True  # type: ignore[assignment]
    return model


def list_shared_tensors(model: nn.Module, duplicates: bool = True) -> dict[str, Tensor]:
    """Return the floating-point tensors that workers share, by all their names, or by one."""
    if not getattr(model, "shares_frozen", False):
        return {}
    parameters = model.named_parameters(remove_duplicate=not duplicates)
    shared = {name: parameter.detach() for name, parameter in parameters if not parameter.requires_grad}
    inside = {id(buffer) for module in list_frozen_modules(model) for buffer in module.buffers()}
    buffers = model.named_buffers(remove_duplicate=not duplicates)
    return shared | {name: b for name, b in buffers if id(b) in inside and b.is_floating_point()}


def list_frozen_modules(model: nn.Module) -> list[nn.Module]:
    """Return the modules that have parameters, none of which is trained."""
    found = []
    for module in model.modules():
        trained = [parameter.requires_grad for parameter in module.parameters()]
        if trained and not any(trained):
            found.append(module)
    return found


def set_mode(model: nn.Module, train: bool) -> nn.Module:
    """Set a network to training or evaluation, but leave shared parts in evaluation; return the network."""
    model.train(train)
    if train and getattr(model, "shares_frozen", False):
        for module in list_frozen_modules(model):
            module.eval()
    return model
