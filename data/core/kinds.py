"""The kind of a sample: images, sequences or tokens, as a task is the kind of a target.

A sample has three forms: raw, as people have it; stored, as data sets hold it; and normalized, as networks take it. A
kind leads from each to the next, for training and for prediction alike. It also says how samples are shown to people.
``SampleKind`` has the answers for images, and the other kinds import what they need of extras/.

Legend: n samples, k some of them, C channels, H height, W width, T steps, F features.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, ClassVar

import numpy as np
import torch
from torch import Tensor, nn

from decentralized.data.core.arrays import Arrays
from decentralized.data.core.batches import Samples, SequenceSamples, TokenSamples, UnchangedSamples
from decentralized.data.core.transforms import normalize, resize, select_features, standardize
from decentralized.data.core.user_arrays import samples_of
from decentralized.utils.errors import UsageError

LONGEST = 400  # letters of a text or a row that is shown


@dataclass(frozen=True)
class SampleKind(ABC):
    """The samples of a network. ``shape``: of one, as the network takes it; ``reading``: how the data were read
    (``Arrays.reading``). ``name``: as messages have it; ``batches``: what gathers batches of them."""

    name: ClassVar[str]
    batches: ClassVar[type[Samples]]

    shape: tuple[int, ...]
    reading: Mapping[str, Any] = field(default_factory=dict)

    @property
    def raw_shape(self) -> tuple[int, ...]:
        """Return the shape of a stored sample, which raw ones may have too."""
        return self.shape

    @property
    @abstractmethod
    def channels(self) -> int:
        """Return how many means and deviations scale a sample."""

    @staticmethod
    @abstractmethod
    def measure_scaling(inputs_n: Tensor) -> tuple[Tensor, Tensor]:
        """Return the means and the deviations of stored samples, in float32; the deviation of a constant is 1."""

    @abstractmethod
    def store(self, inputs: Tensor) -> Tensor:
        """Return raw samples, one or several, as data sets hold them."""

    @abstractmethod
    def check(self, inputs: Any) -> Tensor:
        """Return stored samples as a tensor. Raise UsageError where they are of another kind or shape."""

    @abstractmethod
    def normalize(self, inputs: Tensor, mean_C: Tensor, std_C: Tensor) -> Tensor:
        """Return raw or stored samples as the network takes them. Floats keep their gradients."""

    @staticmethod
    def choose_batch_options(reading: Mapping[str, Any]) -> dict[str, Any]:
        """Return what ``batches`` needs beside the samples, their scaling and their task."""
        return {}

    @staticmethod
    def list_sizes(data: Arrays) -> dict[str, int]:
        """Return what a network must know of the samples beside their shape."""
        return {}

    @staticmethod
    def as_plotted(data: Arrays, inputs_k: Tensor) -> np.ndarray:
        """Return stored samples as plots take them: images with their channels last."""
        return inputs_k.movedim(1, -1).numpy()

    @staticmethod
    def describe(data: Arrays, inputs_k: Tensor) -> list[str]:
        """Return each stored sample on a line, or '' where words cannot show it."""
        return [""] * len(inputs_k)

    @staticmethod
    def spell(data: Arrays, inputs_k: Tensor, longest: int) -> list[str]:
        """Return the beginning of each stored sample if they are texts, and else none."""
        return []

    def find_ignored_padding(self, body: nn.Module) -> int | None:
        """Return what pads the samples, if this network gives the same features without it."""
        return None

    def _check_form(self, inputs: Tensor, dtype: torch.dtype) -> Tensor:
        if inputs.dtype != dtype or tuple(inputs.shape[1:]) != self.raw_shape:
            raise UsageError(
                f"the model needs {str(dtype).removeprefix('torch.')} samples of shape {self.raw_shape}, not "
                f"{inputs.dtype} of shape {tuple(inputs.shape[1:])}."
            )
        return inputs


class Images(SampleKind):
    """Images, stored as uint8 [n, C, H, W]. ``reading`` may have the ``range`` of pixels that are not bytes, and the
    ``size`` to which the run resized its images, as its ``fit`` says."""

    name = "images"
    batches = Samples

    @property
    def channels(self) -> int:
        """Return the number of colours."""
        return self.shape[0]

    @property
    def pixel_range(self) -> tuple[float, float]:
        """Return the values of black and white in images that are not bytes."""
        low, high = self.reading.get("range") or (0.0, 1.0)
        return float(low), float(high)

    @staticmethod
    def measure_scaling(inputs_n: Tensor) -> tuple[Tensor, Tensor]:
        """Return them by channel, of pixels from 0 to 1. Histograms make them independent of the order of sums."""
        return Images.scale_by_counts(Images.count_pixels(inputs_n))

    @staticmethod
    def count_pixels(inputs_n: Tensor) -> Tensor:
        """Return how often each channel has each of the 256 levels."""
        parts = [[one.flatten().bincount(minlength=256) for one in part.unbind(1)] for part in inputs_n.split(4096)]
        return torch.stack([torch.stack(counts) for counts in parts]).sum(0)

    @staticmethod
    def scale_by_counts(counts: Tensor) -> tuple[Tensor, Tensor]:
        """Return the means and the deviations of pixels from the counts of :meth:`count_pixels`."""
        value = torch.arange(256, dtype=torch.float64)
        mean_C, std_C = [], []
        for count in counts:
            weight = count.double() / count.sum()
            mean = float((weight * value).sum())
            std = float((weight * (value - mean) ** 2).sum().sqrt())
            mean_C.append(mean / 255)
            std_C.append(std / 255 or 1.0)
        return torch.tensor(mean_C, dtype=torch.float32), torch.tensor(std_C, dtype=torch.float32)

    def store(self, inputs: Tensor) -> Tensor:
        """Return bytes. Raise UsageError where the pixels have another scale than those of the run."""
        images = arrange_channels(inputs[None] if self._is_one_image(inputs) else inputs)
        if images.dtype != torch.uint8:
            (low, high), brightest = self.pixel_range, float(images.max())
            if low == 0 < brightest and not high / 255 < brightest <= 2 * high:
                raise UsageError(
                    f"the largest pixel value is {brightest:.3g}, but the run was trained on values from 0 to "
                    f"{high:g}: scale the images."
                )
            images = quantize_pixels(images, low, high)
        return self._resize(images)

    def check(self, inputs: Any) -> Tensor:
        """Return them, resized where the run resized its own."""
        [images], _ = samples_of([inputs])
        return self._check_form(self._resize(images), torch.uint8)

    def normalize(self, inputs: Tensor, mean_C: Tensor, std_C: Tensor) -> Tensor:
        """Return images [n, C, H, W] with the mean 0 and the deviation 1 of the training."""
        images = arrange_channels(inputs)
        if images.dtype == torch.uint8:  # PyTorch resizes bytes on the CPU only
            sized = self._resize(images.cpu()).to(images.device) if self._needs_resizing(images) else images
            return normalize(sized, mean_C, std_C, mean_C.dtype)
        low, high = self.pixel_range
        return (self._resize((images - low) / (high - low)) - mean_C[:, None, None]) / std_C[:, None, None]

    def _is_one_image(self, inputs: Tensor) -> bool:
        C, H, W = self.shape
        if "size" not in self.reading:
            return tuple(inputs.shape) in ((C, H, W), (H, W, C), (H, W))
        return inputs.dim() == 2 or inputs.dim() == 3 and C in (inputs.shape[0], inputs.shape[-1])

    def _needs_resizing(self, images: Tensor) -> bool:
        return "size" in self.reading and images.dim() == 4 and tuple(images.shape[2:]) != self.shape[1:]

    def _resize(self, images: Tensor) -> Tensor:
        if not self._needs_resizing(images):
            return images
        return resize(images, self.reading["size"], self.reading.get("fit", "crop"))


class Sequences(SampleKind):
    """Sequences, stored as float32 [n, T, F] with NaN where nothing is known; a row of numbers has one step. Where the
    network comes from data with other columns, ``reading`` has the ``width`` F and, for each input of the network, its
    name in ``inputs`` and its feature in ``places`` (-1: none). Where it says ``is_robust``, medians and interquartile
    ranges stand for means and deviations, and scaled features are clipped smoothly, but for the ``linear`` ones."""

    name = "sequences"
    batches = SequenceSamples

    @property
    def channels(self) -> int:
        """Return the number of features that the network takes."""
        return self.shape[1] - 1

    @property
    def raw_shape(self) -> tuple[int, ...]:
        """Return (T, F)."""
        return self.shape[0], self.reading.get("width", self.channels)

    @staticmethod
    def measure_scaling(inputs_n: Tensor) -> tuple[Tensor, Tensor]:
        """Return them by feature, over what is known, summed in float64."""
        known = inputs_n.isfinite().sum((0, 1)).clamp(min=1)
        mean_F = inputs_n.double().nansum((0, 1)) / known
        sums = [(part.double() - mean_F).square().nansum((0, 1)) for part in inputs_n.split(4096)]
        std_F = (torch.stack(sums).sum(0) / known).sqrt()
        return mean_F.float(), torch.where(std_F > 0, std_F, 1.0).float()

    def store(self, inputs: Tensor) -> Tensor:
        """Return floats with a dimension of steps."""
        steps, features = self.raw_shape
        if inputs.shape[-1:] == (features,) and inputs.dim() < 3:
            inputs = inputs.reshape(-1, steps, features) if steps == 1 else inputs[None]
        return inputs.float()

    def check(self, inputs: Any) -> Tensor:
        """Return them; audio clips may have any length."""
        [sequences], _ = samples_of([inputs])
        return self._check_form(self.fit_length(sequences), torch.float32)

    def normalize(self, inputs: Tensor, mean_C: Tensor, std_C: Tensor) -> Tensor:
        """Return sequences [n, T, F + 1], whose last column says which steps are there."""
        sequences = self.fit_length(inputs[:, None] if inputs.dim() == 2 else inputs)
        selected = select_features(sequences, self.reading.get("places"))
        return standardize(selected, mean_C, std_C, bool(self.reading.get("is_robust")), self.reading.get("linear", ()))

    @staticmethod
    def choose_batch_options(reading: Mapping[str, Any]) -> dict[str, Any]:
        """Return how features are selected and clipped."""
        is_clipped = bool(reading.get("is_robust"))
        return {"places": reading.get("places"), "is_clipped": is_clipped, "linear": reading.get("linear", ())}

    @staticmethod
    def as_plotted(data: Arrays, inputs_k: Tensor) -> np.ndarray:
        """Return them as they are."""
        return inputs_k.numpy()

    @staticmethod
    def describe(data: Arrays, inputs_k: Tensor) -> list[str]:
        """Return the rows of a table with the names of their columns."""
        if inputs_k.shape[1] != 1:
            return [""] * len(inputs_k)
        from decentralized.extras.tables.shown_rows import describe_rows

        names = data.reading.get("columns") or [f"x{f}" for f in range(inputs_k.shape[2])]
        return describe_rows(names, inputs_k[:, 0].cpu().numpy())

    def fit_length(self, sequences: Tensor) -> Tensor:
        """Return audio clips with the steps that the network takes, cut or with NaN after their end; other sequences
        stay as they are."""
        if self.reading.get("kind") != "audio" or sequences.dim() != 3 or sequences.shape[1] == self.shape[0]:
            return sequences
        return torch.nn.functional.pad(sequences, (0, 0, 0, self.shape[0] - sequences.shape[1]), value=torch.nan)


class Unchanged(Sequences):
    """Hold inputs of any shape and type that reach the network as they were given: ``reading`` has their ``form``
    (data/core/given_form.py). They are stored as sequences."""

    name = "unchanged inputs"
    batches = UnchangedSamples

    @property
    def given_shape(self) -> tuple[int, ...]:
        """Return the shape of a raw sample."""
        return tuple(self.reading["form"]["shape"])

    def store(self, inputs: Tensor) -> Tensor:
        """Return floats [n, T, F]. Raise UsageError for another shape, and for numbers that the type does not hold."""
        shape, dtype = self.given_shape, self.reading["form"]["dtypes"][0]
        if self.reading["form"]["is_image"]:
            inputs = arrange_channels(inputs[None] if Images(shape)._is_one_image(inputs) else inputs)
        inputs = inputs[None] if inputs.shape == shape else inputs
        if inputs.shape[1:] != shape:
            raise UsageError(f"the model needs samples of shape {shape}, but the inputs have {tuple(inputs.shape)}.")
        if dtype != "float" and not torch.equal(inputs.to(getattr(torch, dtype)).double(), inputs.double()):
            raise UsageError(f"the model was trained on {dtype}, which does not hold these inputs: pass that type.")
        check_whole_numbers(inputs, torch.float32)
        return inputs.reshape(len(inputs), *self.raw_shape).float()

    def check(self, inputs: Any) -> Tensor:
        """Return them as they are stored."""
        inputs = torch.as_tensor(inputs)
        return inputs.float() if inputs.shape[1:] == self.raw_shape else self.store(inputs)

    def normalize(self, inputs: Tensor, mean_C: Tensor, std_C: Tensor) -> Tensor:
        """Return sequences [n, T, F + 1] of the same numbers."""
        if inputs.shape[1:] not in (self.raw_shape, self.given_shape):
            inputs = self.store(inputs)
        return torch.nn.functional.pad(inputs.reshape(-1, *self.raw_shape).to(mean_C.dtype), (0, 1), value=1.0)


class Tokens(SampleKind):
    """Texts, stored as int32 [n, T]. ``reading`` may have their ``tokenizer``."""

    name = "texts"
    batches = TokenSamples

    @property
    def channels(self) -> int:
        """Return 0: tokens are no quantities."""
        return 0

    @staticmethod
    def measure_scaling(inputs_n: Tensor) -> tuple[Tensor, Tensor]:
        """Return empty tensors."""
        return torch.ones(0), torch.ones(0)

    def store(self, inputs: Tensor) -> Tensor:
        """Return whole numbers."""
        return (inputs[None] if inputs.dim() == 1 else inputs).to(torch.int32)

    def check(self, inputs: Any) -> Tensor:
        """Return them; they may have any length."""
        if inputs.is_floating_point() or inputs.dim() != 2:
            raise UsageError(f"the model needs tokens [k, T], not {inputs.dtype} of shape {tuple(inputs.shape)}.")
        return inputs

    def normalize(self, inputs: Tensor, mean_C: Tensor, std_C: Tensor) -> Tensor:
        """Return int64."""
        return inputs.long()

    @staticmethod
    def list_sizes(data: Arrays) -> dict[str, int]:
        """Return how many tokens there are."""
        return {"vocabulary": data.vocabulary}

    @staticmethod
    def as_plotted(data: Arrays, inputs_k: Tensor) -> np.ndarray:
        """Return the whole texts."""
        from decentralized.extras.texts.shown_texts import texts_of

        return np.array(texts_of(data, inputs_k), dtype=object)

    @staticmethod
    def describe(data: Arrays, inputs_k: Tensor) -> list[str]:
        """Return the beginnings of the texts."""
        return Tokens.spell(data, inputs_k, LONGEST)

    @staticmethod
    def spell(data: Arrays, inputs_k: Tensor, longest: int) -> list[str]:
        """Return the texts as they were written."""
        from decentralized.extras.texts.shown_texts import texts_of

        return texts_of(data, inputs_k, longest)

    def find_ignored_padding(self, body: nn.Module) -> int | None:
        """Return the token that fills texts up."""
        from decentralized.extras.texts.ignored_padding import find_ignored_padding

        return find_ignored_padding(body, self.shape[-1])


def find_kind(shape: Sequence[int], reading: Mapping[str, Any] | None = None) -> type[SampleKind]:
    """Return the kind of samples of this shape, stored or normalized."""
    if reading and "form" in reading:
        return Unchanged
    return (Tokens, Sequences, Images)[len(shape) - 1]


def describe_samples(shape: Sequence[int], reading: Mapping[str, Any]) -> SampleKind:
    """Return the samples of a network that takes this shape."""
    return find_kind(shape, reading)(tuple(shape), reading)


def check_whole_numbers(inputs: Tensor, dtype: torch.dtype) -> None:
    """Raise UsageError where floats of this precision would round whole numbers, which may be ids."""
    if not inputs.is_floating_point() and not torch.equal(inputs.to(dtype).to(inputs.dtype), inputs):
        raise UsageError(
            f"the inputs have whole numbers up to {int(inputs.abs().max()):,}, but runs hold them exactly only up to "
            f"{int(2 / torch.finfo(dtype).eps):,}: number ids from 0, or pass floats."
        )


def arrange_channels(images: Tensor) -> Tensor:
    """Return images [n, C, H, W] where the channels, fewer than pixels a side, come last, or where there are none."""
    if images.dim() == 3:
        return images[:, None]
    return images.movedim(-1, 1) if images.shape[-1] < min(images.shape[1:3]) else images


def quantize_pixels(images: Tensor, low: float, high: float) -> Tensor:
    """Return pixels from ``low`` to ``high`` as bytes."""
    return ((images.double() - low) * 255 / (high - low)).round().clamp(0, 255).to(torch.uint8)
