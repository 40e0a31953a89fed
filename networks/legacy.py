"""Networks as older formats initialized and described them."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import torch
from torch import nn

from decentralized.utils.files import parse_json


def initialize_as_pytorch(model: nn.Module, seed: int) -> None:
    """Give all layers the weights that they have without an initialization of the network's own."""
    with torch.random.fork_rng(devices=[]):
        torch.default_generator.manual_seed(seed)
        for layer in model.modules():
            if reset := getattr(layer, "reset_parameters", None):
                reset()


def read_description(said: Mapping[str, str]) -> dict[str, Any]:
    """Return the metadata of a model file of any format under today's names."""
    if "network" in said:
        metadata = parse_json(said["network"])
    else:  # of format 1
        metadata = {key: parse_json(value) if key != "model" else value for key, value in said.items()}
    older = {"num_outputs": "num_classes", "input_shape": "image_shape"}
    return {key: metadata.get(old) for key, old in older.items()} | metadata
