"""Networks as older formats initialized and described them."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import torch
from torch import nn

from decentralized.utils.files import parse_json
from decentralized.utils.stored.formats import Rules
from decentralized.utils.stored.tensor_files import read_tensor_file


def initialize_as_pytorch(model: nn.Module, seed: int) -> None:
    """Give all layers the weights that they have without an initialization of the network's own."""
    with torch.random.fork_rng(devices=[]):
        torch.default_generator.manual_seed(seed)
        for layer in model.modules():
            if reset := getattr(layer, "reset_parameters", None):
                reset()


@dataclass(frozen=True)
class FollowStem:
    """Give a ResNet or a DenseNet the first layers of the ``state_dict`` that it loads.

    Until format 10, ``load_model`` built the same layers with and without ``pretrained``, so programs load the weights
    of either into the other. ``has_pool``: whether a max-pooling follows the 3x3 convolution at this size of images."""

    has_pool: bool

    def __call__(self, model: nn.Module, state: Mapping[str, torch.Tensor], prefix: str, *_: object) -> None:
        name, pool = ("conv1", "maxpool") if hasattr(model, "conv1") else ("features.conv0", "features.pool0")
        stem: Any = model.get_submodule(name)
        weight = state.get(f"{prefix}{name}.weight")
        if weight is None or {weight.shape[-1], stem.kernel_size[0]} != {3, 7}:
            return
        side = weight.shape[-1]
        stem.weight.data = stem.weight.new_zeros(*stem.weight.shape[:2], side, side)
        stem.kernel_size = side, side
        stem.padding = side // 2, side // 2
        stem.stride = (2, 2) if side == 7 else (1, 1)
        model.set_submodule(pool, nn.MaxPool2d(3, 2, 1) if side == 7 or self.has_pool else nn.Identity())


def note_reset_head(path: Path, metadata: dict[str, Any]) -> dict[str, Any]:
    """Return the metadata of a model file, with an argument that builds one head if the file lacks the second.

    Until format 11, these networks lost their second head under ``pretrained``, and their files do not say so."""
    is_affected = str(metadata["model"]).startswith(("timm:repvit", "timm:iformer"))
    if not is_affected or Rules(metadata["rules"]).has_one_linear_head:
        return metadata
    state, _ = read_tensor_file(path)
    if any(".head_dist." in name for name in state):
        return metadata
    return metadata | {"sizes": metadata.get("sizes", {}) | {"has_reset_head": True}}


def read_description(said: Mapping[str, str]) -> dict[str, Any]:
    """Return the metadata of a model file of any format under today's names."""
    if "network" in said:
        metadata = parse_json(said["network"])
    else:  # of format 1
        metadata = {key: parse_json(value) if key != "model" else value for key, value in said.items()}
    older = {"num_outputs": "num_classes", "input_shape": "image_shape"}
    return {key: metadata.get(old) for key, old in older.items()} | metadata
