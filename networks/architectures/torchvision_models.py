"""Published networks from torchvision, adapted to small images.

torchvision's stem (7x7 stride 2, max-pool) shrinks an image fourfold before the first block, which leaves
8 x 8 of a CIFAR image. As usual for such images, ResNet, DenseNet and ShuffleNet begin with:

- up to 32 pixels: 3x3 convolution of stride 1, no max-pool;
- up to 64 pixels: 3x3 convolution of stride 1, then the max-pool, so that the blocks see 32 x 32 and a
  step costs what it costs on CIFAR;
- above, and for published weights (training/setup/adaptation.py): torchvision's stem.

A 32 or 64 pixel image so ends as a 4 x 4 map. The stem of ShuffleNet is 3x3 in each case: pretrained weights fit.

VGG-11 (Simonyan and Zisserman, ICLR 2015) for small images, as published comparisons of decentralized algorithms on
CIFAR-10 use it: no BatchNorm, and a classifier of 512 units with dropout behind the last max-pooling.

SqueezeNet 1.1 (Iandola et al., 2016) differs from torchvision's:

- The classifier is a global average pool and a linear layer. Without the published ReLU on its output
  (which would make the smallest logit zero, and its gradient too) this is the 1x1 convolution and pool of
  the paper with the two exchanged; and the head is linear, as influence methods want it.
- No dropout: a run is a pure function of (config, seed, step), and dropout's masks come from a hidden
  generator, so that a resumed or replayed run would see others.
- Up to 64 pixels the stem has stride 1 and keeps the border (the three max-pools stay: 32 pixels end as a
  4 x 4 map). It is a 3x3 convolution in each case: pretrained weights fit.
- ReLU is not in place: each follows a convolution directly, and a hook on the convolution would see an
  output that was overwritten.
"""

from __future__ import annotations

import math
from typing import Any

import torch
from torch import nn


