"""Modules that give a network of transformers, their attribute ``network``, the inputs and outputs of this project.

Nothing here imports transformers, reads a tensor on the host or branches on one.

Legend: B batch, T tokens, C channels, H height, W width, F features, V vocabulary.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Any

import torch
from torch import Tensor, nn

Pixels = tuple[tuple[float, ...], tuple[float, ...]]  # the mean and the deviation of each channel
ACTIVATIONS = {kind.__name__: kind for kind in (nn.Identity, nn.Tanh, nn.ReLU, nn.GELU, nn.Sigmoid, nn.SiLU)}
SPELLED_END = 10.0  # by so much the logit of an end token within a text is below that of the text's end


@dataclass(frozen=True)
class Processor:
    """Prepare images as the publisher of a network does.

    size: height and width to which it is resized, by the interpolation ``mode``
    crop: top, left, height and width of the part that is kept; where it exceeds the image, it has the colour ``mean``
    mean, std: of each channel that the network takes
    channels: of the images that are given; a grey one is repeated
    is_bounded: whether resized pixels stay between black and white
    is_flipped: whether the network takes blue, green, red
    """

    size: Sequence[int]
    crop: Sequence[int]
    mode: str
    mean: Sequence[float]
    std: Sequence[float]
    channels: int
    is_bounded: bool = True
    is_flipped: bool = False

    @property
    def pixels(self) -> Pixels:
        """Return by what the images that are given must be normalized."""
        mean, std = (
            tuple(values) if len(values) == self.channels else (sum(values) / len(values),) * self.channels
            for values in (self.mean, self.std)
        )
        return mean, std

    def find_bounds(self, images: Tensor) -> tuple[Tensor, Tensor]:
        """Return black and white [B, C, 1, 1], beyond which an interpolation must not swing. They are further out for
        an image that was normalized otherwise and exceeds them."""
        channels = list(zip(images.split(1, -3), *self.pixels, strict=True))
        lowest = [one.amin((-2, -1), keepdim=True).clamp(max=-mean / std) for one, mean, std in channels]
        highest = [one.amax((-2, -1), keepdim=True).clamp(min=(1 - mean) / std) for one, mean, std in channels]
        return torch.cat(lowest, -3), torch.cat(highest, -3)

    def prepare_images(self, images: Tensor) -> Tensor:
        """Return images [B, C, H, W] as the network takes them."""
        if tuple(images.shape[-2:]) != tuple(self.size):
            lowest, highest = self.find_bounds(images) if self.is_bounded else (None, None)
            for size in ((images.shape[-2], self.size[1]), tuple(self.size)):  # rows first, as Pillow does
                images = nn.functional.interpolate(images, size, mode=self.mode, antialias=True)
                images = images.clamp(lowest, highest) if self.is_bounded else images
        top, left, height, width = self.crop
        images = images[..., max(top, 0) : top + height, max(left, 0) : left + width]
        if self.channels == 1 and len(self.mean) > 1:
            [grey_mean], [grey_std] = self.pixels
            colours = zip(self.mean, self.std, strict=True)
            images = torch.cat([images * (grey_std / std) + (grey_mean - mean) / std for mean, std in colours], -3)
        if height > self.size[0] or width > self.size[1]:
            above, before = max(-top, 0), max(-left, 0)
            below, after = max(height - self.size[0] - above, 0), max(width - self.size[1] - before, 0)
            images = nn.functional.pad(images, (before, after, above, below))  # the mean is 0 by now
        return images.flip(-3) if self.is_flipped else images

    def __call__(self, _: nn.Module, inputs: tuple[Tensor]) -> tuple[Tensor]:
        """Prepare the images as a hook before a network's forward pass."""
        return (self.prepare_images(inputs[0]),)


class ImageClassifier(nn.Module):
    """A classifier of transformers that takes images [B, C, H, W] of any size and returns logits. ``pixels``: the mean
    and the deviation of each channel that its weights expect."""

    def __init__(self, network: nn.Module, size: tuple[int, int], pixels: tuple[tuple[float, ...], tuple[float, ...]]):
        super().__init__()
        self.network = network
        self.size = size
        self.pixels = pixels

    def forward(self, images: Tensor) -> Tensor:
        """Return the logits [B, outputs]."""
        if images.shape[-2:] != self.size:
            images = nn.functional.interpolate(images, self.size, mode="bicubic", antialias=True)
        return self.network(pixel_values=images.expand(-1, 3, -1, -1)).logits


