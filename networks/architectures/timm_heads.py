"""Let every network of timm end in one linear layer, which IF, fine-tuning and ``--trainable head`` need.

Some end in a 1x1 convolution of pooled features (DLA), and others average two heads (distilled DeiT). These layers are
removed, and one linear layer reads their inputs side by side. It can compute all that they could, so a checkpoint of
timm keeps its predictions. timm's ``num_classes=0`` would not allow that: it averages the two tokens of DeiT.

Legend: B batch, F features, K outputs.
"""

from __future__ import annotations

import importlib
from collections.abc import Mapping, Sequence
from typing import Any

import torch
from torch import Tensor, nn

ATTACHED = "linear_head"


def list_head_names(classifier: str | Sequence[str] | None) -> list[str]:
    """Return the entry ``classifier`` of timm's settings as a list."""
    return [classifier] if isinstance(classifier, str) else list(classifier or ())


def find_heads(model: Any) -> dict[str, nn.Linear | nn.Conv2d]:
    """Return the layers that compute the outputs of a network of timm, by name."""
    names = list_head_names(model.pretrained_cfg.get("classifier"))
    layers = model.named_modules()
    return {name: layer for name, layer in layers if name in names and isinstance(layer, nn.Linear | nn.Conv2d)}


def has_unusual_head(model: nn.Module) -> bool:
    """Return whether a network has several heads, or a convolutional one."""
    heads = find_heads(model).values()
    return len(heads) > 1 or any(isinstance(layer, nn.Conv2d) for layer in heads)


def attach_head(model: Any, num_outputs: int) -> None:
    """Replace the heads of a network with one new linear layer. Hooks do that, so other tensors keep timm's names."""
    widths = {name: layer.weight.shape[1] for name, layer in find_heads(model).items()}
    F = sum(widths.values())
    start = 0
    for name, width in widths.items():
        # Where the network averaged the outputs of its heads, it now joins their padded inputs.
        padding = nn.ConstantPad1d((start, F - start - width), 0.0)
        model.set_submodule(name, padding if width < F else nn.Identity())
        start += width
    model.replaced_heads = list(widths)
    model.add_module(ATTACHED, nn.Linear(F, num_outputs))
    model.register_forward_hook(apply_head)
    model.register_load_state_dict_pre_hook(merge_heads)


def apply_head(model: nn.Module, _: object, features_BF: Tensor) -> Tensor:
    """Return the outputs [B, K] of the attached layer."""
    return model.get_submodule(ATTACHED)(features_BF)


def is_mergeable(names: Sequence[str]) -> bool:
    """Return whether the outputs are the mean of these heads. EfficientViM weights its four heads, and VOLO adds the
    maximum of an auxiliary one."""
    return 0 < len(names) < 4 and "aux_head" not in names


def merge_heads(model: nn.Module, state: dict[str, Tensor], prefix: str = "", *_: object) -> None:
    """Turn timm's own heads in a state into the layer that :func:`attach_head` has given the network, in place."""
    names = getattr(model, "replaced_heads", [])
    weights = [f"{prefix}{name}.weight" for name in names]
    biases = [f"{prefix}{name}.bias" for name in names]
    if not is_mergeable(names) or not all(key in state for key in weights + biases):
        return
    if len({state[key].shape for key in biases}) > 1:  # a user has replaced only one of them
        return
    state[f"{prefix}{ATTACHED}.weight"] = torch.cat([state.pop(key).flatten(1) for key in weights], dim=1)
    state[f"{prefix}{ATTACHED}.bias"] = torch.stack([state.pop(key) for key in biases]).mean(0)


def has_timm_head(state: Mapping[str, Tensor], network: str, num_outputs: int) -> bool:
    """Return whether a checkpoint of this network has a head for so many outputs, under the prefix of any wrapper."""

    def has_layer(name: str) -> bool:
        return any(f".{key}".endswith(f".{name}.weight") and len(state[key]) == num_outputs for key in state)

    settings = importlib.import_module("timm").get_pretrained_cfg(network)
    names = list_head_names(settings and settings.classifier)
    return has_layer(ATTACHED) or (is_mergeable(names) and all(map(has_layer, names)))
