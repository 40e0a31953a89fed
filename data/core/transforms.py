"""Batches of pictures: resize, normalize, augment. No hidden state; normalize and augment are the hot path
of training, vectorized and alike on CPU and CUDA.

Legend: B batch, C channels, H height, W width, Q pixels (H * W).
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import torch
import torch.nn.functional as F
from torch import Tensor

from decentralized.utils.random import integers, uniform

CLIPPING_BOUND = 3.0
MOST_FLOAT_PIXELS = 2**22  # of images that are cropped at a time


def normalize(images_BCHW: Tensor, mean_C: Tensor, std_C: Tensor, dtype: torch.dtype = torch.float32) -> Tensor:
    """``(images / 255 - mean) / std`` for uint8 images, any leading dims ([N, B, C, H, W] as well).

    Mean and std are in [0, 1] units. The memory layout of the images is kept (channels_last stays
    channels_last), and the values are the same to the bit in either layout. float16 and bfloat16
    are rounded once, from a float32 result.
    """
    return scale_and_shift(images_BCHW, *normalization(mean_C.to(images_BCHW.device), std_C, dtype), dtype)


def normalization(mean_C: Tensor, std_C: Tensor, dtype: torch.dtype) -> tuple[Tensor, Tensor]:
    """Scale and shift [C] that map bytes to normalized values."""
    compute = torch.float64 if dtype == torch.float64 else torch.float32
    mean_C, std_C = mean_C.to(compute), std_C.to(mean_C.device, compute)
    return 1 / (255 * std_C), -mean_C / std_C


def scale_and_shift(images_BCHW: Tensor, scale_C: Tensor, shift_C: Tensor, dtype: torch.dtype) -> Tensor:
    """``images * scale + shift`` by channel; see :func:`normalize`."""
    images_BHWC = images_BCHW.movedim(-3, -1)
    if images_BHWC.is_contiguous() and not images_BCHW.is_contiguous():
        # Broadcasting over an innermost dimension of 3 is ten times slower than over whole rows.
        width = images_BCHW.shape[-1]
        rows = images_BHWC.flatten(-2).to(scale_C.dtype).mul_(scale_C.repeat(width)).add_(shift_C.repeat(width))
        return rows.view(images_BHWC.shape).movedim(-1, -3).to(dtype)
    return images_BCHW.to(scale_C.dtype).mul_(scale_C[:, None, None]).add_(shift_C[:, None, None]).to(dtype)


def standardize(
    sequences_nTF: Tensor, mean_F: Tensor, std_F: Tensor, is_clipped: bool = False,
    linear: Sequence[Sequence[float]] = (),
) -> Tensor:  # fmt: skip
    """Return sequences [n, T, F + 1]: standardized features, 0 where unknown, and a last column that is 1 at steps of
    which anything is known. ``is_clipped``: the features pass through :func:`clip_smoothly`, but for the ``linear``
    ones. Each of these has a place, a further divisor, and a bound (extras/tables/columns/large_values.py)."""
    known_nTF = sequences_nTF.isfinite()
    scaled_nTF = ((sequences_nTF - mean_F) / std_F).where(known_nTF, 0.0)
    if is_clipped:
        scaled_nTF = clip_features(scaled_nTF, linear)
    return torch.cat([scaled_nTF, known_nTF.any(-1, keepdim=True)], -1)


def clip_features(scaled_nTF: Tensor, linear: Sequence[Sequence[float]]) -> Tensor:
    """Return smoothly clipped features. The ``linear`` ones are only divided, and are unknown from their bound on."""
    clipped_nTF = clip_smoothly(scaled_nTF)
    if not linear:
        return clipped_nTF
    by_place = {place: (divisor, bound) for place, divisor, bound in linear}
    pairs = [by_place.get(place, (1.0, 0.0)) for place in range(scaled_nTF.shape[-1])]
    divisor_F, bound_F = scaled_nTF.new_tensor(pairs).unbind(1)
    bounded_nTF = scaled_nTF.where(scaled_nTF.abs() < bound_F, 0.0)
    return torch.where(bound_F > 0, bounded_nTF / divisor_F, clipped_nTF)


def clip_smoothly(values: Tensor) -> Tensor:
    """Return the values bent into (-3, 3), in their order; small ones hardly change (Holzmüller et al. 2024, arXiv
    2407.04491)."""
    values = values.clamp(-1e6, 1e6)  # squares stay finite
    return values / (1 + (values / CLIPPING_BOUND).square()).sqrt()


def select_features(sequences_nTF: Tensor, places: Sequence[int] | None) -> Tensor:
    """Return the features at these places, and NaN for the place -1; all of them without places."""
    if places is None:
        return sequences_nTF
    padded_nTF = F.pad(sequences_nTF * 1.0, (1, 0), value=torch.nan)  # whole numbers have no NaN
    return padded_nTF[..., [place + 1 for place in places]]


PHOTO_AUGMENTATIONS: dict[str, dict[str, Any]] = {  # the arguments of augment
    "crop": {"flip": False},
    "flip": {"pad": 0},
    "crop_flip": {},
    "shift": {"pad": 2, "mode": "replicate", "flip": False},
    "shift_flip": {"pad": 2, "mode": "replicate"},  # gentler than crop_flip, and without its black borders
}


def augment(images_BCHW: Tensor, keys_B: Tensor, pad: int = 4, flip: bool = True, mode: str = "constant") -> Tensor:
    """Random crop out of the padded image, then a horizontal flip with probability 1/2. ``mode``: that of ``F.pad``.

    ``keys_B`` (int64, on the images' device) holds one hash per sample; what happens to a sample is
    a pure function of its key. uint8 in, uint8 out, same shape and memory layout.
    """
    _, _, height, width = images_BCHW.shape
    shifts, device = 2 * pad + 1, images_BCHW.device
    # One draw a sample decides all three: hashing costs as much as moving the pixels of a small batch. (Cutting images
    # out one by one with NumPy takes 0.83 of the time of the gather below, but holds the interpreter's lock.)
    draw_B1 = integers(shifts * shifts * (2 if flip else 1), "augment", keys_B)[:, None]
    column_W = torch.arange(width, device=device)
    row_BH = draw_B1 % shifts + torch.arange(height, device=device)
    column_BW = torch.where(draw_B1 < shifts * shifts, column_W, column_W.flip(0))
    column_BW = column_BW + draw_B1 // shifts % shifts

    pixel_BQ = (row_BH[:, :, None] * (width + 2 * pad) + column_BW[:, None, :]).flatten(1)
    padded_BCQ = F.pad(images_BCHW, (pad, pad, pad, pad), mode).flatten(2)
    index_BCQ = pixel_BQ[:, None, :].expand(-1, images_BCHW.shape[1], -1)
    augmented_BCHW = padded_BCQ.gather(2, index_BCQ).view(images_BCHW.shape)
    if not images_BCHW.is_contiguous() and images_BCHW.is_contiguous(memory_format=torch.channels_last):
        return augmented_BCHW.contiguous(memory_format=torch.channels_last)
    return augmented_BCHW


NOISE = 0.1  # of a feature's deviation
MASKED_STEPS, MASKED_FEATURES = 0.2, 0.2  # the longest mask, as a share


def augment_sequences(inputs_BTF: Tensor, keys_B: Tensor, kind: str) -> Tensor:
    """'noise': normal noise of a tenth of a deviation on every feature; 'mask': a stretch of steps and a band of
    features set to 0, the mean (SpecAugment; Park et al. 2019). Any leading dims; the last column stays as it is. A
    pure function of each sample's key."""
    *_, T, F1 = inputs_BTF.shape
    device = inputs_BTF.device
    if kind == "noise":
        place_TF = torch.arange(T * (F1 - 1), device=device).view(T, F1 - 1)
        keys = keys_B[..., None, None]
        radius, angle = (uniform(name, keys, place_TF) for name in ("radius", "angle"))  # Box and Muller 1958
        noise = (-2 * (1 - radius).log()).sqrt() * (2 * torch.pi * angle).cos()
        there = inputs_BTF[..., -1:]
        return torch.cat([inputs_BTF[..., :-1] + NOISE * (noise * there).to(inputs_BTF.dtype), there], -1)
    kept = []
    for name, size, share in (("steps", T, MASKED_STEPS), ("features", F1 - 1, MASKED_FEATURES)):
        length_B = integers(int(share * size) + 1, name, "length", keys_B)
        start_B = (uniform(name, "start", keys_B) * (size - length_B + 1)).long()
        place = torch.arange(size, device=device)
        kept.append((place < start_B[..., None]) | (place >= (start_B + length_B)[..., None]))
    kept_BTF = kept[0][..., None] & kept[1][..., None, :]
    return torch.cat([inputs_BTF[..., :-1] * kept_BTF, inputs_BTF[..., -1:]], -1)


def resize(images_BCHW: Tensor, size: int, fit: str = "crop") -> Tensor:
    """Return images [B, C, size, size] as Pillow makes them of files (bilinear, antialiased), up to the rounding of
    bytes, which must be on the CPU. ``fit``: the shorter side becomes ``size`` and the centre is cropped, the longer
    side does and black bars are added (pad), or both do (stretch)."""
    height, width = images_BCHW.shape[-2:]
    if height == width == size:
        return images_BCHW
    if fit == "stretch" or height == width:
        return F.interpolate(images_BCHW, (size, size), mode="bilinear", antialias=True).contiguous()
    if fit == "pad":
        return resize_between_bars(images_BCHW, size)
    if torch.compiler.is_compiling():  # an export has batches of any size
        return resize_centre(images_BCHW, size)
    parts = images_BCHW.split(max(1, MOST_FLOAT_PIXELS // (height * width)))
    return torch.cat([resize_centre(part, size) for part in parts])


def resize_between_bars(images_BCHW: Tensor, size: int) -> Tensor:
    """Return images whose longer side is ``size``, in the middle of a black square."""
    height, width = images_BCHW.shape[-2:]
    longer = torch.sym_float(torch.sym_max(height, width))  # an export keeps both sides free, and divides only floats
    new_height, new_width = (torch.sym_max(1, round(side / longer * size)) for side in (height, width))
    resized_BCHW = F.interpolate(images_BCHW, (new_height, new_width), mode="bilinear", antialias=True)
    above = round((size - new_height) / 2.0)  # as Pillow does: a margin of 3 is 2 + 1, and one of 5 is 2 + 3
    left = round((size - new_width) / 2.0)
    return F.pad(resized_BCHW, (left, size - new_width - left, above, size - new_height - above))


def resize_centre(images_BCHW: Tensor, size: int) -> Tensor:
    """Return the largest square in the middle of the images, resized. Its edges may lie inside pixels, which
    ``F.interpolate`` cannot express."""
    height, width = images_BCHW.shape[-2:]
    shorter = torch.sym_min(height, width)
    has_bytes = images_BCHW.dtype == torch.uint8
    pixels = images_BCHW.float() if has_bytes else images_BCHW
    for length in (width, height):  # rows first, as Pillow does
        pixels = (pixels @ weigh_pixels(length, shorter, size).to(pixels)).transpose(-1, -2)
        if has_bytes:
            pixels = (pixels + 0.5).floor()
    return pixels.to(images_BCHW.dtype).contiguous()


def weigh_pixels(length: int, kept: int, size: int) -> Tensor:
    """Return the weights [length, size] by which the ``kept`` pixels in the middle of a row become ``size`` pixels."""
    step = torch.scalar_tensor(kept, dtype=torch.float64) / size
    old_centres = torch.arange(length, dtype=torch.float64) + 0.5 - torch.scalar_tensor(length, dtype=torch.float64) / 2
    new_centres = (torch.arange(size, dtype=torch.float64) + 0.5 - size / 2) * step
    distances = (old_centres[:, None] - new_centres).abs() / step.clamp(min=1.0)
    weights = (1 - distances).clamp(min=0.0)
    return weights / weights.sum(0)
