"""Residual networks whose influence scores predict retraining, and other networks made smooth.

A small change of the weights switches units of ReLU and max-pooling, which no derivative sees: with GELU and average
pooling a model depends smoothly on its samples. Scaled inputs of the last layer keep the outputs small at the start, so
that training stays in the region that a derivative describes (MAGIC, Ilyas and Engstrom 2025, arXiv:2503.13751, divides
logits by 10). With 0.1 some runs had not learned enough after 12 epochs of the digits, with 0.3 scores predict worse.

After global average pooling the convolutions must do nearly all the learning, and the large steps that this takes make
longer trainings chaotic. A last layer that reads the feature map learns fast at a 25 times smaller learning rate.

BatchNorm cancels the size of the weights before it, so a step of training turns large weights less than small ones.
With larger initial weights long trainings stay smooth, because only the convolutions take smaller steps.
"""

from __future__ import annotations

import math
from collections.abc import Callable

import torch
from torch import Tensor, nn
from torch.nn.modules.batchnorm import _BatchNorm
from torch.nn.modules.conv import _ConvNd

from decentralized.utils.errors import UsageError

SCALE = 0.2  # of the inputs of the last layer, after global average pooling
MAP_SIDE = 4  # the most rows and columns of a feature map that the last layer reads
TUNED_CLASSES = 10  # of the data on which the learning rate was chosen
BRANCH_GAIN = 0.3  # initial weight of the convolutions of a block of resnet9_smooth, beside its shortcut
RESNET9_BLOCKS = ((16, 16, 1), (16, 32, 2), (32, 64, 2))  # input channels, output channels, stride
ENLARGED = 3.0  # initial weights before BatchNorm, by their own: with 1 ResNet18 is chaotic, with 5 it learns slowly
ROUGH = (nn.ReLU, nn.ReLU6, nn.LeakyReLU, nn.PReLU, nn.RReLU, nn.Hardtanh, nn.Hardswish)
Replacements = dict[type[nn.Module], Callable[..., nn.Module]]
POOLINGS: Replacements = {nn.MaxPool1d: nn.AvgPool1d, nn.MaxPool2d: nn.AvgPool2d}
ADAPTIVE_POOLINGS: Replacements = {
    nn.AdaptiveMaxPool1d: nn.AdaptiveAvgPool1d,
    nn.AdaptiveMaxPool2d: nn.AdaptiveAvgPool2d,
}


class Scale(nn.Module):
    """Multiply by a constant."""

    def __init__(self, factor: float):
        super().__init__()
        self.factor = factor

    def forward(self, inputs: Tensor) -> Tensor:
        """Return the scaled inputs."""
        return self.factor * inputs


class ResidualBlock(nn.Module):
    """Two 3x3 convolutions with BatchNorm, and a shortcut around them. With a ``gain`` of 0 it begins as the shortcut
    alone. ``has_pooling``: the shortcut averages the pixels that a stride would skip."""

    def __init__(
        self, channels: int, outputs: int, stride: int, activation: Callable[[], nn.Module], gain: float = 1.0,
        has_pooling: bool = False,
    ):  # fmt: skip
        super().__init__()
        first, last = make_convolution(channels, outputs, stride), make_convolution(outputs, outputs)
        nn.init.constant_(last[1].weight, gain)
        self.convolutions = nn.Sequential(*first, activation(), *last)
        if stride == 1 and channels == outputs:
            self.shortcut: nn.Module = nn.Identity()
        elif has_pooling:
            pooling = nn.AvgPool2d(stride, ceil_mode=True)
            self.shortcut = nn.Sequential(pooling, *make_convolution(channels, outputs, kernel=1))
        else:
            self.shortcut = nn.Sequential(*make_convolution(channels, outputs, stride, 1))
        self.activation = activation()

    def forward(self, inputs: Tensor) -> Tensor:
        """Return the feature map."""
        return self.activation(self.convolutions(inputs) + self.shortcut(inputs))


