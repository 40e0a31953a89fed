"""Read the images and clips that a trained model is asked about. A table stands for the samples in its rows."""

from __future__ import annotations

from pathlib import Path

from torch import Tensor

from decentralized.data.core.held_files import HeldFile
from decentralized.data.core.kinds import SampleKind
from decentralized.data.readers.image_files import decode_images, picture_suffixes


def decode_new_images(files: list[str], samples: SampleKind) -> tuple[list[str], Tensor]:
    """Return the source of each image, and the images as a model's training read its own."""
    return decode_images([image for file in files for image in open_rows(file, "images")], samples)


def open_rows(file: str, kind: str) -> list[str]:
    """Return a file for each row of a table, and any other file as it is. ``kind``: images or audio."""
    path = Path(file)
    if isinstance(file, HeldFile) or path.suffix.lower() in picture_suffixes() or not path.is_file():
        return [file]
    from decentralized.extras.file_tables.image_tables import list_rows_as_files

    return list_rows_as_files(file, kind)
