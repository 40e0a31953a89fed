"""Digests of what files hold, by which test and validation sets are drawn.

They are taken of the decoded content, so an image in memory has the digest of its file. They are taken before a flag
such as ``--image_size`` or ``--sound_seconds`` changes that content, so these flags draw no other test set.

Legend: k files.
"""

from __future__ import annotations

import io
import unicodedata
from collections.abc import Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor

import numpy as np
from PIL import Image, ImageOps

from decentralized.data.core.digests import digest_contents
from decentralized.data.core.held_files import read_content
from decentralized.data.readers.image_files import PICTURE_FORMATS
from decentralized.utils.process.machine import cores

ENOUGH_PIXELS = 512  # a side: a larger JPEG is decoded at a fraction of its size, which is much faster
SMALL_FILE = 8192  # bytes: threads only slow down the decoding of such files


def digest_image_files(files: Sequence[str]) -> np.ndarray:
    """Return a digest of the upright pixels of each readable image file: int64 [k]."""
    if len(read_content(files[0], "the image")) < SMALL_FILE:
        return digest_contents(map(_read_pixels, files))
    with ThreadPoolExecutor(min(16, cores())) as pool:
        return np.concatenate(list(pool.map(lambda file: digest_contents([_read_pixels(file)]), files)))


def _read_pixels(file: str) -> bytes:
    """Return the pixels of an image in a form that does not depend on its file format."""
    with Image.open(io.BytesIO(read_content(file, "the image")), formats=PICTURE_FORMATS) as opened:
        opened.draft(None, (ENOUGH_PIXELS, ENOUGH_PIXELS))
        image = ImageOps.exif_transpose(opened) if "exif" in opened.info else opened
        if image.mode.startswith("I") or image.mode == "F":
            return np.asarray(image).astype("<f4").tobytes()
        if image.has_transparency_data:
            return image.convert("RGBA").tobytes()
        return image.convert("RGB").convert("RGBA").tobytes()


def digest_wording(texts: Iterable[str]) -> np.ndarray:
    """Return a digest of each text that ignores letter case and spacing: int64 [k]."""
    plain_texts = (" ".join(unicodedata.normalize("NFC", text).casefold().split()) for text in texts)
    return digest_contents(text.encode(errors="replace") for text in plain_texts)
