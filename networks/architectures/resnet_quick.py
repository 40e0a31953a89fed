"""A residual network that learns CIFAR-10 well on a CPU. It is built from the parts of ``cnn_quick``."""

from __future__ import annotations

import math

from torch import nn

from decentralized.networks.architectures.cnn import Block, Whitening, make_head

WIDTHS = (32, 64, 128)
FEATURE_DEVIATION = 0.087  # which gives the features the length of cnn_quick's


def resnet_quick(num_classes: int, image_shape: tuple[int, int, int], head_scale: float | None = None) -> nn.Sequential:
    """Return a whitening at full resolution, three pooled blocks with a residual one each, and a linear head.

    It is made for grey and colour images of 8 to 64 pixels. The head reads the four quarters of the image.
    """
    return build_network(num_classes, image_shape, head_scale, stride=1)


def resnet_quick_64(
    num_classes: int, image_shape: tuple[int, int, int], head_scale: float | None = None
) -> nn.Sequential:
    """Return ``resnet_quick`` for larger images. Its whitening halves them, and loses less than resizing does."""
    return build_network(num_classes, image_shape, head_scale, stride=2)


def build_network(
    num_classes: int, image_shape: tuple[int, int, int], head_scale: float | None, stride: int
) -> nn.Sequential:
    """Return the network whose whitening has this stride."""
    image_channels, *image_sides = image_shape
    whitening = Whitening(image_channels, stride)
    channels = whitening.norm.num_features
    sides = [(side - 2) // stride + 1 for side in image_sides]
    blocks = []
    for width in WIDTHS:
        is_pooled = min(sides) > 2  # small images keep their quarters, and BatchNorm can train on a single one
        blocks.append(Block(channels, width, is_pooled))
        blocks.append(Block(width, width))
        channels = width
        if is_pooled:
            sides = [math.ceil(side / 2) for side in sides]

    quarter_height, quarter_width = (math.ceil(side / 2) for side in sides)
    return nn.Sequential(
        whitening,
        *blocks,
        nn.MaxPool2d((quarter_height, quarter_width), ceil_mode=True),
        nn.Flatten(),
        *make_head(4 * channels, num_classes, FEATURE_DEVIATION, head_scale),
    )
