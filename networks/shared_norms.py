"""Mark the layers of BatchNorm whose statistics the workers share (workers/engines/shared_statistics.py)."""

from __future__ import annotations

import copy

from torch import nn

from decentralized.networks.architectures.cnn import Whitening
from decentralized.networks.frozen_parts import list_batch_norms, set_mode


def share_statistics(model: nn.Module, backward_share: float) -> None:
    """Mark every BatchNorm that updates its statistics in training, with its share of the backward term."""
    if not list_batch_norms(model):
        return
    for name, layer in list_batch_norms(set_mode(copy.deepcopy(model), train=True)).items():
        if layer.training and layer.momentum:
            vars(model.get_submodule(name))["backward_share"] = backward_share


def skip_whitening(model: nn.Module) -> None:
    """End the backward pass after the whitening of a quick network. Nothing learns in it, or before it."""
    if isinstance(model, nn.Sequential) and isinstance(model[0], Whitening):
        vars(model[0].norm)["is_skipped_backward"] = True


def list_shared_norms(model: nn.Module) -> dict[str, nn.Module]:
    """Return the marked layers by name."""
    return {name: layer for name, layer in model.named_modules() if "backward_share" in vars(layer)}
