"""Initial weights from which SqueezeNet learns, although it has neither normalization nor shortcuts.

Each unit has a twin with the opposite sign, and the next layer reads their difference. As relu(z) - relu(-z) = z, the
network begins nearly linear (Balduzzi et al., arXiv 1702.08591). The trials are in
docs/measurements/networks-results.md.

Legend: O outputs and I inputs of a layer, counted in pairs of twins; K numbers of a patch of the image.
"""

from __future__ import annotations

import math
from itertools import pairwise
from typing import Any

import torch
from torch import Tensor, nn

SHARED_COLOUR = 0.85  # the correlation of two channels of a photograph
NOISE = 0.003  # variance of a pixel that the whitening does not enlarge
GRID = 2**16  # weights are rounded to its steps, so that other linear algebra libraries give the same bits


@torch.no_grad()
def mirror_squeezenet(network: Any, seed: int) -> None:
    """Replace the weights of all convolutions of torchvision's SqueezeNet. Their biases are zero already."""
    generator = torch.Generator().manual_seed(seed)
    stem, *layers = (layer for layer in network.features.modules() if isinstance(layer, nn.Conv2d))
    weights = {layer: draw_filters(layer, generator) for layer in layers}

    # A Fire module squeezes to few channels. A random choice of them would lose most of what the last one has kept.
    fires = [module for module in network.features if hasattr(module, "squeeze")]
    for last, fire in pairwise(fires):
        undone_IO = torch.linalg.pinv(weights[last.expand1x1].flatten(1))
        I, O = undone_IO.shape
        weights[fire.squeeze][:I] *= 0.5
        weights[fire.squeeze][:I, :O, 0, 0] += math.sqrt(0.75) * undone_IO

    weights = {layer: add_twins(add_twins(weight, dim=0), dim=1) for layer, weight in weights.items()}
    weights[stem] = add_twins(draw_whitening(stem, generator), dim=0)
    for layer, weight in weights.items():
        layer.weight.copy_((weight * GRID).round() / GRID)


def add_twins(weight: Tensor, dim: int) -> Tensor:
    """Follow each unit by its negative."""
    return torch.stack([weight, -weight], dim + 1).flatten(dim, dim + 1)


def draw_orthogonal(O: int, I: int, generator: torch.Generator) -> Tensor:
    """Return an orthogonal matrix [O, I] that keeps the variance of a unit."""
    matrix_OI = nn.init.orthogonal_(torch.empty(O, I, dtype=torch.float64), generator=generator)
    return matrix_OI * math.sqrt(O) / matrix_OI.norm()


def draw_filters(layer: nn.Conv2d, generator: torch.Generator) -> Tensor:
    """Return filters for half of a layer's channels. Those of 3 x 3 have half of their variance in the centre."""
    O, I = layer.out_channels // 2, layer.in_channels // 2
    centre_OI = draw_orthogonal(O, I, generator)
    if layer.kernel_size == (1, 1):
        return centre_OI[..., None, None]
    filters_OI33 = draw_orthogonal(O, 9 * I, generator).reshape(O, I, 3, 3) * math.sqrt(0.5 * 9 / 8)
    filters_OI33[:, :, 1, 1] = centre_OI * math.sqrt(0.5)
    return filters_OI33


def draw_whitening(stem: nn.Conv2d, generator: torch.Generator) -> Tensor:
    """Return filters that whiten a made-up covariance of photographs. Otherwise brightness would drown the edges."""
    O, channels = stem.out_channels // 2, stem.in_channels
    line_3 = torch.arange(3, dtype=torch.float64)
    pixels_92 = torch.cartesian_prod(line_3, line_3)
    of_pixels_99 = torch.exp(-((torch.cdist(pixels_92, pixels_92) / 5) ** 1.4))
    of_channels = SHARED_COLOUR + (1 - SHARED_COLOUR) * torch.eye(channels, dtype=torch.float64)
    covariance_KK = torch.kron(of_channels, of_pixels_99)

    variances_K, vectors_KK = torch.linalg.eigh(covariance_KK)
    whitening_KK = vectors_KK / (variances_K + NOISE).sqrt() @ vectors_KK.T  # the same for any choice of eigenvectors
    filters_OK = draw_orthogonal(O, 9 * channels, generator) @ whitening_KK
    variance = (filters_OK @ covariance_KK * filters_OK).sum(1).mean()
    return (filters_OK / variance.sqrt()).reshape(O, channels, 3, 3)
