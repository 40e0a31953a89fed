"""Give the samples of a run the loss that ``--loss`` names."""

from __future__ import annotations

import dataclasses

import torch
from torch import nn

from decentralized.data.core.batches import Samples
from decentralized.extras.own_loss import check_private_loss, replace_loss
from decentralized.utils.args import Config
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import LOSSES, knows, load
from decentralized.utils.user_code import short


def apply_loss(config: Config, model: nn.Module, samples: Samples, test_samples: Samples) -> tuple[Samples, Samples]:
    """Return the samples with the loss of the run. Raise UsageError where it is not here, or does not fit."""
    assert config.loss
    if not knows(LOSSES, config.loss):
        raise UsageError(
            f"the loss {config.loss} was passed as a Python object: open the run with dl.open(folder, loss=...)."
        )
    name, targets_n = short(config.loss), torch.cat([samples.targets_n, test_samples.targets_n])
    own_shape = getattr(model, "own_output_shape", (samples.task.num_outputs,))
    task = replace_loss(samples.task, name, load(LOSSES, config.loss, "loss"), own_shape, targets_n)
    if config.dp_noise is not None:
        check_private_loss(task, name, targets_n)
    return dataclasses.replace(samples, task=task), dataclasses.replace(test_samples, task=task)
