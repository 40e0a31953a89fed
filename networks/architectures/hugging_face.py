"""Networks of the Hugging Face hub, or of a folder: ``--model hf:NAME``.

Image classifiers such as ``facebook/dinov2-small`` enlarge images of any size to the pixels that their weights expect,
a batch at a time. Text encoders such as ``distilbert/distilbert-base-uncased`` classify texts, and decoders such as
``distilbert/distilgpt2`` model language, both with their own tokenizer.

Legend: B batch, T tokens, C channels, V vocabulary.
"""

from __future__ import annotations

import importlib
from collections.abc import Callable
from typing import Any

import torch
from torch import Tensor, nn

from decentralized.utils.errors import UsageError
from decentralized.utils.hub import PACKAGES, ask_hub, read_tokenizer

DECODERS = ("LMHeadModel", "ForCausalLM")  # how the names of language models end


class ImageClassifier(nn.Module):
    """A classifier of transformers that takes images [B, C, H, W] of any size and returns logits. ``pixels``: the mean
    and the deviation of each channel that its weights expect."""

    def __init__(self, network: nn.Module, size: tuple[int, int], pixels: tuple[tuple[float, ...], tuple[float, ...]]):
        super().__init__()
        self.network, self.size, self.pixels = network, size, pixels

    def forward(self, images: Tensor) -> Tensor:
        """Return the logits [B, outputs]."""
        if images.shape[-2:] != self.size:
            images = nn.functional.interpolate(images, self.size, mode="bicubic", antialias=True)
        return self.network(pixel_values=images.expand(-1, 3, -1, -1)).logits


class TextClassifier(nn.Module):
    """A classifier of transformers that takes tokens [B, T], filled up with the last one of the vocabulary, and returns
    logits. ``before`` and ``after``: the tokens that the network expects around a text."""

    def __init__(self, network: nn.Module, vocabulary: int, before: list[int], after: list[int]):
        super().__init__()
        self.network, self.filling, self.before, self.after = network, vocabulary - 1, before, after

    def forward(self, tokens_BT: Tensor) -> Tensor:
        """Return the logits [B, outputs]."""
        is_there_BT = tokens_BT != self.filling
        padding = getattr(self.network.config, "pad_token_id", None) or 0
        around = (len(self.before), len(self.after))
        tokens_BT = nn.functional.pad(torch.where(is_there_BT, tokens_BT, padding), around, value=padding)
        place_T = torch.arange(tokens_BT.shape[1], device=tokens_BT.device)
        end_B1 = is_there_BT.sum(1, keepdim=True) + len(self.before)
        for k, token in enumerate(self.before):
            tokens_BT = torch.where(place_T == k, token, tokens_BT)
        for k, token in enumerate(self.after):
            tokens_BT = torch.where(place_T == end_B1 + k, token, tokens_BT)
        is_read_BT = place_T < (end_B1 + len(self.after)).clamp(min=1)  # an empty text has one place all the same
        return self.network(input_ids=tokens_BT, attention_mask=is_read_BT.long()).logits


class LanguageModel(nn.Module):
    """A decoder of transformers that takes tokens [B, T] and returns the logits [B, T, V] of what comes next."""

    def __init__(self, network: nn.Module):
        super().__init__()
        self.network = network

    def forward(self, tokens_BT: Tensor) -> Tensor:
        """Return the logits [B, T, V]."""
        return self.network(tokens_BT, use_cache=False).logits


def load_network(name: str) -> Callable[..., nn.Module]:
    """Return the function that makes a network of the hub, or of a folder."""
    from decentralized.utils.torchvision_shim import torchvision  # noqa: F401, transformers imports it

    try:
        transformers: Any = importlib.import_module("transformers")
    except ImportError as error:
        raise UsageError(f"--model hf:{name} needs packages: {PACKAGES}.") from error
    transformers.utils.logging.set_verbosity_error()  # about the new last layer
    transformers.utils.logging.disable_progress_bar()
    config = ask_hub(name, lambda: transformers.AutoConfig.from_pretrained(name))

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
        classifier = TextClassifier(network, vocabulary, before, after)
        classifier.has_new_head = getattr(network, "has_new_head", False)  # type: ignore[assignment]
        return freeze_unused(classifier, torch.zeros(1, *shape, dtype=torch.int64))

    def build_language_model(
        num_outputs: int, shape: tuple[int], vocabulary: int, pretrained: bool = False
    ) -> nn.Module:
        check_tokens(name, config, vocabulary - 1, shape[0])
        network = create(transformers.AutoModelForCausalLM, pretrained)
        network.resize_token_embeddings(vocabulary, mean_resizing=False)
        if (end := getattr(config, "eos_token_id", None)) is not None and end < vocabulary - 1:
            with torch.no_grad():  # the token around texts begins as the network's own
                for embedding in (network.get_input_embeddings(), network.get_output_embeddings()):
                    embedding.weight[-1] = embedding.weight[end]
        return LanguageModel(network)

    if hasattr(config, "image_size") or hasattr(config, "num_channels"):
        return build_image_classifier
    is_decoder = (config.architectures or [""])[0].endswith(DECODERS)
    build: Any = build_language_model if is_decoder else build_text_classifier
    build.takes = "texts"
    if is_decoder:
        build.learns = "language"
    return build


def read_image_size(processor: Any) -> tuple[tuple[int, int], tuple[tuple[float, ...], tuple[float, ...]]]:
    """Return the height and the width of the images that a network expects, and the mean and the deviation of each
    channel."""
    crop, whole = getattr(processor, "crop_size", None), processor.size
    size = dict(crop if crop and getattr(processor, "do_center_crop", True) else whole)
    side = size.get("shortest_edge") or 224
    height, width = (int(size.get(name) or side) for name in ("height", "width"))
    mean, std = (tuple(float(value) for value in values) for values in (processor.image_mean, processor.image_std))
    return (height, width), (mean, std)


def read_text_ends(name: str) -> tuple[list[int], list[int]]:
    """Return the tokens that a network expects before and after a text."""
    rules: Any = importlib.import_module("tokenizers").Tokenizer.from_str(read_tokenizer(name))
    rules.no_padding()
    found = rules.encode("a")
    own = [k for k, is_special in enumerate(found.special_tokens_mask) if not is_special]
    return found.ids[: own[0]], found.ids[own[-1] + 1 :]


def check_tokens(name: str, config: Any, vocabulary: int, steps: int) -> None:
    """Raise UsageError where texts have more tokens than a network knows, or are longer than it reads."""
    if vocabulary > config.vocab_size:
        raise UsageError(
            f"hf:{name} knows {config.vocab_size:,} tokens, not {vocabulary:,}: use --tokenizer hf:{name}."
        )
    most = getattr(config, "max_position_embeddings", None)
    if most is not None and steps > most:
        raise UsageError(f"hf:{name} reads at most {most} tokens, not {steps}: use a smaller --context.")


def freeze_unused(model: nn.Module, blank: Tensor) -> nn.Module:
    """Freeze parameters that samples do not reach, such as the token of masked patches; return the network."""
    parameters = list(model.parameters())
    found = torch.autograd.grad(model.eval()(blank).sum(), parameters, allow_unused=True)
    for parameter, gradient in zip(parameters, found, strict=True):
        parameter.requires_grad_(gradient is not None)
    return model.train()
