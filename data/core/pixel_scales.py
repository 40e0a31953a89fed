"""Give all parts of some images one scale, where only some parts were divided by 255."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import compress

import numpy as np
import torch
from torch import Tensor

from decentralized.utils.errors import UsageError

BRIGHT = 128  # only bytes reach this level; small whole numbers may have any maximum
LOOKED_AT = 100  # images of a part


def match_pixel_scales(parts: Sequence[np.ndarray]) -> list[np.ndarray]:
    """Return the parts on the scale of the first, if some range up to 1 and the others up to 255. Return other inputs
    as they are. Raise UsageError if images have two scales whose factor is unknown."""
    if len(parts) < 2 or not all(map(_may_be_images, parts)):
        return list(parts)

    # 1. Look for parts that range up to 1, beside one that ranges up to at most 255.
    highs = [float(part.max()) for part in parts]
    if not 2 < max(highs) <= 255:
        return list(parts)
    is_fraction = [part.dtype.kind == "f" and 0 < high <= 1 for part, high in zip(parts, highs, strict=True)]
    if not any(is_fraction) or any(part.min() < 0 for part in parts):
        return list(parts)

    # 2. Decide whether 255 is the factor between them.
    fractions = [part[:LOOKED_AT] for part in compress(parts, is_fraction)]
    brightest = parts[int(np.argmax(highs))]
    has_levels = _are_whole(brightest[:LOOKED_AT])
    is_proven = has_levels and _are_divided_levels(fractions, max(highs))
    # Floats of three dimensions may be sequences, which need that proof.
    are_images = any(part.ndim == 4 or part.dtype == np.uint8 for part in parts)
    are_bright_images = are_images and max(highs) >= BRIGHT

    # 3. Convert, refuse, or leave them alone.
    if is_proven or are_bright_images:
        return _scale_like_first(parts, is_fraction)
    if are_images and has_levels:
        raise UsageError(f"some images range up to 1, and others up to {max(highs):g}: give all images one scale.")
    return list(parts)


def match_tensor_scales(parts: Sequence[Tensor]) -> list[Tensor]:
    """Apply :func:`match_pixel_scales` to tensors."""
    arrays = [(part.float() if part.dtype == torch.bfloat16 else part).numpy() for part in parts]
    triples = zip(parts, arrays, match_pixel_scales(arrays), strict=True)
    return [part if matched is array else torch.from_numpy(matched) for part, array, matched in triples]


def _may_be_images(part: np.ndarray) -> bool:
    """Return whether a part has numbers in the shape of images."""
    return part.ndim in (3, 4) and part.dtype.kind in "iuf" and part.size > 0


def _are_divided_levels(fractions: Sequence[np.ndarray], highest_level: float) -> bool:
    """Return whether these values are whole levels divided by 255, and about as bright as the other parts."""
    for part in fractions:
        if _are_whole(part) or not _are_whole(255 * part.astype(np.float64)):
            return False
    highest_fraction = max(part.max() for part in fractions)
    return bool(255 * highest_fraction <= 4 * highest_level)  # fifteenths are whole 255ths too


def _scale_like_first(parts: Sequence[np.ndarray], is_fraction: Sequence[bool]) -> list[np.ndarray]:
    """Return the parts with the scale of the first. Those that change also get its type."""
    dtype = parts[0].dtype
    scaled = []
    for part, is_divided in zip(parts, is_fraction, strict=True):
        if is_divided == is_fraction[0]:
            scaled.append(part)
        elif is_divided:
            scaled.append((part * 255.0).round().astype(dtype))
        else:
            scaled.append((part / 255).astype(dtype))
    return scaled


def _are_whole(values: np.ndarray) -> bool:
    """Return whether all values are whole numbers, up to the rounding of float16."""
    return bool(np.abs(values - values.round()).max() < 0.1)
