"""Give each worker a start of its own under ``--init per_worker``, also where the network is always built alike.

A module that a program has passed has drawn its weights already. The other workers get them in a random order. Unlike
``reset_parameters``, that keeps the scale of the program's own initialization, and reaches every kind of layer.
"""

from __future__ import annotations

import copy
from collections.abc import Sequence

import torch
from torch import nn

from decentralized.training.core.start_model import find_start
from decentralized.utils.args import Config
from decentralized.utils.errors import UsageError


def separate_starts(config: Config, models: list[nn.Module], seeds: Sequence[int]) -> list[nn.Module]:
    """Return the workers' networks with different weights. Raise :class:`UsageError` if these cannot differ."""
    first = models[0]
    if not has_same_start(first, models[1]):
        return models
    if config.weights or config.pretrained or find_start(config) is not None:
        raise UsageError("--init per_worker cannot act, because all workers start from trained weights: remove it.")
    others = [shuffle_weights(copy.deepcopy(first), seed) for seed in seeds[1:]]
    if all(has_same_start(first, other) for other in others):
        raise UsageError(f"--init per_worker cannot act, because {config.model} starts from constants: remove it.")
    return [first, *others]


def has_same_start(first: nn.Module, other: nn.Module) -> bool:
    """Tell whether two networks agree in all parameters that the first one trains."""
    pairs = zip(first.parameters(), other.parameters(), strict=True)
    return all(torch.equal(ours, theirs) for ours, theirs in pairs if ours.requires_grad)


@torch.no_grad()
def shuffle_weights(model: nn.Module, seed: int) -> nn.Module:
    """Shuffle the numbers within each trainable tensor, and return the network. Zeros, as of padding, stay in place."""
    generator = torch.Generator().manual_seed(seed)
    for parameter in model.parameters():
        if parameter.requires_grad:
            is_drawn = parameter != 0
            drawn = parameter[is_drawn]
            parameter[is_drawn] = drawn[torch.randperm(len(drawn), generator=generator)]
    return model
