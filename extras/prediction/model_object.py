"""A trained model as a module of PyTorch, which takes inputs as people have them.

Legend: B samples, C outputs.
"""

from __future__ import annotations

import dataclasses
import warnings
from collections.abc import Mapping
from typing import Any

import torch
from torch import Tensor, nn

from decentralized.data.core.kinds import Images, SampleKind, describe_samples
from decentralized.extras.tables.columns.encoding import encode_given
from decentralized.networks.trial_pass import find_head, has_head
from decentralized.training.core.meaning import IN_STATE, Meaning, decode_meaning
from decentralized.training.prediction.trained_model import TrainedModel, avoid_fused_attention


class Model(nn.Module):
    """Wrap a run's network, so that it takes raw inputs.

    Raw inputs are images, sequences or rows of numbers in the scale of the training data, or tokens. The model is an
    ordinary ``nn.Module``: you can compute gradients, train it further and save it. Its ``state_dict`` also holds the
    scaling of the inputs, the columns, and the names of the outputs.
    """

    mean: Tensor
    std: Tensor
    reading: Mapping[str, Any]
    blueprint: Mapping[str, Any]
    layers: str  # of the network that the blueprint builds

    def __init__(self, trained: TrainedModel):
        super().__init__()
        self.network = trained.network
        samples = trained.samples
        for name, value in (("mean", trained.mean_C), ("std", trained.std_C)):
            self.register_buffer(name, (value[:, None, None] if isinstance(samples, Images) else value).clone())
        self._take_meaning(trained.meaning)
        self.blueprint, self.layers = trained.blueprint, repr(trained.network)

    def _take_meaning(self, meaning: Meaning) -> None:
        self.input_shape = meaning.input_shape
        self.low, self.high = Images(meaning.input_shape, meaning.reading).pixel_range
        self.task, self.reading = meaning.task, meaning.reading

    def forward(self, inputs: Tensor) -> Tensor:
        """Return the outputs [B, C]: logits for classes and multi-label targets, or regression predictions in the unit
        of the data."""
        with avoid_fused_attention():
            outputs = self.network(self.normalize(inputs))
        return self.task.predicted(outputs) if self.task.kind == "regression" else outputs

    def normalize(self, inputs: Tensor) -> Tensor:
        """Return raw inputs scaled as the network expects them."""
        inputs = encode_given(inputs, self.reading)
        normalized = self.samples.normalize(inputs, self.mean.flatten(), self.std.flatten())
        return normalized.to(self.dtype) if normalized.is_floating_point() else normalized

    @property
    def dtype(self) -> torch.dtype:
        """Return the floating-point type of the parameters."""
        return next(self.network.parameters()).dtype

    @property
    def samples(self) -> SampleKind:
        """Return a description of the samples that the model takes."""
        pixels = {"range": [self.low, self.high]} if (self.low, self.high) != (0.0, 1.0) else {}
        return describe_samples(self.input_shape, {**self.reading, **pixels})

    @property
    def meaning(self) -> Meaning:
        """Return everything that the model knows apart from its weights: scaling, task, columns and architecture.

        The architecture is left out if you have replaced layers.
        """
        mean_C, std_C = (value.flatten().float().cpu() for value in (self.mean, self.std))
        blueprint = self.blueprint if repr(self.network) == self.layers else {}
        return Meaning(self.input_shape, mean_C, std_C, self.task, self.samples.reading, blueprint)

    def get_extra_state(self) -> Tensor:
        """Return :attr:`meaning` as a tensor, which PyTorch puts into the ``state_dict``."""
        return self.meaning.encode().to(self.mean.device)

    def set_extra_state(self, state: Tensor) -> None:
        """Restore the columns and output names from a ``state_dict``. The scaling is restored with the buffers."""
        meaning = decode_meaning(self.mean, self.std, state)
        if meaning is None:
            warnings.warn("the classes and columns of the state_dict do not fit: the model keeps its own", stacklevel=2)
        elif meaning.task.num_outputs == self.task.num_outputs:
            self._take_meaning(meaning)

    def _load_from_state_dict(self, state_dict: dict[str, Any], prefix: str, *others: Any) -> None:
        """Also load the state dicts of older versions, which hold the network alone. Without a last layer, the outputs
        keep their meaning."""
        for key in IN_STATE:
            if prefix + key not in state_dict:
                state_dict[prefix + key] = self.get_extra_state() if key == IN_STATE[-1] else getattr(self, key)
        head = f"{prefix}network.{find_head(self.network)[0] if has_head(self.network) else ''}".removesuffix(".")
        if not any(key.startswith(f"{head}.") for key in state_dict):
            meaning = decode_meaning(self.mean, self.std, state_dict[prefix + IN_STATE[-1]]) or self.meaning
            reading = {**meaning.reading, "labels": self.reading.get("labels")}
            state_dict[prefix + IN_STATE[-1]] = dataclasses.replace(meaning, task=self.task, reading=reading).encode()
        super()._load_from_state_dict(state_dict, prefix, *others)
