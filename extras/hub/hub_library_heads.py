"""Networks of the Hugging Face hub with the head that transformers gives them, images that are only resized, and a new
token around the texts of language models. Stored models ask for them by ``library_head`` (networks/model_upgrade.py).
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import torch
from torch import nn

from decentralized.extras.hub.hub_files import ask_hub
from decentralized.extras.hub.hub_settings import (
    check_length,
    check_tokens,
    list_tokens,
    read_image_size,
    read_text_ends,
)
from decentralized.extras.hub.hub_wrappers import ImageClassifier, LanguageModel, TextClassifier, freeze_unused
from decentralized.utils.errors import UsageError


def list_library_builders(transformers: Any, name: str, config: Any) -> dict[str, Callable[..., nn.Module]]:
    """Return the functions that make a network for 'images', 'texts' and 'language'."""

    def create(kind: Any, pretrained: bool, **options: Any) -> Any:
        if pretrained:
            options |= {"ignore_mismatched_sizes": True, "output_loading_info": True}
            network, found = ask_hub(name, lambda: kind.from_pretrained(name, **options))
            network.has_new_head = bool(found["missing_keys"] or found["mismatched_keys"])
        else:
            settings = ask_hub(name, lambda: transformers.AutoConfig.from_pretrained(name, **options))
            network = ask_hub(name, lambda: kind.from_config(settings))
        return network.float()

    def build_image_classifier(num_outputs: int, shape: tuple[int, ...], pretrained: bool = False) -> nn.Module:
        if shape[0] not in (1, 3):
            raise UsageError(f"hf:{name} takes images with 1 or 3 channels, not {shape[0]}.")
        network = create(transformers.AutoModelForImageClassification, pretrained, num_labels=num_outputs)
        size, pixels = read_image_size(ask_hub(name, lambda: transformers.AutoImageProcessor.from_pretrained(name)))
        if shape[0] == 1:
            pixels = ((sum(pixels[0]) / len(pixels[0]),), (sum(pixels[1]) / len(pixels[1]),))
        classifier = ImageClassifier(network, size, pixels)
        classifier.has_new_head = getattr(network, "has_new_head", False)  # type: ignore[assignment]
        return freeze_unused(classifier, torch.zeros(1, *shape))

    def build_text_classifier(
        num_outputs: int, shape: tuple[int], vocabulary: int, pretrained: bool = False
    ) -> nn.Module:
        before, after = read_text_ends(name)
        check_tokens(name, config, vocabulary - 1, shape[0] + len(before) + len(after))
        network = create(transformers.AutoModelForSequenceClassification, pretrained, num_labels=num_outputs)
        check_length(name, network, shape[0], len(before) + len(after))
        classifier = TextClassifier(network, vocabulary, before, after)
        classifier.has_new_head = getattr(network, "has_new_head", False)  # type: ignore[assignment]
        return freeze_unused(classifier, torch.zeros(1, *shape, dtype=torch.int64))

    def build_language_model(
        num_outputs: int, shape: tuple[int], vocabulary: int, pretrained: bool = False
    ) -> nn.Module:
        check_tokens(name, config, vocabulary - 1, shape[0])
        network = create(transformers.AutoModelForCausalLM, pretrained)
        network.resize_token_embeddings(vocabulary, mean_resizing=False)
        if (ends := list_tokens(config, "eos_token_id")) and ends[0] < vocabulary - 1:
            with torch.no_grad():  # the token around texts begins as the network's own
                for embedding in (network.get_input_embeddings(), network.get_output_embeddings()):
                    embedding.weight[-1] = embedding.weight[ends[0]]
        return LanguageModel(network)

    return {"images": build_image_classifier, "texts": build_text_classifier, "language": build_language_model}
