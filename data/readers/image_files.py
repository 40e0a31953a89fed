"""Image files: which ones lie in a folder, and their pixels.

PIL reads them, but only formats that are decoded inside this process and hold one picture or pages of it (the
first is taken): EPS and WMF start other programs.

Legend: k files, C channels, H height, W width.
"""

from __future__ import annotations

import contextlib
import functools
import io
import os
import warnings
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np
from PIL import Image, ImageChops, ImageOps, UnidentifiedImageError

from decentralized.data.core.decoded import Damaged, Decoded
from decentralized.data.core.file_search import displayable, find_files, listed
from decentralized.data.core.held_files import HeldFile, read_content
from decentralized.utils.errors import UsageError
from decentralized.utils.process.machine import cores, memory
from decentralized.utils.process.progress import bar

if TYPE_CHECKING:
    from torch import Tensor

    from decentralized.data.core.arrays import ReadOptions
    from decentralized.data.core.kinds import SampleKind

PICTURE_FORMATS = (
    "JPEG", "PNG", "BMP", "DIB", "WEBP", "GIF", "PPM", "TIFF", "JPEG2000", "AVIF", "PCX", "SGI", "SUN", "DDS", "QOI",
    "ICO", "TGA",
)  # fmt: skip
ORIENTATION = 0x0112  # the EXIF tag
NEARLY_WHITE = 224  # the mean grey value of what transparent images show, from which on white would hide it
OUTSIDE = 0.001  # share of the darkest and of the brightest pixels that may be outliers, in images of more than 8 bits
FEW = 20  # where fewer than one picture in so many has colour, they become grey as the others are


class NeedsImageSize(UsageError):
    """Images cannot be samples as they are: they differ in size, or are too large for the memory."""


@functools.cache
def picture_suffixes() -> frozenset[str]:
    """The endings of picture files, '.jpg' and so on. An MPO is a JPEG with more pictures behind the first."""
    return frozenset(s for s, name in Image.registered_extensions().items() if name in (*PICTURE_FORMATS, "MPO"))


def find_pictures(folder: Path | str) -> tuple[list[str], list[str]]:
    """The picture files in the folder and its subfolders, sorted by path, and the files that are none."""
    return find_files(folder, picture_suffixes())


def check_memory(count: int, channels: int, height: int, width: int) -> None:
    """Raises UsageError where ``count`` pictures take more bytes than the machine has, which would kill the
    process instead."""
    if count * channels * height * width > memory():
        raise NeedsImageSize(
            f"{count:,} images of {width}x{height} pixels do not fit into memory: use a smaller --image_size"
        )


@dataclass(frozen=True)
class Reading:
    """How image files become samples, where that changes their pixels. ``size``: pixels a side (None: as they are).
    ``fit``: how an image that is no square gets that size. ``ground``: the grey value that transparent images are
    laid on (None: they show the colour that their files hide).
    ``levels``: the values of images with more than 8 bits that become black and white (None: 0 and 65,535).
    ``channels``: 1 or 3 (None: as most images have it)."""

    size: int | None = None
    fit: str = "crop"
    ground: int | None = None
    levels: tuple[float, float] | None = None
    channels: int | None = None

    @classmethod
    def of(cls, record: Mapping[str, Any], size: int | None, channels: int) -> Reading:
        """As ``Arrays.reading`` has it; some stored models have an empty one."""
        levels = record.get("levels")
        return cls(size, record.get("fit", "crop"), record.get("ground"), levels and tuple(levels), channels)

    def record(self) -> dict[str, Any]:
        """JSON-able, for ``Arrays.reading``."""
        return {"kind": "images", "fit": self.fit, "ground": self.ground, "levels": self.levels}


