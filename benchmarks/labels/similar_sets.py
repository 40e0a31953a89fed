"""Make sets of images in which some are similar, from CIFAR-10's originals and the digits.

In bursts and augmented copies, the frames of a scene share a label. In the digits and before a fixed camera, all images
are similar, but each has its own label.

Legend: s scenes, m images, f frames of a scene.
"""

from __future__ import annotations

from functools import lru_cache
from pathlib import Path
from typing import NamedTuple

import numpy as np
from PIL import Image, ImageEnhance, ImageOps
from sklearn.datasets import load_digits

SIDE = 64
CLASSES = 10
WRONG_SHARE = 0.2
OBJECT_SIDE = 32  # before the fixed camera


class Scenes(NamedTuple):
    """Hold images [s, f, 3, SIDE, SIDE], and the true class [s] of each scene."""

    images_sf: np.ndarray
    true_s: np.ndarray


@lru_cache(1)
def make_scenes(cifar: str, kind: str, count: int, frames: int, seed: int) -> Scenes:
    """Return so many scenes of a kind: bursts, augmented, camera or digits. More frames leave the first ones alone."""
    if kind == "digits":
        digits = load_digits()
        originals_s, true_s = (15 * digits.images).astype(np.uint8), digits.target
    else:
        with np.load(Path(cifar, "cifar10.npz"), allow_pickle=False) as archive:
            originals_s, true_s = archive["x_train"].transpose(0, 2, 3, 1), archive["y_train"]
    background, *drawn = np.random.default_rng(seed).permutation(len(true_s))[: count + 1]
    view = Image.fromarray(originals_s[background]).convert("RGB").resize((SIDE, SIDE), Image.Resampling.BICUBIC)

    def take_frame(original: Image.Image, generator: np.random.Generator) -> Image.Image:
        if kind == "bursts":
            return shift_image(original, generator)
        if kind == "augmented":
            return augment_image(original, generator)
        if kind == "camera":
            return paste_object(original, view, generator)
        return original.resize((SIDE, SIDE), Image.Resampling.BICUBIC)

    images = []
    for i in drawn:
        original, generator = Image.fromarray(originals_s[i]).convert("RGB"), np.random.default_rng([seed, i])
        images.append([np.asarray(take_frame(original, generator)).transpose(2, 0, 1) for _ in range(frames)])
    return Scenes(np.array(images), true_s[drawn].astype(np.int64))


def shift_image(image: Image.Image, generator: np.random.Generator) -> Image.Image:
    """Return a frame of a camera that shakes by up to an eighth of its view."""
    margin = SIDE // 8
    left, top = generator.integers(0, margin + 1, 2).tolist()
    return image.resize((SIDE + margin,) * 2, Image.Resampling.BICUBIC).crop((left, top, left + SIDE, top + SIDE))


def augment_image(image: Image.Image, generator: np.random.Generator) -> Image.Image:
    """Return a copy that is rotated, cropped, perhaps mirrored, and in another light."""
    large = image.resize((SIDE * 5 // 4,) * 2, Image.Resampling.BICUBIC)
    large = large.rotate(generator.uniform(-10, 10), Image.Resampling.BICUBIC)
    left, top = generator.integers(SIDE // 16, SIDE * 3 // 16 + 1, 2).tolist()
    copy = large.crop((left, top, left + SIDE, top + SIDE))
    if generator.random() < 0.5:
        copy = ImageOps.mirror(copy)
    for enhancer in ImageEnhance.Brightness, ImageEnhance.Color:
        copy = enhancer(copy).enhance(generator.uniform(0.75, 1.25))
    return copy


def paste_object(image: Image.Image, view: Image.Image, generator: np.random.Generator) -> Image.Image:
    """Return the view of a fixed camera, a quarter of which shows this image."""
    frame = view.copy()
    left, top = generator.integers(SIDE // 8, SIDE * 3 // 8 + 1, 2).tolist()
    frame.paste(image.resize((OBJECT_SIDE, OBJECT_SIDE)), (left, top))
    return frame


def spoil_labels(true_s: np.ndarray, seed: int) -> np.ndarray:
    """Return labels [s] of which WRONG_SHARE are another class at random."""
    generator = np.random.default_rng([seed, len(true_s)])
    is_wrong_s = generator.permutation(len(true_s)) < WRONG_SHARE * len(true_s)
    return np.where(is_wrong_s, (true_s + generator.integers(1, CLASSES, len(true_s))) % CLASSES, true_s)
