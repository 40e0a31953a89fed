"""Networks of torchvision with the same kinds of layers and connections, and a small part of their parameters."""

from __future__ import annotations

from functools import partial

import pytest
from torch import nn

from decentralized.networks.architectures import torchvision_models


def shrink_networks(patch: pytest.MonkeyPatch) -> None:
    """Let the names of the ResNets, DenseNet, EfficientNet, MobileNetV3 and VGG mean narrow and shallow ones."""
    from decentralized.utils.torchvision_shim import torchvision

    models = torchvision.models

    class NarrowResNet(models.ResNet):
        def __init__(self, block, layers, num_classes):
            super().__init__(block, layers, num_classes)
            self.fc = nn.Linear(self.inplanes, num_classes)

        def _make_layer(self, block, planes, *others, **options):
            return super()._make_layer(block, planes // 8, *others, **options)

    patch.setattr(models, "resnet18", partial(NarrowResNet, models.resnet.BasicBlock, [2, 2, 2, 2]))
    patch.setattr(models, "resnet34", partial(NarrowResNet, models.resnet.BasicBlock, [3, 4, 6, 3]))
    patch.setattr(models, "resnet50", partial(NarrowResNet, models.resnet.Bottleneck, [2, 2, 2, 2]))
    patch.setattr(models, "densenet121", partial(models.DenseNet, 8, (2, 2, 3, 2), 64, 2))
    blocks = [models.efficientnet.MBConvConfig(*row) for row in ((1, 3, 1, 32, 16, 1), (6, 5, 2, 16, 24, 3))]
    patch.setattr(models.efficientnet, "_efficientnet_conf", lambda *_, **__: (blocks, None))
    rows = (16, 3, 16, 16, True, "RE", 2), (16, 3, 32, 16, False, "RE", 1), (16, 5, 48, 24, True, "HS", 2)
    residuals = [models.mobilenetv3.InvertedResidualConfig(*row, dilation=1, width_mult=1) for row in rows]
    patch.setattr(models.mobilenetv3, "_mobilenet_v3_conf", lambda *_, **__: (residuals, 64))
    patch.setattr(torchvision_models, "LAYERS", (*(width // 8 for width in torchvision_models.LAYERS[:-2]), 512, 0))