class ProcessedImageClassifier(nn.Module):
    """A classifier of transformers behind its :class:`Processor`, whose fields are the ``settings``."""

    def __init__(self, network: nn.Module, **settings: Any):
        super().__init__()
        self.network, self.processor = network, Processor(**settings)
        self.pixels = self.processor.pixels

    def forward(self, images: Tensor) -> Tensor:
        """Return the logits [B, outputs]."""
        return self.network(pixel_values=self.processor.prepare_images(images)).logits


class StochasticDepth(nn.Dropout1d):
    """Drop a residual branch for whole samples. Unlike torchvision's, it works under vmap."""

    def forward(self, states: Tensor) -> Tensor:
        """Return the states [B, ...], with those of some samples zeroed in training."""
        return super().forward(states.flatten(1)[:, None]).view_as(states) if self.training else states


class TextClassifier(nn.Module):
    """A classifier of transformers that takes tokens [B, T], filled up with the last one of the vocabulary, and returns
    logits. ``before`` and ``after``: the tokens that the network expects around a text."""

    def __init__(self, network: nn.Module, vocabulary: int, before: list[int], after: list[int]):
        super().__init__()
        self.network = network
        self.filling = vocabulary - 1
        self.before = before
        self.after = after

    def forward(self, tokens_BT: Tensor) -> Tensor:
        """Return the logits [B, outputs]."""
        tokens_BT, is_read_BT = self.enclose_texts(tokens_BT)
        return self.network(input_ids=tokens_BT, attention_mask=is_read_BT.long()).logits

    def enclose_texts(self, tokens_BT: Tensor) -> tuple[Tensor, Tensor]:
        """Return the tokens as the network's tokenizer would give them, and which of them are no padding."""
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
        return tokens_BT, is_read_BT


class DecoderClassifier(TextClassifier):
    """A classifier of transformers whose last layer, ``score``, reads the last token. It needs no token for padding."""

    network: Any

    def forward(self, tokens_BT: Tensor) -> Tensor:
        """Return the logits [B, outputs]."""
        tokens_BT, is_read_BT = self.enclose_texts(tokens_BT)
        found = self.network.base_model(input_ids=tokens_BT, attention_mask=is_read_BT.long(), use_cache=False)
        if (padding := getattr(self.network.config, "pad_token_id", None)) is not None:
            is_read_BT = is_read_BT & (tokens_BT != padding)  # as transformers, where a text ends with this token
        return self.network.score(take_last(found.last_hidden_state, is_read_BT))


def take_last(states_BTF: Tensor, is_read_BT: Tensor) -> Tensor:
    """Return the state [B, F] of the last token that is read."""
    place_T = torch.arange(is_read_BT.shape[1], device=is_read_BT.device)
    return add_up(states_BTF, place_T == (place_T * is_read_BT).amax(1, keepdim=True))


def add_up(states_BTF: Tensor, weights_BT: Tensor, power: float = 0.0) -> Tensor:
    """Return the weighted sum [B, F] of the states, divided by a power of the sum of the weights."""
    weights_BT1 = weights_BT[..., None].to(states_BTF.dtype)
    return (states_BTF * weights_BT1).sum(1) / weights_BT1.sum(1) ** power


# From the states [B, T, F] and which are read [B, T] to [B, F], by the names and in the order of sentence-transformers.
POOLINGS: dict[str, Callable[[Tensor, Tensor], Tensor]] = {
    "cls": lambda states, _: states[:, 0],
    "max": lambda states, is_read: states.masked_fill(~is_read[..., None], -torch.inf).amax(1),
    "mean": lambda states, is_read: add_up(states, is_read, 1.0),
    "mean_sqrt_len_tokens": lambda states, is_read: add_up(states, is_read, 0.5),
    "weightedmean": lambda states, is_read: add_up(states, is_read.long().cumsum(1) * is_read, 1.0),
    "lasttoken": take_last,
}


class FixedLength(nn.Module):
    """The module Normalize of sentence-transformers, times a constant: on features of length 1 a new last layer would
    learn far more slowly."""

    def forward(self, features_BF: Tensor) -> Tensor:
        """Return the features with a mean square of 1."""
        return nn.functional.normalize(features_BF, dim=-1) * features_BF.shape[-1] ** 0.5


