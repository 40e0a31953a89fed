"""A SqueezeNet that learns small images from random weights with SGD.

Legend: B batch, C channels, H height, W width.
"""

from __future__ import annotations

import torch
from torch import Tensor, nn
from torch.nn import functional as F

from decentralized.networks.architectures.cnn import make_head, make_outer_layers


def squeezenet_bn(
    num_classes: int, image_shape: tuple[int, int, int], head_scale: float | None = None
) -> nn.Sequential:
    """Return the eight Fire modules of SqueezeNet 1.1 (Iandola et al., 2016), for images of 8 to 64 pixels.

    Published weights do not fit, since it differs from that network:

    - BatchNorm follows each convolution, and each module has a bypass.
    - It begins with the fixed whitening of ``cnn_quick``, and its first convolution starts as the identity.
    - It has two 2x2 max-poolings instead of three 3x3 ones. Of 32 pixels, the modules see 8 x 8 and then 4 x 4.
    - A linear head reads the normalized maxima of the four quarters of the image. There is no dropout.
    """
    whitening, quarter_pooling = make_outer_layers(image_shape)
    stem = nn.Conv2d(whitening.norm.num_features, 64, kernel_size=3, padding=1, bias=False)
    nn.init.dirac_(stem.weight[: stem.in_channels])
    # The features get about the length of cnn_quick's, whose learning rate this network shares.
    head = make_head(4 * 512, num_classes, deviation=0.05, scale=head_scale)
    network = nn.Sequential(
        whitening,
        stem,
        nn.MaxPool2d(2, ceil_mode=True),
        nn.BatchNorm2d(64, momentum=0.2),
        nn.ReLU(),
        Fire(64, 16, 128),
        Fire(128, 16, 128),
        Fire(128, 32, 256),
        Fire(256, 32, 256),
        nn.MaxPool2d(2, ceil_mode=True),
        Fire(256, 48, 384),
        Fire(384, 48, 384),
        Fire(384, 64, 512),
        Fire(512, 64, 512),
        quarter_pooling,
        nn.Flatten(),
        *head,
    )
    with torch.no_grad():
        for layer in network.modules():
            if isinstance(layer, nn.Conv2d):
                layer.weight.mul_(0.5)  # before BatchNorm, smaller weights learn faster
    return network


class Fire(nn.Module):
    """Squeeze the channels, expand them by 1x1 and 3x3 convolutions, and add the input to the first ones."""

    def __init__(self, inputs: int, squeezed: int, outputs: int):
        super().__init__()
        self.new_channels = outputs - inputs
        self.squeeze = nn.Sequential(
            nn.Conv2d(inputs, squeezed, kernel_size=1, bias=False),
            nn.BatchNorm2d(squeezed, momentum=0.2),
            nn.ReLU(),
        )
        self.expand1x1 = nn.Conv2d(squeezed, outputs // 2, kernel_size=1, bias=False)
        self.expand3x3 = nn.Conv2d(squeezed, outputs // 2, kernel_size=3, padding=1, bias=False)
        self.norm = nn.BatchNorm2d(outputs, momentum=0.2)
        self.activation = nn.ReLU(inplace=True)
        nn.init.constant_(self.norm.weight[:inputs], 0.2)  # these channels start near the bypass

    def forward(self, inputs_BCHW: Tensor) -> Tensor:
        """Return the next feature map."""
        squeezed_BCHW = self.squeeze(inputs_BCHW)
        expanded_BCHW = torch.cat([self.expand1x1(squeezed_BCHW), self.expand3x3(squeezed_BCHW)], dim=1)
        bypass_BCHW = F.pad(inputs_BCHW, (0, 0, 0, 0, 0, self.new_channels)) if self.new_channels else inputs_BCHW
        return self.activation(self.norm(expanded_BCHW) + bypass_BCHW)