def read_pictures(files: list[str], options: ReadOptions) -> Decoded:
    """The images of a data set. Pixels say whether an image has colour, and where hardly any has, C = 1."""
    reading = Reading(options.image_size, options.image_fit or "stretch", common_ground(files), common_levels(files))
    unresized = replace(reading, size=None)
    if options.may_stay_small and options.is_left_small(*_first(files, unresized, by_pixels=True)[1]):
        with contextlib.suppress(NeedsImageSize):  # the other images have other sizes
            return read_pictures(files, replace(options, image_size=None))
    decoded, pictures = _decode_all(files, reading, options.progress, by_pixels=True)
    notes = _notes(decoded.kept(files), pictures, reading, grey=decoded.inputs.shape[1] == 1)
    return replace(decoded, notes=tuple(notes), reading=reading.record())


def decode_as(files: list[str], reading: Reading) -> Decoded:
    """The images as ``reading`` says. Raises UsageError where none can be read, or where they differ in size and no
    size is given."""
    return _decode_all(files, reading, progress=False, by_pixels=False)[0]


def decode_images(files: list[str], samples: SampleKind) -> tuple[list[str], Tensor]:
    """Return the files, and their images as a model's training read its own."""
    channels, height, width = samples.shape
    images = decode_as(files, Reading.of(samples.reading, height if height == width else None, channels)).whole().inputs
    if tuple(images.shape[2:]) != (height, width):
        raise UsageError(f"the model needs images of {width}x{height} pixels: resize {displayable(files[0])}.")
    return files, images


def _decode_all(
    files: list[str], reading: Reading, progress: bool, by_pixels: bool
) -> tuple[Decoded, list[Picture]]:
    """The images, and what their files were like (without content and pixels), of those that can be read."""
    import torch  # takes seconds, and who only wants to know what files hold does without

    first, shape_HW = _first(files, reading, by_pixels)
    check_memory(len(files), 3, *shape_HW)
    images_kCHW = np.empty((len(files), 3, *shape_HW), np.uint8)
    found: list[Picture | Damaged | None] = [None] * len(files)

    def decode_part(part: range) -> int:
        for i in part:
            try:
                picture_CHW, found[i] = _decode(files[i], reading, by_pixels)
            except Damaged as error:
                found[i] = error
                continue
            if picture_CHW.shape[1:] != shape_HW:
                (height, width), (other_height, other_width) = shape_HW, picture_CHW.shape[1:]
                raise NeedsImageSize(
                    f"images differ in size ({displayable(first)} is {width}x{height}, {displayable(files[i])} is "
                    f"{other_width}x{other_height}): set a common size, such as --image_size 64"
                )
            images_kCHW[i, : len(picture_CHW)] = picture_CHW
        return len(part)

    # PIL frees the interpreter lock only while it decodes: for small files one thread is the fastest.
    size = len(first.content) if isinstance(first, HeldFile) else os.path.getsize(first)
    threads = 1 if size < 8192 else min(16, cores())
    parts = [range(start, min(start + 64, len(files))) for start in range(0, len(files), 64)]
    with (
        ThreadPoolExecutor(threads) as pool,
        bar(len(files), "decoding", "image", not progress) as ticks,
    ):
        for done in pool.map(decode_part, parts):
            ticks.update(done)
    damaged = {i: one for i, one in enumerate(found) if isinstance(one, Damaged)}
    pictures = [one for one in found if isinstance(one, Picture)]
    if damaged:
        images_kCHW = np.delete(images_kCHW, list(damaged), axis=0)
    coloured = [i for i, picture in enumerate(pictures) if picture.coloured]
    grey = not coloured or (by_pixels and FEW * len(coloured) < len(pictures))
    if reading.channels == 1 or (reading.channels is None and grey):
        for i in coloured:
            images_kCHW[i, 0] = Image.fromarray(images_kCHW[i].transpose(1, 2, 0)).convert("L")
        images_kCHW = images_kCHW[:, :1].copy()
    else:
        grey_k = np.array([not picture.coloured for picture in pictures])
        images_kCHW[grey_k, 1:] = images_kCHW[grey_k, :1]
    return Decoded(torch.from_numpy(images_kCHW), damaged), pictures


