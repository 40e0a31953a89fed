"""Let every network of timm end in one linear layer, which IF, fine-tuning and ``--trainable head`` need.

Some end in a 1x1 convolution of pooled features (DLA), and others average two heads (distilled DeiT). These layers are
removed, and one linear layer reads their inputs side by side. It can compute all that they could, so a checkpoint of
timm keeps its predictions. timm's ``num_classes=0`` would not allow that: it averages the two tokens of DeiT.

Legend: B batch, F features, K outputs.
"""

from __future__ import annotations

import importlib
from collections import OrderedDict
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
    """Replace the heads of a network with one new linear layer. Other tensors keep timm's names."""
    widths = {name: layer.weight.shape[1] for name, layer in find_heads(model).items()}
    F = sum(widths.values())
    head = nn.Linear(F, num_outputs)
    model.replaced_heads = list(widths)
    model.register_load_state_dict_pre_hook(merge_heads)
    if len(widths) == 1:  # in the place of the convolution, where timm's own methods look for it
        layers = {"flatten": nn.Flatten(), ATTACHED: head, "unflatten": nn.Unflatten(1, (-1, 1, 1))}
        model.set_submodule(model.replaced_heads[0], nn.Sequential(OrderedDict(layers)))
        return
    start = 0
    for name, width in widths.items():
        # Where the network averaged the outputs of its heads, it now joins their padded inputs.
        model.set_submodule(name, nn.ConstantPad1d((start, F - start - width), 0.0))
        start += width
    model.add_module(ATTACHED, head)
    model.register_forward_hook(apply_head)


def apply_head(model: Any, _: tuple[Tensor], features_BF: Tensor) -> Tensor:
    """Return the outputs [B, K] of the attached layer. TorchScript compiles this if forward has one argument."""
    return model.linear_head(features_BF)


def is_mergeable(names: Sequence[str]) -> bool:
    """Return whether the outputs are the mean of these heads. EfficientViM weights its four heads, and VOLO adds the
    maximum of an auxiliary one."""
    return 0 < len(names) < 4 and "aux_head" not in names


def merge_heads(model: nn.Module, state: dict[str, Tensor], prefix: str = "", *_: object) -> None:
    """Turn timm's own heads in a state into the layer that :func:`attach_head` has given the network, in place."""
    names = getattr(model, "replaced_heads", [])
    if "head.head_dist.l" in names:
        repeat_single_head(state, f"{prefix}head.head.", f"{prefix}head.head_dist.")
    weights = [f"{prefix}{name}.weight" for name in names]
    biases = [f"{prefix}{name}.bias" for name in names]
    if not is_mergeable(names) or not all(key in state for key in weights + biases):
        return
    if len({state[key].shape for key in biases}) > 1:  # a user has replaced only one of them
        return
    place = ATTACHED if len(names) > 1 else f"{names[0]}.{ATTACHED}"
    if place not in dict(model.named_modules()):  # reset_classifier has put timm's head back
        return
    state[f"{prefix}{place}.weight"] = torch.cat([state.pop(key).flatten(1) for key in weights], dim=1)
    state[f"{prefix}{place}.bias"] = torch.stack([state.pop(key) for key in biases]).mean(0)


def repeat_single_head(state: dict[str, Tensor], first: str, second: str) -> None:
    """Complete the state of a RepViT or an iFormer that ``reset_classifier`` has left with one head, in place."""
    if not any(key.startswith(second) for key in state):
        state |= {key.replace(first, second): tensor for key, tensor in state.items() if key.startswith(first)}


def has_timm_head(state: Mapping[str, Tensor], network: str, num_outputs: int) -> bool:
    """Return whether a checkpoint of this network has a head for so many outputs, under the prefix of any wrapper."""

    def has_layer(name: str) -> bool:
        return any(f".{key}".endswith(f".{name}.weight") and len(state[key]) == num_outputs for key in state)

    settings = importlib.import_module("timm").get_pretrained_cfg(network)
    names = list_head_names(settings and settings.classifier)
    return has_layer(ATTACHED) or (is_mergeable(names) and all(map(has_layer, names)))
