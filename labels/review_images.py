"""Read the user's own image files for a review. A training may have seen them at a few pixels.

Legend: k samples, H height, W width, C channels.
"""

from __future__ import annotations

import contextlib
from collections.abc import Sequence
from pathlib import Path

import numpy as np

from decentralized.data.readers.image_files import Reading, read_picture
from decentralized.labels.sample_record import SampleRecord
from decentralized.utils.errors import UsageError


def locate_images(check: SampleRecord, places_k: np.ndarray) -> list[Path | None]:
    """Return the image file of each sample, or None where it has none."""
    data, folder = check.run.job.dataset, check.run.job.config.dataset_path
    if not data.pictures or not folder:
        return [None] * len(places_k)
    sources = (*data.sources, *data.test_sources)
    paths = [Path(folder).expanduser() / sources[place] for place in check.places_m[places_k]]
    return [path if is_file(path) else None for path in paths]


def is_file(path: Path) -> bool:
    """Return whether a file exists. The source of an array or a table's row need not be a valid path."""
    with contextlib.suppress(OSError, ValueError):
        return path.is_file()
    return False


def read_shown_samples(check: SampleRecord, places_k: np.ndarray, side: int) -> Sequence[np.ndarray]:
    """Return samples as plots take them. An image [H, W, C] comes from its file if it can, whole and upright, with at
    most so many pixels a side."""
    data = check.run.job.dataset
    shown = list(data.kind.as_plotted(data, check.take_inputs(places_k)))
    for k, path in enumerate(locate_images(check, places_k)):
        if path is None:
            continue
        with contextlib.suppress(UsageError):  # it has been damaged since the training
            image = read_picture(str(path), side, Reading.of(data.reading, None, data.channels)).image
            assert image is not None
            image.thumbnail((side, side))
            shown[k] = np.atleast_3d(np.asarray(image))
    return shown