def make_convolution(channels: int, outputs: int, stride: int = 1, kernel: int = 3) -> tuple[nn.Conv2d, nn.BatchNorm2d]:
    """Return a convolution and its BatchNorm."""
    convolution = nn.Conv2d(channels, outputs, kernel, stride, padding=kernel // 2, bias=False)
    return convolution, nn.BatchNorm2d(outputs)


def resnet9_smooth(
    num_classes: int, image_shape: tuple[int, int, int], activation: Callable[[], nn.Module] = nn.GELU
) -> nn.Sequential:
    """Build a residual network of nine layers with up to 90,000 parameters for ten classes: two convolutions, three
    blocks of 16, 32 and 64 channels, and a last layer on the feature map (:func:`make_map_head`)."""
    channels, height, width = image_shape
    stem = [*make_convolution(channels, 16), activation(), *make_convolution(16, 16), activation()]
    blocks = [ResidualBlock(*sizes, activation, BRANCH_GAIN, has_pooling=True) for sizes in RESNET9_BLOCKS]
    return nn.Sequential(*stem, *blocks, *make_map_head(64, math.ceil(height / 4), math.ceil(width / 4), num_classes))


def resnet9_pooled(
    num_classes: int, image_shape: tuple[int, int, int], activation: Callable[[], nn.Module] = nn.GELU,
    scale: float = SCALE,
) -> nn.Sequential:  # fmt: skip
    """Build the nine layers of :func:`resnet9_smooth` with the usual shortcuts and global average pooling."""
    stem = [*make_convolution(image_shape[0], 16), activation(), *make_convolution(16, 16), activation()]
    blocks = [ResidualBlock(*sizes, activation) for sizes in RESNET9_BLOCKS]
    return nn.Sequential(*stem, *blocks, *make_head(64, scale, num_classes))


def resnet18_smooth(
    num_classes: int, image_shape: tuple[int, int, int], activation: Callable[[], nn.Module] = nn.GELU,
    scale: float = SCALE, gain: float = 0.0,
) -> nn.Sequential:  # fmt: skip
    """Build ResNet-18 with a quarter of its channels: 700,000 parameters. Its blocks begin as their shortcuts: with a
    ``gain`` of 1, so many layers make training chaotic."""
    sizes = ((16, 16, 1), (16, 16, 1), (16, 32, 2), (32, 32, 1), (32, 64, 2), (64, 64, 1), (64, 128, 2), (128, 128, 1))
    stem = [*make_convolution(image_shape[0], 16), activation()]
    blocks = [ResidualBlock(*size, activation, gain) for size in sizes]
    return nn.Sequential(*stem, *blocks, *make_head(128, scale, num_classes))


def make_head(channels: int, scale: float, num_classes: int) -> tuple[nn.Module, ...]:
    """Return average pooling and the last layer, whose inputs are scaled."""
    return nn.AdaptiveAvgPool2d(1), nn.Flatten(), Scale(scale), nn.Linear(channels, num_classes)


def make_map_head(channels: int, height: int, width: int, num_classes: int) -> tuple[nn.Module, ...]:
    """Return a last layer that starts at zero, behind the layers that pool a feature map to at most 4 x 4 cells and
    normalize it. Its inputs have the same norm for images of every size, so one learning rate suits them all. The
    loss is more curved with few outputs, so the norm is smaller there: a regression would diverge otherwise."""
    window = math.ceil(height / MAP_SIDE), math.ceil(width / MAP_SIDE)
    cells = math.ceil(height / window[0]) * math.ceil(width / window[1])
    last = nn.Linear(channels * cells, num_classes)
    nn.init.zeros_(last.weight)
    nn.init.zeros_(last.bias)
    norm = nn.GroupNorm(1, channels, affine=False)
    scale = MAP_SIDE / math.sqrt(cells) * math.sqrt(min(1, num_classes / TUNED_CLASSES))
    return nn.AvgPool2d(window, ceil_mode=True), norm, nn.Flatten(), Scale(scale), last


def has_batch_norm(model: nn.Module) -> bool:
    """Return whether a network has layers of BatchNorm."""
    return any(isinstance(layer, _BatchNorm) for layer in model.modules())


def enlarge_weights(model: nn.Module, inputs: Tensor) -> None:
    """Multiply the initial weights of convolutions whose outputs go to BatchNorm, in place. Each step of training
    then turns them less. BatchNorm cancels the factor only where its eps is small beside the variance, so the initial
    outputs may change. ``inputs``: any samples."""
    made: list[tuple[Tensor, _ConvNd]] = []
    pairs: dict[_ConvNd, _BatchNorm] = {}

    def find_pair(norm: _BatchNorm, inputs: tuple[Tensor, ...]) -> None:
        pairs.update({layer: norm for output, layer in made if output is inputs[0]})

    hooks = []
    for layer in model.modules():
        if isinstance(layer, _ConvNd):
            hooks.append(layer.register_forward_hook(lambda layer, _, output: made.append((output, layer))))
        elif isinstance(layer, _BatchNorm):
            hooks.append(layer.register_forward_pre_hook(find_pair))
    was_training = model.training
    with torch.no_grad():
        model.eval()(inputs)
        for layer, norm in pairs.items():
            for parameter in layer.parameters():
                parameter.mul_(ENLARGED)
            if norm.running_mean is not None and norm.running_var is not None:
                norm.running_mean.mul_(ENLARGED)
                norm.running_var.mul_(ENLARGED**2)
    model.train(was_training)
    for hook in hooks:
        hook.remove()


def smooth_layers(model: nn.Module, is_partial: bool = False) -> None:
    """Replace ReLU, and activations with corners like it, by GELU, and max-pooling by average pooling, in place. Raises
    UsageError where the network has no such layers, unless it has GELU and BatchNorm (:func:`enlarge_weights`).

    ``is_partial``: keep Hardsigmoid, all pooling but MaxPool2d, and further uses of a layer, as some stored models do.
    """
    kinds: tuple[type[nn.Module], ...]
    kinds = (*ROUGH, nn.MaxPool2d) if is_partial else (*ROUGH, nn.Hardsigmoid, *POOLINGS, *ADAPTIVE_POOLINGS)
    layers = model.named_modules(remove_duplicate=is_partial)
    found = [(name, layer) for name, layer in layers if isinstance(layer, kinds)]
    has_gelu = any(isinstance(layer, nn.GELU) for layer in model.modules())
    if not found and not (has_gelu and has_batch_norm(model)):
        raise UsageError(
            f"--smooth_layers: {type(model).__name__} has no layers of ReLU or max-pooling (what its forward method "
            "calls as functions cannot be replaced): remove the flag"
        )
    for name, layer in found:
        is_dilated = bool((torch.as_tensor(getattr(layer, "dilation", 1)) != 1).any())
        if not is_partial and (is_dilated or getattr(layer, "return_indices", False)):
            raise UsageError(
                f"--smooth_layers: layer '{name}' has dilation or return_indices, which average pooling lacks: change "
                "the layer, or remove the flag"
            )
        parent, _, attribute = name.rpartition(".")
        setattr(model.get_submodule(parent), attribute, make_smooth(layer))


def make_smooth(layer: nn.Module) -> nn.Module:
    """Return the smooth layer that takes the place of a rough one."""
    for maximum, average in POOLINGS.items():
        if isinstance(layer, maximum):
            return average(layer.kernel_size, layer.stride, layer.padding, layer.ceil_mode, count_include_pad=False)
    for maximum, average in ADAPTIVE_POOLINGS.items():
        if isinstance(layer, maximum):
            return average(layer.output_size)
    if isinstance(layer, nn.Hardsigmoid):
        return nn.Sequential(Scale(2 / 3), nn.Sigmoid())  # the same slope at 0
    return nn.GELU()
