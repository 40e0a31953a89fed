"""A classifier of texts for transformers: an encoder, the pooling of its tokens, and a linear layer.

No class of transformers pools like this, so exports hold a copy of this file, which ``trust_remote_code=True`` loads.

Legend: B batch, T tokens.
"""

from __future__ import annotations

from typing import Any

import torch
from torch import Tensor
from transformers import CONFIG_MAPPING, AutoModel, PretrainedConfig, PreTrainedModel
from transformers.loss.loss_utils import ForSequenceClassificationLoss
from transformers.modeling_outputs import SequenceClassifierOutput

from decentralized.extras.hub.hub_wrappers import PooledClassifier

FILLING = -1  # which no token is


class PooledConfig(PretrainedConfig):
    """``encoder_settings``: the configuration of the encoder; ``pooling`` and ``steps``: see ``PooledClassifier``."""

    model_type = "pooled_classifier"


class PooledForSequenceClassification(PreTrainedModel):
    """The classifier for what a tokenizer returns."""

    config_class = PooledConfig

    def __init__(self, config: Any):
        super().__init__(config)
        settings = config.encoder_settings
        encoder = AutoModel.from_config(CONFIG_MAPPING[settings["model_type"]].from_dict(dict(settings)))
        self.pooled = PooledClassifier(encoder, FILLING + 1, [], [], config.pooling, config.steps, config.num_labels)
        self.post_init()
        ties = {key: to for key, to in encoder.all_tied_weights_keys.items() if not key.startswith("decoder.")}  # of T5
        self.all_tied_weights_keys = {f"pooled.network.{key}": f"pooled.network.{to}" for key, to in ties.items()}

    def forward(
        self, input_ids: Tensor, attention_mask: Tensor | None = None, labels: Tensor | None = None, **_: Any
    ) -> SequenceClassifierOutput:
        """Return the logits [B, outputs] of tokens [B, T], and with ``labels`` the loss."""
        is_read_BT = torch.ones_like(input_ids, dtype=torch.bool) if attention_mask is None else attention_mask.bool()
        if (is_read_BT[:, 1:] > is_read_BT[:, :-1]).any():
            raise ValueError("texts must be padded on the right")
        logits = self.pooled(torch.where(is_read_BT, input_ids, FILLING))
        loss: Any = None if labels is None else ForSequenceClassificationLoss(labels, logits, self.config)
        return SequenceClassifierOutput(loss=loss, logits=logits)
