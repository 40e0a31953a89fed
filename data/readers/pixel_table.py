"""Images as rows of a table: a cell with all pixels (emotion,pixels,Usage), or a column for each (label,pixel0,...).

Legend: R rows, H height, W width.
"""

from __future__ import annotations

import math
import re
from pathlib import Path

import numpy as np
import pandas as pd
import torch

from decentralized.data.core.arrays import Arrays, ReadOptions
from decentralized.data.core.file_search import displayable, files_under, say_skipped
from decentralized.data.labelling.label_columns import find_column, normalize_labels
from decentralized.data.labelling.sample_list import LABEL_COLUMNS
from decentralized.data.readers.legacy import Rows, choose_parts, read_rows, read_targets
from decentralized.data.tables.cell_values import numbers
from decentralized.data.tables.table_files import is_table, plain_name
from decentralized.data.tasks.classification import Classification
from decentralized.utils.errors import UsageError

LABELS = (*LABEL_COLUMNS, "emotion")
PIXEL = re.compile(r"(pixel|px|p|column)?[ _]?\d+")
PARTS = {"training": "train", "publictest": "test", "privatetest": "test", "train": "train", "test": "test"}


def read_pixel_tables(path: Path, options: ReadOptions) -> Arrays | None:
    """Read the images in the tables of a folder; None where there are none. Raises UsageError where rows differ in
    their pixels."""
    tables = [file for file in files_under(path) if is_table(Path(file))] if path.is_dir() else [str(path)]
    if not tables or not is_table(Path(tables[0])):
        return None
    rows = read_rows(path)
    names = [str(name) for name in rows.cells]
    label = find_column(rows.cells, options.label_column, LABELS, "label_column")
    whole = next((name for name in names if plain_name(name) == "pixels"), None)
    single = [name for name in names if name != label and PIXEL.fullmatch(plain_name(name))]
    if whole is None and len(single) < 16:
        return None
    if label is None:
        raise UsageError(f"imagefolder: {path} has no column 'label': set the label column with --label_column")
    labels_R = np.array(normalize_labels(rows.cells[label].tolist(), is_minus_missing=False), dtype=object)
    is_known_R = labels_R != ""
    skipped = say_skipped(rows.source_R[~is_known_R].tolist(), "without a label", "rows without a label")
    rows, labels_R = rows.select(is_known_R), labels_R[is_known_R]
    if whole is None:
        pixels_RP = rows.cells[single].to_numpy(dtype=object)
    else:
        lines = [cell.split() for cell in rows.cells[whole]]
        if odd := next((i for i, line in enumerate(lines) if len(line) != len(lines[0])), None):
            raise UsageError(f"imagefolder: {rows.source_R[odd]} has {len(lines[odd])} pixels, but others "
                             f"{len(lines[0])}")  # fmt: skip
        pixels_RP = np.array(lines, dtype=object)
    side = math.isqrt(pixels_RP.shape[1])
    if side**2 != pixels_RP.shape[1]:
        raise UsageError(f"imagefolder: {path} has {pixels_RP.shape[1]} pixels for each image, which is not a square")
    values, _ = numbers(pd.Series(pixels_RP.ravel(), dtype=object))
    if not np.isfinite(values).all():
        place = int(np.argmin(np.isfinite(values)))
        source, cell = rows.source_R[place // side**2], pixels_RP.flat[place]
        raise UsageError(f"imagefolder: {source}: the pixel {cell!r} is not a number")
    images = torch.from_numpy(values).view(-1, 1, side, side)
    images = (images * (255 if images.max() <= 1 else 1)).round().clamp(0, 255).to(torch.uint8)
    targets_R, task = read_targets(labels_R, label)
    if not isinstance(task, Classification):
        raise UsageError(f"imagefolder: the column {label!r} of {path} has too many values for classes")
    part_R, notes = choose_parts(read_usage(rows), targets_R)
    train, test = torch.from_numpy(part_R != "test"), torch.from_numpy(part_R == "test")
    return Arrays(
        images[train], targets_R[train], images[test], targets_R[test], task, skipped=skipped,
        notes=(f"images are read from the pixels in {displayable(path.name)}", *notes),
        sources=tuple(rows.source_R[train.numpy()]), test_sources=tuple(rows.source_R[test.numpy()]),
    )  # fmt: skip


def read_usage(rows: Rows) -> np.ndarray:
    """Return the part of each row: that of its file, or what the column Usage says."""
    usage = next((name for name in rows.cells if plain_name(str(name)) == "usage"), None)
    if usage is None:
        return rows.part_R
    parts = rows.cells[usage].str.lower().map(PARTS)
    return rows.part_R if parts.isna().any() else parts.to_numpy(dtype=object)
