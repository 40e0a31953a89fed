"""Give all parts of some images one scale, where only some parts were divided by 255."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
import torch
from torch import Tensor

from decentralized.utils.errors import UsageError

BRIGHT = 128  # only bytes reach this level; small whole numbers may have any maximum
LOOKED_AT = 100  # images of a part


def match_pixel_scales(parts: Sequence[np.ndarray]) -> list[np.ndarray]:
    """Return the parts on the scale of the first, if some range up to 1 and the others up to 255. Return other inputs
    as they are. Raise UsageError if images have two scales whose factor is unknown."""
    may_be_images = all(part.ndim in (3, 4) and part.dtype.kind in "iuf" and part.size for part in parts)
    if len(parts) < 2 or not may_be_images:
        return list(parts)
    highs = [float(part.max()) for part in parts]
    if min(highs) > 1 or not 2 < max(highs) <= 255 or any(part.min() < 0 for part in parts):
        return list(parts)
    is_fraction = [part.dtype.kind == "f" and 0 < high <= 1 for part, high in zip(parts, highs, strict=True)]
    fractions = [part[:LOOKED_AT] for part, is_one in zip(parts, is_fraction, strict=True) if is_one]
    if not fractions:
        return list(parts)

    # Floats of three dimensions may be sequences, which need proof of the division.
    are_images = any(part.ndim == 4 or part.dtype == np.uint8 for part in parts)
    has_levels = _are_whole(parts[int(np.argmax(highs))][:LOOKED_AT])
    is_divided = all(_are_whole(255 * part.astype(np.float64)) and not _are_whole(part) for part in fractions)
    is_alike = 255 * max(part.max() for part in fractions) <= 4 * max(highs)  # fifteenths are whole 255ths too
    if not (has_levels and is_divided and is_alike) and not (are_images and max(highs) >= BRIGHT):
        if are_images and has_levels:
            raise UsageError(f"some images range up to 1, and others up to {max(highs):g}: give all images one scale.")
        return list(parts)

    first = parts[0]
    pairs = zip(parts, is_fraction, strict=True)
    if is_fraction[0]:
        return [part if is_one else (part / 255).astype(first.dtype) for part, is_one in pairs]
    return [(part * 255.0).round().astype(first.dtype) if is_one else part for part, is_one in pairs]


def match_tensor_scales(parts: Sequence[Tensor]) -> list[Tensor]:
    """Apply :func:`match_pixel_scales` to tensors."""
    arrays = [(part.float() if part.dtype == torch.bfloat16 else part).numpy() for part in parts]
    triples = zip(parts, arrays, match_pixel_scales(arrays), strict=True)
    return [part if matched is array else torch.from_numpy(matched) for part, array, matched in triples]


def _are_whole(values: np.ndarray) -> bool:
    """Return whether all values are whole numbers, up to the rounding of float16."""
    return bool(np.abs(values - values.round()).max() < 0.1)
