"""A trained network that takes inputs as people have them: it normalizes them itself.

Legend: B samples, C channels, H height, W width, T steps, F features.
"""

from __future__ import annotations

import torch
from torch import Tensor, nn

from decentralized.api.user_data import arrange_channels
from decentralized.data.core.transforms import standardize
from decentralized.training.prediction.trained_model import TrainedModel


class Model(nn.Module):
    """The network of a run for raw inputs: images, sequences or rows of numbers in the scale of the run's data, or
    tokens. It is a module like others: it has gradients, can be trained further, and can be saved."""

    mean: Tensor
    std: Tensor

    def __init__(self, trained: TrainedModel):
        super().__init__()
        self.network, self.input_shape = trained.network, trained.input_shape
        low, high = trained.reading.get("range") or (0.0, 1.0)
        self.low, self.high = float(low), float(high)  # of pixels that are not bytes
        images = len(self.input_shape) == 3
        for name, value in (("mean", trained.mean_C), ("std", trained.std_C)):
            self.register_buffer(name, value[:, None, None] if images else value, persistent=False)
        self.task = trained.task

    def forward(self, inputs: Tensor) -> Tensor:
        """Return the outputs [B, C]: of classes and findings their logits, of a regression values in its unit."""
        outputs = self.network(self.normalize(inputs))
        return self.task.predicted(outputs) if self.task.kind == "regression" else outputs

    def normalize(self, inputs: Tensor) -> Tensor:
        """Return raw inputs as the network takes them."""
        if len(self.input_shape) == 1:
            return inputs.long()
        if len(self.input_shape) == 3:
            images = arrange_channels(inputs)
            scaled = images / 255 if images.dtype == torch.uint8 else (images - self.low) / (self.high - self.low)
            return ((scaled - self.mean) / self.std).to(self.dtype)
        sequences = inputs[:, None] if inputs.dim() == 2 else inputs
        return standardize(sequences, self.mean, self.std).to(self.dtype)

    @property
    def dtype(self) -> torch.dtype:
        """The floating point type of the parameters."""
        return next(self.network.parameters()).dtype
