"""Give a last layer to the image encoders of transformers that lack one, such as CLIP, SigLIP and DINOv3.

The classifiers that transformers has for CLIP and SigLIP average the patches, and skip the trained pooling. So the new
layer reads the pooled output of the bare encoder.

Legend: B batch, F features, K outputs.
"""

from __future__ import annotations

import importlib
from typing import Any

import torch
from torch import Tensor, nn

from decentralized.extras.hub.hub_wrappers import ProcessedImageClassifier, make_head


class PooledImageClassifier(ProcessedImageClassifier):
    """An image encoder of transformers, and a linear layer, ``head``, on its pooled output."""

    network: Any

    def __init__(self, network: nn.Module, num_outputs: int, **settings: Any):
        super().__init__(network.eval(), **settings)
        with torch.no_grad():
            features_1F = self.encode_images(torch.zeros(1, self.processor.channels, *self.processor.size))
        self.head = make_head(features_1F.shape[1], num_outputs)

    def encode_images(self, images: Tensor) -> Tensor:
        """Return the features [B, F]. Raise ValueError if the network does not pool them."""
        outputs = self.network(pixel_values=self.processor.prepare_images(images))
        if getattr(outputs, "pooler_output", None) is None:
            raise ValueError("it gives no pooled features")
        return outputs.pooler_output.flatten(1)

    def forward(self, images: Tensor) -> Tensor:
        """Return the logits [B, K]."""
        return self.head(self.encode_images(images))


def read_table(name: str) -> Any:
    """Return the model types for which an Auto class of transformers has a network."""
    return getattr(importlib.import_module("transformers.models.auto.modeling_auto"), f"{name}_MAPPING_NAMES")


def is_dual_encoder(config: Any) -> bool:
    """Return whether a network compares images with texts, and its half for images can be loaded alone."""
    vision = getattr(config, "vision_config", None)
    is_dual = vision is not None and config.model_type in read_table("MODEL_FOR_ZERO_SHOT_IMAGE_CLASSIFICATION")
    return is_dual and getattr(vision, "model_type", None) in read_table("MODEL")


def needs_own_head(config: Any, architecture: str) -> bool:
    """Return whether transformers has no fitting classifier for an image network."""
    if is_dual_encoder(config):
        return not architecture.endswith("ForImageClassification")
    return config.model_type not in read_table("MODEL_FOR_IMAGE_CLASSIFICATION")