class PooledClassifier(TextClassifier):
    """An encoder of transformers, the embedding of a text that is made of its states, and a linear layer, ``head``.

    pooling: names of ``POOLINGS``, whose results are joined
    steps: what follows, as ``layers``: {"type": "Normalize"}, or {"type": "Dense"} with ``in_features``,
        ``out_features``, ``bias`` and one of the ``ACTIVATIONS`` as ``activation``
    """

    network: Any

    def __init__(
        self, network: Any, vocabulary: int, before: list[int], after: list[int], pooling: Sequence[str],
        steps: Sequence[Mapping[str, Any]], num_outputs: int,
    ):  # fmt: skip
        super().__init__(network, vocabulary, before, after)
        for unused in ("pooler", "decoder"):
            if isinstance(getattr(network, unused, None), nn.Module):
                setattr(network, unused, nn.Identity())
        self.pooling = pooling
        self.steps = steps
        self.layers = nn.Sequential()
        F = network.config.hidden_size * len(pooling)
        for step in steps:
            if step["type"] == "Dense":
                F = step["out_features"]
                dense = nn.Linear(step["in_features"], F, step["bias"])
                self.layers.append(nn.Sequential(dense, ACTIVATIONS[step["activation"]]()))
            else:
                self.layers.append(FixedLength())
        self.head = make_head(F, num_outputs)

    def forward(self, tokens_BT: Tensor) -> Tensor:
        """Return the logits [B, outputs]."""
        tokens_BT, is_read_BT = self.enclose_texts(tokens_BT)
        has_both_halves = hasattr(self.network, "encoder") and hasattr(self.network, "decoder")
        encoder = self.network.encoder if has_both_halves else self.network  # a saved T5 encoder denies its decoder
        states_BTF = encoder(input_ids=tokens_BT, attention_mask=is_read_BT.long()).last_hidden_state
        return self.head(self.layers(torch.cat([POOLINGS[name](states_BTF, is_read_BT) for name in self.pooling], -1)))


def make_head(in_features: int, num_outputs: int, has_bias: bool = True) -> nn.Linear:
    """Return a new last layer, drawn as transformers draws them."""
    head = nn.Linear(in_features, num_outputs, has_bias)
    nn.init.normal_(head.weight, std=0.02)
    if has_bias:
        nn.init.zeros_(head.bias)
    return head


class LanguageModel(nn.Module):
    """A decoder of transformers that takes tokens [B, T] and returns the logits [B, T, V] of what comes next."""

    def __init__(self, network: nn.Module):
        super().__init__()
        self.network = network

    def forward(self, tokens_BT: Tensor) -> Tensor:
        """Return the logits [B, T, V]."""
        return self.network(tokens_BT, use_cache=False).logits


class EndingLanguageModel(LanguageModel):
    """A decoder with its published vocabulary. The last token of ours, which stands around texts, is read as the token
    ``begin``, and is as likely as the tokens ``ends`` together. These stay possible, since a text may spell them."""

    has_mapped_outputs = True  # they are not those of its last linear layer

    def __init__(self, network: nn.Module, vocabulary: int, begin: int, ends: list[int]):
        super().__init__(network)
        self.filling = vocabulary - 1
        self.begin = begin
        self.ends = ends

    def forward(self, tokens_BT: Tensor) -> Tensor:
        """Return the logits [B, T, V]."""
        logits_BTV = super().forward(torch.where(tokens_BT == self.filling, self.begin, tokens_BT))
        cuts = sorted({0, self.filling, int(logits_BTV.shape[-1]), *self.ends, *(end + 1 for end in self.ends)})
        parts = dict(zip(cuts, logits_BTV.split([b - a for a, b in pairwise(cuts)], -1), strict=False))  # no copies
        kept = [part - SPELLED_END if at in self.ends else part for at, part in parts.items() if at < self.filling]
        return torch.cat([*kept, torch.cat([parts[end] for end in self.ends], -1).logsumexp(-1, keepdim=True)], -1)


def freeze_unused(model: nn.Module, blank: Tensor) -> nn.Module:
    """Freeze parameters that samples do not reach, such as the token of masked patches; return the network."""
    parameters = list(model.parameters())
    found = torch.autograd.grad(model.eval()(blank).sum(), parameters, allow_unused=True)
    for parameter, gradient in zip(parameters, found, strict=True):
        parameter.requires_grad_(gradient is not None)
    return model.train()
