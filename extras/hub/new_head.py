"""Prepare the new head of a hub's image network for a fine-tuning.

Legend: B batch.
"""

from __future__ import annotations

import copy
import math
import warnings
from typing import Any

import torch
from torch import Tensor, nn

from decentralized.networks.frozen_parts import set_mode
from decentralized.networks.trial_pass import find_head
from decentralized.utils.config.network_kinds import HUB_ADAM_GAIN, HUB_FEATURE_LENGTH


@torch.no_grad()
def start_new_head(model: Any, optimizer: str, inputs_B: Tensor) -> None:
    """Start the new head of a hub's image network at zero, so that no random gradient reaches its published layers.

    These bear only a tiny rate. So their last LayerNorm enlarges the features, and the head learns faster than they."""
    if not getattr(model, "has_new_head", False):
        return
    for parameter in find_head(model)[1].parameters():
        nn.init.zeros_(parameter)

    # Noise gives features about as long as photographs do, and all owners have the same.
    noise = torch.randn(1, inputs_B.shape[1], 32, 32, generator=torch.Generator().manual_seed(0)).to(inputs_B)
    length = measure_feature_length(model, noise)
    gain = max(1, round(HUB_FEATURE_LENGTH / max(length, 1))) * (HUB_ADAM_GAIN if optimizer in ("adam", "adamw") else 1)
    norms = [layer for layer in model.modules() if isinstance(layer, nn.LayerNorm)]
    norm = norms[-1] if norms else nn.Identity()
    published = copy.deepcopy(norm.state_dict())
    norm.load_state_dict({name: gain * tensor for name, tensor in published.items()})
    if not math.isclose(measure_feature_length(model, noise), gain * length, rel_tol=0.01):
        norm.load_state_dict(published)
        warnings.warn("at a small --lr, this network's head learns slowly: try --trainable head", stacklevel=2)


@torch.no_grad()
def measure_feature_length(model: nn.Module, image_1: Tensor) -> float:
    """Return the Euclidean length of what the head gets for an image, in evaluation mode."""
    features = []
    was_training = model.training
    with find_head(model)[1].register_forward_pre_hook(lambda _, inputs: features.append(inputs[0])):
        set_mode(model, train=False)(image_1)
    set_mode(model, train=was_training)
    return float(features[0].norm())
