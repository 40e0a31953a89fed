"""VGG and MobileNet from torchvision's parts, small enough to audit ``--smooth_layers`` on the digits with a CPU."""

from __future__ import annotations

from torch import nn

from decentralized.extras.hub.by_library_name import with_channels


def build_small_vgg(num_outputs: int, shape: tuple[int, ...]) -> nn.Module:
    """Build the convolutions of VGG-11 with BatchNorm and a quarter of their channels, and one linear layer. Three
    max-poolings leave one pixel of a digit, so the other two are left out."""
    from decentralized.utils.torchvision_shim import torchvision  # takes seconds: only where it is needed

    features = torchvision.models.vgg.make_layers([16, "M", 32, "M", 64, 64, "M", 128, 128, 128, 128], batch_norm=True)
    model = nn.Sequential(features, nn.AdaptiveAvgPool2d(1), nn.Flatten(), nn.Linear(128, num_outputs))
    return with_channels(model, shape[0])


def build_small_mobilenet(num_outputs: int, shape: tuple[int, ...]) -> nn.Module:
    """Build MobileNetV2 with its first six blocks, of which only one has a stride."""
    from decentralized.utils.torchvision_shim import torchvision

    stages = [[1, 16, 1, 1], [6, 24, 2, 1], [6, 32, 3, 2]]  # expansion, channels, blocks, stride
    return with_channels(torchvision.models.MobileNetV2(num_outputs, inverted_residual_setting=stages), shape[0])