def _resnet(name: str, num_classes: int, image_shape: tuple[int, int, int]) -> nn.Module:
    from decentralized.utils.torchvision_shim import torchvision  # takes seconds: only where it is needed

    channels, *size = image_shape
    model = getattr(torchvision.models, name)(num_classes=num_classes)
    kernel, stride = (3, 1) if max(size) <= 64 else (7, 2)
    model.conv1 = nn.Conv2d(channels, 64, kernel, stride, padding=kernel // 2, bias=False)
    nn.init.kaiming_normal_(model.conv1.weight, mode="fan_out", nonlinearity="relu")  # as torchvision does
    if max(size) <= 32:
        model.maxpool = nn.Identity()
    model.flatten = nn.Flatten()  # as forward() does
    layers = ("layer1", "layer2", "layer3", "layer4")
    model.blocks = ("conv1", "bn1", "relu", "maxpool", *layers, "avgpool", "flatten", "fc")
    return model


def zero_residual_branches(resnet: nn.Module) -> None:
    """Let each block begin as its shortcut (Goyal et al. 2017). Otherwise ResNet-50 diverges in its first steps."""
    for block in resnet.modules():
        if last_norm := getattr(block, "bn3", getattr(block, "bn2", None)):
            nn.init.zeros_(last_norm.weight)


@torch.no_grad()
def initialize_resnet(resnet: Any) -> None:
    """Draw weights from which SGD learns quickly: small convolutions, and weak residual branches."""
    convolutions = [layer for layer in resnet.modules() if isinstance(layer, nn.Conv2d)]
    norms = [layer for layer in resnet.modules() if isinstance(layer, nn.BatchNorm2d)]
    for convolution, norm in zip(convolutions, norms, strict=True):
        # Before BatchNorm, smaller weights learn faster. These are half of PyTorch's default.
        bound = 0.5 / math.sqrt(convolution.weight[0].numel())
        convolution.weight.uniform_(-bound, bound)
        # Their outputs are small too. A variance of 1 would spoil the predictions of a short training.
        norm.running_var = convolution.weight.square().sum((1, 2, 3))

    # The first layer sees edges and hues. Otherwise the brightness would drown them.
    resnet.conv1.weight -= 0.9 * resnet.conv1.weight.mean((1, 2, 3), keepdim=True)

    # A branch at zero passes no gradient to its convolutions, and with branches at 1 ResNet-50 diverges.
    blocks = [*resnet.layer1, *resnet.layer2, *resnet.layer3, *resnet.layer4]
    branch_norms = [getattr(block, "bn3", block.bn2) for block in blocks]
    for norm in branch_norms:
        norm.weight.fill_(0.3)

    # The steps of a head with many inputs overshoot. Shrink these to the length of 128 inputs, and keep the outputs.
    scale = math.sqrt(128 / resnet.fc.in_features)
    for norm in resnet.layer4[0].downsample[1], *branch_norms[-len(resnet.layer4) :]:
        norm.weight.mul_(scale)
    resnet.fc.weight /= scale


def resnet18(num_classes: int, image_shape: tuple[int, int, int]) -> nn.Module:
    """ResNet-18 (He et al., CVPR 2016): 11.2 million parameters."""
    return _resnet("resnet18", num_classes, image_shape)


def resnet34(num_classes: int, image_shape: tuple[int, int, int]) -> nn.Module:
    """ResNet-34: 21.3 million parameters."""
    return _resnet("resnet34", num_classes, image_shape)


def resnet50(num_classes: int, image_shape: tuple[int, int, int]) -> nn.Module:
    """ResNet-50: 23.5 million parameters."""
    return _resnet("resnet50", num_classes, image_shape)




def densenet121(num_classes: int, image_shape: tuple[int, int, int]) -> nn.Module:
    """DenseNet-121 (Huang et al., CVPR 2017): 7.0 million parameters."""
    from decentralized.utils.torchvision_shim import torchvision  # takes seconds: only where it is needed

    channels, *size = image_shape
    model = torchvision.models.densenet121(num_classes=num_classes)
    kernel, stride = (3, 1) if max(size) <= 64 else (7, 2)
    model.features.conv0 = nn.Conv2d(channels, 64, kernel, stride, padding=kernel // 2, bias=False)
    nn.init.kaiming_normal_(model.features.conv0.weight)  # as torchvision does
    if max(size) <= 32:
        model.features.pool0 = nn.Identity()
    return model




def shufflenet(num_classes: int, image_shape: tuple[int, int, int]) -> nn.Module:
    """ShuffleNet V2 x1.0 (Ma et al., ECCV 2018): 1.3 million parameters with 10 classes."""
    from decentralized.utils.torchvision_shim import torchvision  # takes seconds: only where it is needed

    channels, *size = image_shape
    model = torchvision.models.shufflenet_v2_x1_0(num_classes=num_classes)
    stride = 1 if max(size) <= 64 else 2
    model.conv1[0] = nn.Conv2d(channels, 24, kernel_size=3, stride=stride, padding=1, bias=False)
    if max(size) <= 32:
        model.maxpool = nn.Identity()
    return model




def squeezenet(num_classes: int, image_shape: tuple[int, int, int]) -> nn.Module:
    """SqueezeNet 1.1: 0.73 million parameters with 10 classes."""
    from decentralized.utils.torchvision_shim import torchvision  # takes seconds: only where it is needed

    channels, *size = image_shape
    model = torchvision.models.squeezenet1_1(num_classes=num_classes)
    stride, padding = (1, 1) if max(size) <= 64 else (2, 0)
    model.features[0] = nn.Conv2d(channels, 64, kernel_size=3, stride=stride, padding=padding)
    nn.init.kaiming_uniform_(model.features[0].weight)  # this and the two below as torchvision does
    nn.init.zeros_(model.features[0].bias)

    head = nn.Linear(512, num_classes)
    nn.init.normal_(head.weight, std=0.01)
    nn.init.zeros_(head.bias)
    model.classifier = nn.Sequential(nn.AdaptiveAvgPool2d(1), nn.Flatten(), head)

    for module in model.modules():
        if isinstance(module, nn.ReLU):
            module.inplace = False
    model.blocks = ("features", "classifier")
    return model



LAYERS = (64, 0, 128, 0, 256, 256, 0, 512, 512, 0, 512, 512, 0)  # channels of convolutions; 0: a max-pooling


def vgg11(num_outputs: int, shape: tuple[int, int, int]) -> nn.Module:
    """9.8 million parameters with 10 outputs. What is left of images above 32 pixels is pooled to one."""
    channels, features = shape[0], list[nn.Module]()
    for layer in LAYERS:
        if not layer:
            features.append(nn.MaxPool2d(2, ceil_mode=True))
            continue
        convolution = nn.Conv2d(channels, layer, 3, padding=1)
        nn.init.normal_(convolution.weight, std=math.sqrt(2 / (9 * layer)))
        nn.init.constant_(convolution.bias, 0.0)  # type: ignore[arg-type]
        features += [convolution, nn.ReLU()]
        channels = layer
    classifier = [
        nn.Dropout(), nn.Linear(512, 512), nn.ReLU(), nn.Dropout(), nn.Linear(512, 512), nn.ReLU(),
        nn.Linear(512, num_outputs),
    ]  # fmt: skip
    return nn.Sequential(*features, nn.AdaptiveAvgPool2d(1), nn.Flatten(), *classifier)
