"""An image processor for transformers that takes two steps: it fits an image to the size of the training images, and
then resizes and crops it for the network.

No class of transformers does both, so exports hold a copy of this file, which ``trust_remote_code=True`` loads.

Legend: B batch, C channels, H height, W width.
"""

from __future__ import annotations

from typing import Any

import numpy as np
import torch
from PIL import Image, ImageOps
from transformers import BaseImageProcessor, BatchFeature
from transformers.image_utils import make_flat_list_of_images

from decentralized.extras.hub.hub_wrappers import Processor


class FittingImageProcessor(BaseImageProcessor):
    """The preparation of images as in the training.

    shape: channels, height and width of the training images
    fit: how other sizes get there: "stretch", "crop" or "pad"; None: they are refused
    ground: the grey value that transparent images are laid on, or None
    levels: the values of black and white in images of more than 8 bits, or None for the upper 8 of 16 bits
    mean, std: of each channel, for pixels from 0 to 1
    second_step: the fields of a ``Processor``
    """

    shape: list[int]
    fit: str | None = None
    ground: int | None = None
    levels: list[float] | None = None
    mean: list[float]
    std: list[float]
    second_step: dict[str, Any]

    def preprocess(self, images: Any, return_tensors: str | None = None) -> BatchFeature:  # type: ignore[override]
        """Return the ``pixel_values`` of images of Pillow, or of arrays of bytes."""
        listed: Any = make_flat_list_of_images(images)
        fitted = [np.atleast_3d(np.asarray(self.fit_image(self.read_image(image)))) for image in listed]
        pixels_BCHW = torch.from_numpy(np.stack(fitted)).movedim(-1, 1) / 255
        mean_C11, std_C11 = (torch.tensor(values)[:, None, None] for values in (self.mean, self.std))
        prepared_BCHW = Processor(**self.second_step).prepare_images((pixels_BCHW - mean_C11) / std_C11)
        return BatchFeature({"pixel_values": list(prepared_BCHW.numpy())}, return_tensors)

    def read_image(self, image: Any) -> Image.Image:
        """Return an image upright, opaque, and with 8 bits for each colour."""
        if not isinstance(image, Image.Image):
            pixels = np.asarray(image)
            if pixels.dtype != np.uint8:
                raise ValueError(f"images must be those of Pillow, or arrays of uint8, not of {pixels.dtype}")
            has_channels_first = pixels.ndim == 3 and pixels.shape[0] < min(pixels.shape[1:])
            pixels = np.atleast_3d(np.moveaxis(pixels, 0, -1) if has_channels_first else pixels)
            image = Image.fromarray(pixels[..., 0] if pixels.shape[-1] == 1 else pixels)
        image = ImageOps.exif_transpose(image)
        if image.mode.startswith("I") or image.mode == "F":
            low, high = self.levels or (0, 2**16)
            values = (np.nan_to_num(np.asarray(image, np.float64), nan=low) - low) / (high - low)
            levels = (255 * values).round() if self.levels else 256 * values
            image = Image.fromarray(levels.clip(0, 255).astype(np.uint8))
        if self.ground is not None and image.has_transparency_data:
            image = Image.alpha_composite(Image.new("RGBA", image.size, (self.ground,) * 3), image.convert("RGBA"))
        return image.convert("RGB")

    def fit_image(self, image: Image.Image) -> Image.Image:
        """Return an image with the size and the channels of the training images."""
        C, H, W = self.shape
        if self.fit is None and image.size != (W, H):
            raise ValueError(f"the model needs images of {W}x{H} pixels, not {image.width}x{image.height}")
        ways: dict[str | None, Any] = {"crop": ImageOps.fit, "pad": ImageOps.pad}
        image = ways.get(self.fit, Image.Image.resize)(image, (W, H), Image.Resampling.BILINEAR)
        return image.convert("L") if C == 1 else image
