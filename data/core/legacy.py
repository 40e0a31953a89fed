"""Subsets of the training samples as format 1 drew them."""

from __future__ import annotations

import torch
import torch.nn.functional as F
from torch import Tensor

from decentralized.data.core.holdout import split_validation


def first_subset(labels_n: Tensor, count: int, seed: int) -> Tensor:
    """Draw a subset as format 1 did: each class rounds by itself, so that there may be more or fewer."""
    if count >= len(labels_n):
        return torch.arange(len(labels_n))
    return split_validation(labels_n, count / len(labels_n), seed)[1]


def resize_at_whole_pixels(images_BCHW: Tensor, size: int, fit: str) -> Tensor:
    """Resize images as readers did until format 8: cropped or padded up to a pixel away from where files are."""
    height, width = images_BCHW.shape[-2:]
    if height == width == size:
        return images_BCHW
    scale = size / (max if fit == "pad" else min)(height, width)
    shape = (size, size) if fit == "stretch" else [max(1, round(side * scale)) for side in (height, width)]
    resized_BCHW = F.interpolate(images_BCHW, shape, mode="bilinear", antialias=True)
    if fit == "pad":
        above, left = (size - shape[0]) // 2, (size - shape[1]) // 2
        return F.pad(resized_BCHW, (left, size - shape[1] - left, above, size - shape[0] - above))
    top, left = (shape[0] - size) // 2, (shape[1] - size) // 2
    cuts = (-left, size + left - shape[1], -top, size + top - shape[0])
    return F.pad(resized_BCHW, cuts).contiguous()