def _first(files: list[str], reading: Reading, by_pixels: bool) -> tuple[str, tuple[int, ...]]:
    """The first file that can be read, and the height and width of its sample. Raises what is wrong with the very first
    where none can."""
    errors = []
    for file in files:
        try:
            return file, _decode(file, reading, by_pixels)[0].shape[1:]
        except Damaged as error:
            errors.append(error)
    raise errors[0]


def _decode(file: str, reading: Reading, by_pixels: bool) -> tuple[np.ndarray, Picture]:
    """One image as uint8 [C, H, W], C = 1 for grey ones, turned upright; and what its file was like."""
    found = read_picture(file, 2 * reading.size if reading.size else None, reading)
    image = fitted(found.image, reading.size, reading.fit) if reading.size else found.image
    if by_pixels and image.mode == "RGB" and not _has_colour(image):
        image = image.convert("L")
    pixels = np.asarray(image)
    about = replace(found, content=b"", image=None, coloured=image.mode == "RGB")
    return pixels[None] if pixels.ndim == 2 else pixels.transpose(2, 0, 1), about


def fitted(image: Image.Image, size: int, fit: str) -> Image.Image:
    """The image with ``size`` pixels a side: cut to a square, with black bars, or stretched."""
    if fit == "crop":
        return ImageOps.fit(image, (size, size), Image.Resampling.BILINEAR)
    if fit == "pad":
        return ImageOps.pad(image, (size, size), Image.Resampling.BILINEAR)
    return image.resize((size, size), Image.Resampling.BILINEAR)


