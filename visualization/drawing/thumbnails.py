"""Small pictures of single samples, for a page that shows hundreds of them. Pillow draws them in a millisecond each.

Legend: k samples, H height, W width, C channels, T steps, F features.
"""

from __future__ import annotations

import base64
import io
from collections.abc import Sequence

import numpy as np
from PIL import Image, ImageDraw

SIDE = 128  # pixels
MOST_EXACT_PIXELS = 32 * 32  # larger pictures become JPEG files
FEWEST_BANDS = 16  # features from which on a sequence is drawn as a spectrogram
LINE_COLOUR = "#0072b2"


def draw_thumbnails(inputs_k: np.ndarray | Sequence[np.ndarray]) -> list[str]:
    """Return each image (uint8 [k, H, W, C]) or sequence ([k, T, F]) as what follows 'data:image/' in an address."""
    if len(inputs_k) == 0 or inputs_k[0].ndim == 3:
        return [encode_image(draw_image(image_HWC)) for image_HWC in inputs_k]
    draw = draw_spectrogram if inputs_k[0].shape[1] >= FEWEST_BANDS else draw_curve
    return [encode_image(draw(sequence_TF)) for sequence_TF in inputs_k]


def draw_image(image_HWC: np.ndarray) -> Image.Image:
    """Return an image, made smaller if it is large. Without three channels, the first one is shown."""
    image = Image.fromarray(image_HWC if image_HWC.shape[2] == 3 else image_HWC[..., 0])
    image.thumbnail((SIDE, SIDE))
    return image


def draw_spectrogram(sequence_TF: np.ndarray) -> Image.Image:
    """Draw time to the right and features upwards; large values are dark."""
    shade_FT = 255 * (1 - np.nan_to_num(scale_to_unit(sequence_TF).T[::-1]))
    return Image.fromarray(shade_FT.astype(np.uint8)).resize((SIDE, SIDE), Image.Resampling.BOX)


def draw_curve(sequence_TF: np.ndarray) -> Image.Image:
    """Draw the known values of the first feature."""
    x_T = np.linspace(0.05, 0.95, len(sequence_TF)) * SIDE
    y_T = (0.95 - 0.9 * scale_to_unit(sequence_TF[:, 0])) * SIDE
    points = [(x, y) for x, y in zip(x_T.tolist(), y_T.tolist(), strict=True) if np.isfinite(y)]
    image = Image.new("RGB", (SIDE, SIDE), "white")
    ImageDraw.Draw(image).line(points, fill=LINE_COLOUR, width=2)
    return image


def scale_to_unit(values: np.ndarray) -> np.ndarray:
    """Return the values scaled to the range from 0 to 1. Unknown ones stay NaN."""
    known = values[np.isfinite(values)]
    if len(known) == 0:
        return values
    return (values - known.min()) / (np.ptp(known) or 1.0)


def encode_image(image: Image.Image) -> str:
    """Return the type of an image file and its content."""
    kind = "png" if image.width * image.height <= MOST_EXACT_PIXELS else "jpeg"
    file = io.BytesIO()
    image.save(file, kind, quality=75)
    return f"{kind};base64,{base64.b64encode(file.getvalue()).decode()}"
