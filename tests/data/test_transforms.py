"""Normalization, augmentation and resizing against plain implementations."""

import numpy as np
import pytest
import torch
from PIL import Image, ImageOps

from decentralized.data.core.transforms import PHOTO_AUGMENTATIONS, augment, normalize, resize
from decentralized.utils.random import integers

BILINEAR = Image.Resampling.BILINEAR


def batch(*shape, seed=0):
    return torch.randint(0, 256, shape, dtype=torch.uint8, generator=torch.Generator().manual_seed(seed))


@pytest.mark.parametrize("channels", [1, 3])
@pytest.mark.parametrize("dtype", [torch.float64, torch.float32, torch.bfloat16])
def test_normalize(channels, dtype):
    images = batch(2, 5, channels, 7, 6)
    mean, std = torch.rand(channels) * 0.5, torch.rand(channels) * 0.5 + 0.1
    exact = (images.double() / 255 - mean.double()[:, None, None]) / std.double()[:, None, None]
    out = normalize(images, mean, std, dtype)
    assert out.dtype == dtype and out.is_contiguous()
    tolerance = {torch.float64: 1e-12, torch.float32: 2e-6, torch.bfloat16: 2**-8}[dtype]
    assert torch.allclose(out.double(), exact, rtol=tolerance, atol=tolerance)
    assert torch.equal(normalize(images[0], mean, std, dtype), out[0])

    last = images[0].contiguous(memory_format=torch.channels_last)
    normalized = normalize(last, mean, std, dtype)
    assert normalized.stride() == last.stride() and torch.equal(normalized, out[0])
    last = images.movedim(2, -1).contiguous().movedim(-1, 2)
    normalized = normalize(last, mean, std, dtype)
    assert normalized.stride() == last.stride() and torch.equal(normalized, out)


def augment_loop(images, keys, pad, flip):
    shifts, out = 2 * pad + 1, torch.zeros_like(images)
    _, _, height, width = images.shape
    for b, draw in enumerate(integers(shifts**2 * (1 + flip), "augment", keys).tolist()):
        top, left, mirrored = draw % shifts, draw // shifts % shifts, draw // shifts**2
        for y in range(height):
            for x in range(width):
                from_y, from_x = y + top - pad, (width - 1 - x if mirrored else x) + left - pad
                if 0 <= from_y < height and 0 <= from_x < width:
                    out[b, :, y, x] = images[b, :, from_y, from_x]
    return out


@pytest.mark.parametrize("pad, flip", [(0, True), (1, False), (2, True), (4, True)])
@pytest.mark.parametrize("layout", [torch.contiguous_format, torch.channels_last])
def test_augment_equals_the_plain_loop(pad, flip, layout):
    images, keys = batch(9, 3, 6, 5).contiguous(memory_format=layout), torch.arange(9) * 7919
    out = augment(images, keys, pad, flip)
    assert torch.equal(out, augment_loop(images, keys, pad, flip))
    assert out.dtype == torch.uint8 and out.stride() == images.stride()


def test_augment_is_a_function_of_the_key_and_draws_all_crops_evenly():
    image = torch.arange(1, 10, dtype=torch.uint8).view(1, 1, 3, 3)
    keys = torch.arange(9000)
    out = augment(image.expand(9000, 1, 3, 3), keys, pad=1)
    assert torch.equal(augment(image.expand(5, 1, 3, 3), keys[100:105], pad=1), out[100:105])
    kinds, count = out.flatten(1).unique(dim=0, return_counts=True)
    assert len(kinds) == 18  # 3 x 3 crops, each plain or mirrored
    assert count.min() > 400 and count.max() < 600  # 500 expected, standard deviation 22


def test_shifts_repeat_the_border_where_crops_leave_it_black():
    images, keys = batch(200, 3, 6, 5).clamp(min=1), torch.arange(200)
    shifted = augment(images, keys, **PHOTO_AUGMENTATIONS["shift_flip"])
    cropped = augment_loop(images, keys, pad=2, flip=True)
    assert shifted.min() > 0 and cropped.min() == 0
    assert torch.equal(shifted[cropped > 0], cropped[cropped > 0])


def test_resize_agrees_with_pil():
    images = batch(3, 3, 20, 20)
    for size in (7, 33):
        resized = resize(images, size)
        for image, one in zip(images, resized, strict=True):
            picture = Image.fromarray(image.permute(1, 2, 0).numpy())
            expected = np.asarray(picture.resize((size, size), BILINEAR)).astype(int)
            assert abs(one.permute(1, 2, 0).numpy() - expected).max() <= 1
    assert resize(images, 20) is images
    stripes = torch.tensor([0, 200, 90], dtype=torch.uint8).repeat_interleave(8)
    picture = Image.fromarray(stripes.repeat(8, 1).numpy())
    cropped = resize(stripes.expand(1, 1, 8, 24), 4)
    assert cropped[0, 0, :, 1:3].unique().tolist() == [200]  # of the three stripes the one in the centre
    assert abs(cropped[0, 0].numpy() - np.asarray(ImageOps.fit(picture, (4, 4), BILINEAR)).astype(int)).max() <= 1
