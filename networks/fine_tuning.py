"""Adapt a published network for images to fine-tuning. Nothing here depends on the training samples, so a retraining
without some of them inherits nothing from them.

- Small images are enlarged within the network. So data sets stay small, augmentation works on the user's pixels, and
  model files and exports take the user's images.
- BatchNorm keeps its published statistics. Those of a worker's small, skewed batches spoil the features.
- The head starts at zero, so that no random gradients reach the published layers. It gets normalized features, so that
  one learning rate suits all networks.

docs/measurements/networks-results.md has the measurements. Legend: B batch, C channels, F features.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Mapping
from dataclasses import dataclass
from typing import TypedDict

from torch import Tensor, nn

from decentralized.networks.frozen_parts import fix_statistics, list_batch_norms
from decentralized.networks.trial_pass import find_head
from decentralized.utils.config.network_kinds import RESNETS

FEATURE_NORM = 64.0  # the length of a sample's features; the head learns at a rate proportional to its square
REGRESSION_NORM = 8.0  # a squared loss diverges where the rate times that square exceeds about 1
HEAD = "on_normalized"  # in the names of the head's tensors, so that a bare state_dict tells what the head expects
BATCH_PIXELS = 2**18  # of enlarged images that a CPU evaluates at once: more need freshly mapped memory

PUBLISHED_STEM, SMALL_STEM = 224, 64  # sides for which the built-in networks have a 7x7 and a 3x3 convolution
HAVE_TWO_STEMS = (*RESNETS, "densenet121")
STEM_NAMES = ("conv1.weight", "features.conv0.weight")
SMALLEST_SIDE = 32  # the published networks halve an image five times, and some of them round down


class Adaptation(TypedDict, total=False):
    """Say how a published network differs from what its name alone builds. Model files store this."""

    stem_side: int  # the first layers are those that the network has for images of this side
    side: int  # smaller images are enlarged until their longer side has so many pixels
    has_fixed_statistics: bool
    feature_norm: float  # the head starts at zero, and gets features of this length


@dataclass(frozen=True)
class Enlarge:
    """Enlarge the inputs of a module. It is a hook, so that the tensors keep their published names."""

    side: int

    def __call__(self, _: nn.Module, inputs: tuple[Tensor]) -> tuple[Tensor]:
        [images] = inputs
        shape = enlarge_shape(tuple(images.shape[1:]), self.side)
        if shape == images.shape[1:]:
            return inputs
        return (nn.functional.interpolate(images, shape[1:], mode="bilinear"),)


class NormalizeFeatures(nn.Module):
    """Give the features of each sample the mean 0 and this length."""

    def __init__(self, length: float):
        super().__init__()
        self.length = length

    def forward(self, features_BF: Tensor) -> Tensor:
        centred_BF = features_BF - features_BF.mean(-1, keepdim=True)
        return self.length * centred_BF * (centred_BF.square().sum(-1, keepdim=True) + 1e-6).rsqrt()


class NormalizedHead(nn.Sequential):
    """Stand in the place of a head, and give programs the attributes that they know of it."""

    weight = property(lambda self: self[-1].weight)
    bias = property(lambda self: self[-1].bias)
    in_features = property(lambda self: self[-1].in_features)
    out_features = property(lambda self: self[-1].out_features)


def keep_published_stem(name: str) -> Adaptation:
    """Return only what the published first layer needs."""
    if name == "densenet121":
        return {"stem_side": PUBLISHED_STEM, "side": SMALLEST_SIDE}
    return {"stem_side": PUBLISHED_STEM} if name in HAVE_TWO_STEMS else {}


def find_stem_kernel(state: Mapping[str, Tensor]) -> int | None:
    """Return the side of the first kernel in the weights of a ResNet or a DenseNet."""
    stems = [tensor for name, tensor in state.items() if name.removeprefix("network.") in STEM_NAMES]
    return stems[0].shape[-1] if stems else None


def enlarge_shape(shape: tuple[int, ...], side: int) -> tuple[int, ...]:
    """Return the shape of an image whose longer side has at least so many pixels."""
    channels, height, width = shape
    longer = max(height, width)
    return shape if longer >= side else (channels, height * side // longer, width * side // longer)


def choose_built_shape(shape: tuple[int, ...], adaptation: Adaptation) -> tuple[int, ...]:
    """Return the shape for which the layers of a network are built."""
    if "stem_side" in adaptation:
        return shape[0], adaptation["stem_side"], adaptation["stem_side"]
    return enlarge_shape(shape, adaptation["side"]) if "side" in adaptation else shape


def adapt_network(model: nn.Module, num_outputs: int, adaptation: Adaptation) -> None:
    """Change a network in place, after its published weights are loaded."""
    if adaptation.get("has_fixed_statistics"):
        fix_statistics(model, list_batch_norms(model))
    if "feature_norm" in adaptation:
        normalize_head(model, num_outputs, adaptation["feature_norm"])
    if "side" in adaptation:
        find_entrance(model).register_forward_pre_hook(Enlarge(adaptation["side"]))
        vars(model)["enlarged_side"] = adaptation["side"]


def normalize_head(model: nn.Module, num_outputs: int, length: float) -> None:
    """Set the last linear layer to zero, and normalize its inputs. A network that ends in a convolution is left."""
    if not any(isinstance(layer, nn.Linear) and layer.out_features == num_outputs for layer in model.modules()):
        return
    place, head = find_head(model)
    for parameter in head.parameters():
        nn.init.zeros_(parameter)
    model.set_submodule(place, NormalizedHead(OrderedDict([("normalize", NormalizeFeatures(length)), (HEAD, head)])))


def find_entrance(module: nn.Module) -> nn.Module:
    """Return the module that gets the images, also when ``--stages`` calls the blocks one by one."""
    if isinstance(module, nn.Sequential):
        return find_entrance(module[0])
    blocks = getattr(module, "blocks", None)
    return find_entrance(module.get_submodule(blocks[0])) if isinstance(blocks, tuple) else module


def limit_batch(model: nn.Module, batch_size: int) -> int:
    """Return how many of these samples a CPU should evaluate at once."""
    side = getattr(model, "enlarged_side", None)
    return batch_size if side is None else max(1, min(batch_size, BATCH_PIXELS // side**2))