def common_ground(files: list[str]) -> int:
    """What transparent images are laid on: white, or black where that would hide what they show, as of white icons. A
    hundred of the files tell."""
    seen = weight = 0.0
    for file in files[:: len(files) // 100 + 1]:
        with contextlib.suppress(UsageError), _opened(file) as (_, picture):
            if picture.has_transparency_data and not _is_deep(picture.mode):
                grey, opacity = np.asarray(picture.convert("RGBA").convert("LA"), np.float64).reshape(-1, 2).T
                seen, weight = seen + grey @ opacity, weight + opacity.sum()
    return 0 if weight and seen / weight > NEARLY_WHITE else 255


def common_levels(files: list[str]) -> tuple[float, float] | None:
    """The values that become black and white where images have more than 8 bits: the smallest and the largest of the
    data set, or, where a few outliers would take most of the range, those of all but the outliers. None where the first
    image has 8 bits, or any other: then all of the range counts, so that images of both kinds are alike."""

    def values(file: str) -> np.ndarray | None:
        """The ends, and a sample of the pixels between them; None of an image with 8 bits."""
        try:
            with _opened(file) as (_, picture):
                if not _is_deep(picture.mode):
                    return None
                pixels = np.asarray(picture).ravel()
        except UsageError:  # said when it is decoded
            return np.empty(0)
        if pixels.dtype.kind == "f":
            pixels = pixels[np.isfinite(pixels)]
        ends = [pixels.min(), pixels.max()] if len(pixels) else []
        return np.append(ends, pixels[:: max(1, len(pixels) * len(files) // 10**6) | 1])

    if not files or values(files[0]) is None:
        return None
    found = []
    with ThreadPoolExecutor(min(16, cores())) as pool:
        for one in pool.map(values, files):
            if one is None:
                pool.shutdown(cancel_futures=True)
                return None
            found.append(one)
    ends, inner = (np.concatenate(part) for part in zip(*((one[:2], one[2:]) for one in found), strict=True))
    if len(ends) == 0:
        return None
    low, high = np.quantile(inner, (OUTSIDE, 1 - OUTSIDE))
    if not 0 < high - low < (ends.max() - ends.min()) / 2:
        low, high = ends.min(), ends.max()
    return float(low), float(high)


def say_levels(low: float, high: float) -> str:
    """A note on what images of more than 8 bits lose."""
    return (
        f"images with more than 8 bits: values from {low:,.6g} to {high:,.6g} are mapped to 0 to 255, in steps of "
        f"{(high - low) / 255:,.3g}; convert them to 8 bits to choose another range"
    )


def _notes(files: list[str], pictures: list[Picture], reading: Reading, grey: bool) -> Iterator[str]:
    """What of the images is not in the samples, and what to do about it."""
    count = len(files)
    coloured = [file for file, one in zip(files, pictures, strict=True) if one.coloured]
    if 0 < len(coloured) < count / 2:
        folder = os.path.commonpath([os.path.dirname(os.path.abspath(file)) for file in files])
        coloured = [os.path.relpath(file, folder) for file in coloured]
        what = "all are read in greyscale" if grey else "all are read in colour"
        yield f"{len(coloured):,} of {count:,} images have colour ({listed(coloured, most=3)}): {what}"
    if transparent := sum(one.transparent for one in pictures):
        ground = "white" if reading.ground else "black, since their content is white"
        yield (
            f"{transparent:,} of {count:,} images have transparency: their background becomes {ground}; choose another "
            "background in the files if this hides something"
        )
    if reading.levels is not None:
        yield say_levels(*reading.levels)
    elif deep := sum(one.deep for one in pictures):
        yield (
            f"{deep:,} of {count:,} images have 16 bits per channel, of which only the upper 8 are read; convert them "
            "to 8 bits to choose the range"
        )
    longer = [max(one.size) / min(one.size) for one in pictures]
    odd = sum(ratio > 1.01 for ratio in longer)
    if reading.size and odd and reading.fit == "crop":
        cut = 1 - sum(1 / ratio for ratio in longer) / count
        yield (
            f"--image_fit crop removes {100 * cut:.0f} % of the pixels ({odd:,} of {count:,} images are not square); "
            "--image_fit pad or stretch keeps all"
        )
    if reading.size and odd and reading.fit == "stretch":
        yield (
            f"{odd:,} of {count:,} images are not square (up to {max(longer):.3g} times as long as wide) and are "
            f"stretched to {reading.size}x{reading.size} pixels; --image_fit pad keeps their proportions, --image_fit "
            "crop keeps only their centre"
        )


@dataclass(frozen=True, eq=False)
class Picture:
    """An image file: its bytes, its pixels (mode L or RGB, upright, no transparency), its format as PIL calls it, and
    its width and height (upright; the pixels may be fewer). Whether its pixels have colour, were ``transparent``, and
    had more than 8 bits (``deep``)."""

    content: bytes
    image: Image.Image | None
    format: str | None
    size: tuple[int, int]
    coloured: bool = False
    transparent: bool = False
    deep: bool = False


def read_picture(file: str, enough: int | None = None, reading: Reading | None = None) -> Picture:
    """An image file, all of it decoded. A large JPEG is decoded at 1/2, 1/4 or 1/8 of its size where both sides keep
    ``enough`` pixels.

    Raises :class:`Damaged` naming the file where it cannot be read, and UsageError where it is so large that decoding
    it could take all memory (PIL's limit, 179 million pixels).
    """
    reading = reading or Reading()
    with _opened(file) as (content, picture):
        size, kind = _upright_size(picture), picture.format
        deep = _is_deep(picture.mode) or any(";16" in str(tile[3]) for tile in picture.tile)
        if enough:
            picture.draft(None, (enough, enough))
        if "exif" in picture.info:
            picture = ImageOps.exif_transpose(picture)
        transparent = False
        if _is_deep(picture.mode):
            picture = Image.fromarray(_in_bytes(np.asarray(picture), reading.levels))
        else:
            grey = _is_grey(picture)
            if reading.ground is not None and picture.has_transparency_data:
                picture = picture.convert("RGBA")
                transparent = picture.getextrema()[3][0] < 255
                if transparent:
                    picture = Image.alpha_composite(Image.new("RGBA", picture.size, (reading.ground,) * 3), picture)
            picture = picture.convert("L" if grey else "RGB")
    return Picture(content, picture, kind, size, transparent=transparent, deep=deep)


def _is_deep(mode: str) -> bool:
    """Whether pixels of this mode are grey values of more than 8 bits, or floating point numbers."""
    return mode.startswith("I") or mode == "F"


def _in_bytes(values: np.ndarray, levels: tuple[float, float] | None) -> np.ndarray:
    """Deep pixels as bytes: ``levels`` become 0 and 255; without them the upper 8 of 16 bits are kept."""
    if levels is None:
        if values.dtype.kind == "f":
            raise ValueError("its pixels are floating-point numbers without a known range")
        return (values.clip(0, 65535) >> 8).astype(np.uint8)
    if values.dtype == np.uint16:  # by a table, which is faster
        return _in_bytes(np.arange(2**16), levels)[values]
    low, high = levels
    scaled = (np.nan_to_num(values.astype(np.float64), nan=low) - low) * (255 / max(high - low, 1e-300))
    return scaled.round().clip(0, 255).astype(np.uint8)


def upright_size(content: bytes) -> tuple[int, int]:
    """Width and height of a picture that is whole, by its bytes alone."""
    with Image.open(io.BytesIO(content), formats=PICTURE_FORMATS) as picture:
        return _upright_size(picture)


def _upright_size(picture: Image.Image) -> tuple[int, int]:
    on_its_side = "exif" in picture.info and picture.getexif().get(ORIENTATION) in (5, 6, 7, 8)
    return picture.size[::-1] if on_its_side else picture.size


@contextlib.contextmanager
def _opened(file: str) -> Iterator[tuple[bytes, Image.Image]]:
    """The bytes of an image file, and the image. Whatever goes wrong inside is an error that names the file."""
    # PIL's remark on images of 90 to 179 million pixels; larger ones are an error.
    warnings.simplefilter("ignore", Image.DecompressionBombWarning)
    try:
        content = read_content(file, "the image")  # from memory: PIL's many small reads cost more than decoding
        with Image.open(io.BytesIO(content), formats=PICTURE_FORMATS) as picture:
            yield content, picture
    except UsageError:
        raise
    except Image.DecompressionBombError as error:
        limit = 2 * (Image.MAX_IMAGE_PIXELS or 0) / 10**6
        raise UsageError(
            f"the image {displayable(file)} has more than {limit:.0f} million pixels, the limit: reduce its size or "
            "cut it into several images"
        ) from error
    except UnidentifiedImageError as error:  # its message names the buffer, not the file
        what = f"it is damaged, or not in a supported format ({', '.join(PICTURE_FORMATS)})"
        raise Damaged(f"cannot read the image {displayable(file)}: {what}; replace or remove it") from error
    except Exception as error:  # PIL raises OSError, SyntaxError, ValueError, struct.error, ... for bad files
        cause = " ".join(str(error).split())
        raise Damaged(f"cannot read the image {displayable(file)}: {cause}; replace or remove it") from error


def _is_grey(picture: Image.Image) -> bool:
    """Whether a picture has no colour by its mode, or by its palette."""
    palette = picture.getpalette("RGB")
    if palette:
        colours = np.reshape(palette, (-1, 3))
        return bool((colours == colours[:, :1]).all())
    return picture.mode in ("1", "L", "LA", "La")


def _has_colour(picture: Image.Image) -> bool:
    """Whether any pixel of an RGB picture is not grey. Channels one level apart are: WebP leaves that of grey ones."""
    centre: Any = picture.getpixel((picture.width // 2, picture.height // 2))
    if max(centre) - min(centre) > 2:  # which settles it for most photographs
        return True
    red, green, blue = picture.split()
    return any(ImageChops.difference(red, other).getextrema()[1] > 1 for other in (green, blue))
