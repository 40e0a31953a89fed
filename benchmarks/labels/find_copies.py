"""Measure how many changed copies of images are found, how many clean images are grouped, and what that costs.

    python -m benchmarks.labels.find_copies                                     the digits, and images of noise
    python -m benchmarks.labels.find_copies --cifar CIFAR --fashion FASHION     and the data sets whose path is given

Copies are added to all images of the data set at once, and one counts as found if it is in the group of its original.
Costs are processor seconds of the search alone, without decoding files.
"""

from __future__ import annotations

import io
import time
from collections.abc import Callable

import numpy as np
import torch
from PIL import Image, ImageEnhance
from torch import Tensor

from decentralized.benchmarks.harness import POSITIVE, OwnOptions, Report, benchmark, option
from decentralized.benchmarks.tables import Table
from decentralized.data.core.near_copies import group_images
from decentralized.data.dataset_loader import load_dataset

BILINEAR = Image.Resampling.BILINEAR


def recompress(image: Image.Image, scale: float, quality: int) -> Image.Image:
    """Return an image that was saved as a JPEG of another size, and read at its first size again."""
    file = io.BytesIO()
    size = round(scale * image.width), round(scale * image.height)
    image.resize(size, BILINEAR).save(file, "JPEG", quality=quality)
    return Image.open(file).resize(image.size, BILINEAR)


CHANGES: dict[str, Callable[[Image.Image], Image.Image]] = {
    "twice the size, JPEG 75": lambda image: recompress(image, 2, 75),
    "3/4 of the size, JPEG 75": lambda image: recompress(image, 0.75, 75),
    "half the size, JPEG 75": lambda image: recompress(image, 0.5, 75),
    "JPEG 30": lambda image: recompress(image, 1, 30),
    "20 % brighter": lambda image: ImageEnhance.Brightness(image).enhance(1.2),
    "a pixel cut from each side": lambda image: image.resize(
        image.size, BILINEAR, box=(1, 1, image.width - 1, image.height - 1)
    ),
}


class Options(OwnOptions):
    """The data sets, and the size of the measurement."""

    cifar: str | None = option(None, "folder with CIFAR-10 as image files")
    fashion: str | None = option(None, "folder with the files of Fashion-MNIST")
    copies: int = option(500, "copies of each kind that are added to CIFAR-10", POSITIVE)
    sizes: tuple[int, ...] = option((12_500, 25_000, 50_000), "numbers of images whose cost is measured", POSITIVE)
    out: str | None = option(None, "JSON file to write")


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Yield the three tables."""
    paths: dict[str, tuple[str, str | None]] = {"digits": ("digits", None)}
    if options.cifar is not None:
        paths["CIFAR-10"] = "imagefolder", options.cifar
    if options.fashion is not None:
        paths["Fashion-MNIST"] = "fashionmnist", options.fashion
    images = {}
    grouped = {}
    for title, (name, path) in paths.items():
        data = load_dataset(name, path, progress=False)
        images[title] = torch.cat([data.inputs_n, data.test_inputs_m])
        group_k = group_images([images[title]]).group_k
        grouped[title] = float((np.bincount(group_k)[group_k] > 1).mean())
    rows = [[title, f"{len(images[title]):,}", f"{100 * share:.2f} %"] for title, share in grouped.items()]
    yield Table(["clean data", "images", "grouped"], rows)

    found = measure_found(images["CIFAR-10"], options.copies) if "CIFAR-10" in images else {}
    if found:
        yield Table(["copy of CIFAR-10", "found"], [[name, f"{100 * share:.1f} %"] for name, share in found.items()])

    generator = torch.Generator().manual_seed(0)
    noise_k = torch.randint(256, (max(options.sizes), 3, 32, 32), generator=generator, dtype=torch.uint8)
    photos_k = images.get("CIFAR-10", noise_k)
    kinds = {
        "CIFAR-10" if "CIFAR-10" in images else "noise": photos_k,
        "all blank": torch.zeros_like(noise_k),
        "all nearly equal": photos_k[:1] // 2 + noise_k // 64,
    }
    seconds = {name: [measure_seconds(images_k[:size]) for size in options.sizes] for name, images_k in kinds.items()}
    rows = [[name, *(f"{value:.1f}" for value in values)] for name, values in seconds.items()]
    yield Table(["seconds", *(f"{size:,} images" for size in options.sizes)], rows)
    yield {"grouped": grouped, "found": found, "seconds": seconds}


def measure_found(images_k: Tensor, count: int) -> dict[str, float]:
    """Return the share of the copies of each kind that join their original. No image is copied twice."""
    order = np.random.default_rng(0).permutation(len(images_k))
    originals = dict(zip(CHANGES, np.array_split(order[: count * len(CHANGES)], len(CHANGES)), strict=True))
    copies = [change_images(images_k[ids], CHANGES[name]) for name, ids in originals.items()]
    group_k = group_images([images_k, *copies]).group_k
    copy_groups = np.array_split(group_k[len(images_k) :], len(CHANGES))
    pairs = zip(originals.items(), copy_groups, strict=True)
    return {name: float((group_k[ids] == groups).mean()) for (name, ids), groups in pairs}


def change_images(images_kCHW: Tensor, change: Callable[[Image.Image], Image.Image]) -> Tensor:
    """Return a changed copy of each colour image."""
    changed = [np.asarray(change(Image.fromarray(pixels))) for pixels in images_kCHW.permute(0, 2, 3, 1).numpy()]
    return torch.from_numpy(np.stack(changed)).permute(0, 3, 1, 2).contiguous()


def measure_seconds(images_k: Tensor) -> float:
    """Return the processor seconds of one search."""
    begun = time.process_time()
    group_images([images_k])
    return time.process_time() - begun


if __name__ == "__main__":
    raise SystemExit(main())
