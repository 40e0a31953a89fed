"""Small convolutional networks: 282k and 57k parameters on 3 x 32 x 32 with 10 classes, and 34k on 28 x 28.

Legend: B batch, C channels, H height, W width, K filters, F features.
"""

from __future__ import annotations

import math
from collections.abc import Callable

import torch
from torch import Tensor, nn
from torch.nn import functional as F

WAVES = ((1, 1, 1, 1), (2, 1, -1, -2), (1, -1, -1, 1), (1, -2, 2, -1))  # a cosine transform in whole numbers
COLOURS = ((1, 1, 1), (1, 0, -1), (1, -2, 1))  # brightness, red against blue, and green against both
SMALLEST_HALVED = 20  # pixels a side; the first layer keeps the resolution of smaller images


def cnn(num_classes: int, image_shape: tuple[int, int, int]) -> nn.Sequential:
    """Two blocks of 3x3 convolution, 2x2 max-pooling and ReLU, then 64 hidden units and the head.

    (ReLU after max-pooling gives the same numbers as before it, to the bit, on a quarter of the floats: a step in
    channels_last takes 0.84 of the time.)"""
    channels, height, width = image_shape
    return nn.Sequential(
        nn.Conv2d(channels, 32, kernel_size=3, padding=1),
        nn.MaxPool2d(2),
        nn.ReLU(),
        nn.Conv2d(32, 64, kernel_size=3, padding=1),
        nn.MaxPool2d(2),
        nn.ReLU(),
        nn.Flatten(),
        nn.Linear(64 * (height // 4) * (width // 4), 64),
        nn.ReLU(),
        nn.Linear(64, num_classes),
    )


def cnn_smooth(num_classes: int, image_shape: tuple[int, int, int]) -> nn.Sequential:
    """:func:`cnn` with SiLU and average pooling: smooth in its parameters, as influence functions assume
    (with ReLU and max-pooling a small change of the weights can switch a unit, which no derivative sees). PyTorch's
    initialization lets signals shrink from layer to layer, and averages shrink them more; this one keeps them."""
    return smooth_variant(num_classes, image_shape)


def cnn_smooth_group(num_classes: int, image_shape: tuple[int, int, int]) -> nn.Sequential:
    """:func:`cnn_smooth` with GroupNorm in 8 groups before the activations of its convolutions: more accurate at the
    same rate, and as smooth."""
    return smooth_variant(num_classes, image_shape, groups=8)


def cnn_smooth_direct(num_classes: int, image_shape: tuple[int, int, int]) -> nn.Sequential:
    """Two 3x3 convolutions with GroupNorm, GELU and average pooling, as in :func:`cnn_smooth_group`, and the head
    straight on their normalized feature map (50k parameters on 28 x 28): its 3,136 inputs make small rates go far, and
    a model that moves little moves straight."""
    return smooth_variant(num_classes, image_shape, activation=nn.GELU, groups=8, hidden=False)


def cnn_smooth_stem(num_classes: int, image_shape: tuple[int, int, int]) -> nn.Sequential:
    """:func:`cnn_smooth_direct` behind a convolution of 16 channels without pooling, so that features are seen at full
    size first: on Fashion-MNIST a point more accurate, and nearly as smooth."""
    return smooth_variant(num_classes, image_shape, activation=nn.GELU, groups=8, hidden=False, stem=16)


def smooth_variant(
    num_classes: int,
    image_shape: tuple[int, int, int],
    activation: Callable[[], nn.Module] = nn.SiLU,
    pooling: Callable[[int], nn.Module] = nn.AvgPool2d,
    groups: int = 0,
    gain: float = 1.3,
    width: float = 1.0,
    hidden: bool = True,
    stem: int = 0,
) -> nn.Sequential:
    """:func:`cnn_smooth` with other parts: GroupNorm in ``groups`` groups before each activation of a convolution (0:
    none), normal weights of deviation ``gain`` / sqrt(inputs of a unit) and biases of zero (``gain`` 0: PyTorch's
    initialization), ``width`` times its channels and hidden units; without ``hidden`` units the feature map is
    normalized as well, and the head is on it; ``stem``: channels of a convolution before all, without pooling."""
    (into, *size), (first, second, units) = image_shape, (round(width * units) for units in (32, 64, 64))
    layers: list[nn.Module] = []
    for out in (stem, first, second) if stem else (first, second):
        norm = [nn.GroupNorm(groups, out)] if groups else []
        pool = [pooling(2)] if layers or not stem else []
        layers += [nn.Conv2d(into, out, kernel_size=3, padding=1), *norm, activation(), *pool]
        into = out
    left = second * (size[0] // 4) * (size[1] // 4)
    if hidden:
        layers += [nn.Flatten(), nn.Linear(left, units), activation(), nn.Linear(units, num_classes)]
    else:
        layers += [*([nn.GroupNorm(groups, second)] if groups else []), nn.Flatten(), nn.Linear(left, num_classes)]
    for layer in layers if gain else ():
        if isinstance(layer, nn.Conv2d | nn.Linear):
            scale = 1.0 if layer is layers[-1] else gain  # no activation follows the head
            nn.init.normal_(layer.weight, std=scale / layer.weight[0].numel() ** 0.5)
            nn.init.zeros_(layer.bias)
    return nn.Sequential(*layers)


def cnn_group(num_classes: int, image_shape: tuple[int, int, int]) -> nn.Sequential:
    """Three 3x3 convolutions of 32, 64 and 64 channels, each followed by GroupNorm, ReLU and pooling (the last over the
    whole picture), and the head: 57k parameters. GroupNorm (Wu and He 2018) in 8 groups normalizes each sample on its
    own, so that nothing of a batch is kept beside the parameters: what is usual where shards differ."""
    layers: list[nn.Module] = []
    for into, out, pool in ((image_shape[0], 32, nn.MaxPool2d(2)), (32, 64, nn.MaxPool2d(2)),
                            (64, 64, nn.AdaptiveAvgPool2d(1))):  # fmt: skip
        layers += [nn.Conv2d(into, out, kernel_size=3, padding=1, bias=False), nn.GroupNorm(8, out), nn.ReLU(), pool]
    return nn.Sequential(*layers, nn.Flatten(), nn.Linear(64, num_classes))


def cnn_20_50(num_classes: int, image_shape: tuple[int, int, int]) -> nn.Sequential:
    """5x5 convolutions of 20 and 50 channels, each followed by ReLU and 2x2 max-pooling, and the head: 33,580
    parameters on 1 x 28 x 28 with 10 classes, Glorot's initialization (Sun and Ochiai, arXiv 2110.05290). Pictures of
    less than 16 pixels a side, which those convolutions leave nothing of, are padded."""
    channels, height, width = image_shape
    margin = 2 if min(height, width) < 16 else 0
    rows, columns = (((side + 2 * margin - 4) // 2 + 2 * margin - 4) // 2 for side in (height, width))
    network = nn.Sequential(
        nn.Conv2d(channels, 20, kernel_size=5, padding=margin),
        nn.MaxPool2d(2),
        nn.ReLU(),
        nn.Conv2d(20, 50, kernel_size=5, padding=margin),
        nn.MaxPool2d(2),
        nn.ReLU(),
        nn.Flatten(),
        nn.Linear(50 * rows * columns, num_classes),
    )
    for layer in network[0], network[3], network[-1]:
        nn.init.xavier_uniform_(layer.weight)
        nn.init.zeros_(layer.bias)
    return network


def cnn_quick(num_classes: int, image_shape: tuple[int, int, int], head_scale: float | None = None) -> nn.Sequential:
    """Return a fixed whitening layer, four convolutions, and a head that reads the four quarters of the image.

    It learns photographs in a few epochs on a CPU, by three ideas of airbench (Jordan 2024, arXiv 2404.00498): the
    first layer whitens patches, convolutions start as the identity, and the head gets small inputs. Here the whitening
    is a fixed frequency transform with BatchNorm, so that no worker needs another's data to build the network."""
    whitening, quarter_pooling = make_outer_layers(image_shape)
    head = make_head(4 * 96, num_classes, deviation=0.1, scale=head_scale)
    return nn.Sequential(
        whitening,
        Block(whitening.norm.num_features, 48, is_pooled=True),
        Block(48, 64),
        Block(64, 96, is_pooled=True),
        Block(96, 96),
        quarter_pooling,
        nn.Flatten(),
        *head,
    )


def make_head(features: int, num_classes: int, deviation: float, scale: float | None) -> tuple[nn.Module, nn.Linear]:
    """Return the last two layers of a quick network. ``deviation``: of the features, as it suits ten classes."""
    scale = scale or choose_head_scale(num_classes)
    head = nn.Linear(features, num_classes)
    bound = 0.25 / scale  # large enough to pass gradients on from the first step
    nn.init.uniform_(head.weight, -bound, bound)
    return SmallFeatures(deviation * scale), head


def choose_head_scale(num_classes: int) -> float:
    """Return by how much a head's inputs are enlarged, and its first weights shrunk.

    A class's weights learn from its share of the batch, at a speed that grows with the square of the inputs. This
    keeps that speed as it is with ten classes."""
    return math.sqrt(max(1, num_classes / 10))


def make_outer_layers(image_shape: tuple[int, int, int]) -> tuple[Whitening, nn.MaxPool2d]:
    """Return the first layer of a quick network, and the last pooling, which leaves 2 x 2 pixels."""
    channels, *sides = image_shape
    stride = 2 if min(sides) >= SMALLEST_HALVED else 1
    whitening = Whitening(channels, stride)
    whitened_sides = [(side - 2) // stride + 1 for side in sides]
    quarter_height, quarter_width = (math.ceil(side / 8) for side in whitened_sides)  # after two poolings
    return whitening, nn.MaxPool2d((quarter_height, quarter_width), ceil_mode=True)


class Whitening(nn.Module):
    """Describe each patch of 4 x 4 pixels by its low frequencies, and give all of them the same variance."""

    filters_KC44: Tensor

    def __init__(self, channels: int, stride: int):
        super().__init__()
        self.stride = stride
        # A buffer of whole numbers is a constant, which the workers neither train nor send.
        self.register_buffer("filters_KC44", make_filters(channels))
        self.norm = nn.BatchNorm2d(len(self.filters_KC44), eps=0.05, momentum=0.2, affine=False)

    def forward(self, images_BCHW: Tensor) -> Tensor:
        """Return a channel for each filter."""
        filters_KC44 = self.filters_KC44.to(images_BCHW.dtype)
        return self.norm(F.conv2d(images_BCHW, filters_KC44, stride=self.stride, padding=1))


def make_filters(channels: int) -> Tensor:
    """Return filters [K, C, 4, 4]: ten frequencies of the brightness, and three of each hue, which has less detail."""
    has_colours = channels == len(COLOURS)
    mixes_CC = torch.tensor(COLOURS) if has_colours else torch.eye(channels, dtype=torch.int64)
    waves_44 = torch.tensor(WAVES)
    filters = []
    for index, mix_C in enumerate(mixes_CC):
        frequencies = 2 if has_colours and index > 0 else 4
        for down in range(frequencies):
            for across in range(frequencies - down):
                filters.append(mix_C[:, None, None] * torch.outer(waves_44[down], waves_44[across]))
    return torch.stack(filters)


class Block(nn.Module):
    """Apply a convolution, BatchNorm and GELU. A block that keeps the shape of its input is residual."""

    def __init__(self, inputs: int, outputs: int, is_pooled: bool = False):
        super().__init__()
        self.is_residual = inputs == outputs and not is_pooled
        self.conv = nn.Conv2d(inputs, outputs, kernel_size=3, padding=1, bias=False)
        self.pool = nn.MaxPool2d(2, ceil_mode=True) if is_pooled else nn.Identity()
        self.norm = nn.BatchNorm2d(outputs, momentum=0.2)
        with torch.no_grad():
            if not self.is_residual:
                nn.init.dirac_(self.conv.weight[:inputs])
            self.conv.weight.mul_(0.5)  # before BatchNorm, smaller weights learn faster

    def forward(self, inputs_BCHW: Tensor) -> Tensor:
        """Return the next feature map."""
        outputs_BCHW = F.gelu(self.norm(self.pool(self.conv(inputs_BCHW))))
        return inputs_BCHW + outputs_BCHW if self.is_residual else outputs_BCHW


class SmallFeatures(nn.Module):
    """Give each sample's features mean 0 and a small deviation, so that the head bears the convolutions' rate."""

    deviation = 0.1  # for modules that torch.save has stored without one

    def __init__(self, deviation: float = 0.1):
        super().__init__()
        self.deviation = deviation

    def forward(self, features_BF: Tensor) -> Tensor:
        """Return the inputs of the head."""
        return self.deviation * F.layer_norm(features_BF, features_BF.shape[-1:])
