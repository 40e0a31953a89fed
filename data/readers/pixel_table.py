"""Images as rows of a table: a cell with all pixels (emotion,pixels,Usage), or a column for each (label,pixel0,...).

Legend: R rows, H height, W width.
"""

from __future__ import annotations

import math
import re
from dataclasses import replace
from pathlib import Path

import numpy as np
import pandas as pd
import torch

from decentralized.data.columns.annotated_tables import Roles
from decentralized.data.columns.description import Column
from decentralized.data.columns.row_parts import check_split, draw_test_rows, find_split, read_parts
from decentralized.data.columns.row_sources import annotate_sources, match_sources, read_sources
from decentralized.data.columns.targets import encode_targets, match_held_out_classes
from decentralized.data.core.arrays import Arrays, ReadOptions
from decentralized.data.core.digests import digest_samples
from decentralized.data.core.file_search import displayable, files_under, say_skipped
from decentralized.data.core.near_copies import group_images
from decentralized.data.labelling import sample_list
from decentralized.data.labelling.label_columns import find_column, normalize_labels, read_classes
from decentralized.data.labelling.part_names import check_part_cells
from decentralized.data.labelling.sample_list import LABEL_COLUMNS
from decentralized.data.readers import legacy
from decentralized.data.tables.cell_values import numbers
from decentralized.data.tables.notation import parse_amounts
from decentralized.data.tables.table_files import is_table, plain_name
from decentralized.data.tasks.classification import Classification
from decentralized.utils.errors import UsageError
from decentralized.utils.stored.formats import Rules

LABELS = (*LABEL_COLUMNS, "emotion")
PIXEL = re.compile(r"(pixel|px|p|column)?[ _]?\d+")
PARTS = {"training": "train", "publictest": "test", "privatetest": "test", "train": "train", "test": "test"}


def read_pixel_tables(path: Path, options: ReadOptions) -> Arrays | None:
    """Read the images in the tables of a folder; None where there are none. Raises UsageError where rows differ in
    their pixels."""
    tables = [file for file in files_under(path) if is_table(Path(file))] if path.is_dir() else [str(path)]
    if not tables or not is_table(Path(tables[0])):
        return None
    is_one_path = options.rules.has_one_table_path
    if is_one_path:
        cells, source_R, part_R, notes = _read_rows(path, options)
    else:
        rows = legacy.read_rows(path)
        cells, source_R, part_R, notes = rows.cells, rows.source_R, rows.part_R, []
    names = [str(name) for name in cells]
    label = find_column(cells, options.label_column, LABELS, "label_column")
    whole = next((name for name in names if plain_name(name) == "pixels"), None)
    single = [name for name in names if name != label and PIXEL.fullmatch(plain_name(name))]
    if whole is None and len(single) < 16:
        return None
    if label is None:
        raise UsageError(f"imagefolder: {path} has no column 'label': set the label column with --label_column")
    written = cells[label].tolist()
    labels, of_labels = read_classes(written, False) if is_one_path else (normalize_labels(written, False), [])
    labels_R = np.array(labels, dtype=object)
    is_known_R = labels_R != ""
    skipped = say_skipped(source_R[~is_known_R].tolist(), "without a label", "rows without a label")
    if not is_known_R.any():
        raise UsageError(f"imagefolder: no row of {path} has a label in the column {label!r}")
    cells, source_R, part_R, labels_R = (one[is_known_R] for one in (cells, source_R, part_R, labels_R))
    if whole is None:
        pixels_RP = cells[single].to_numpy(dtype=object)
    else:
        lines = [cell.split() for cell in cells[whole]]
        if odd := next((i for i, line in enumerate(lines) if len(line) != len(lines[0])), None):
            raise UsageError(f"imagefolder: {source_R[odd]} has {len(lines[odd])} pixels, but others "
                             f"{len(lines[0])}")  # fmt: skip
        pixels_RP = np.array(lines, dtype=object)
    side = math.isqrt(pixels_RP.shape[1])
    if side**2 != pixels_RP.shape[1]:
        raise UsageError(f"imagefolder: {path} has {pixels_RP.shape[1]} pixels for each image, which is not a square")
    codes, texts_D = pd.factorize(pixels_RP.ravel())
    distinct = pd.Series(texts_D, dtype=object)
    values = (np.minimum(*map(parse_amounts(distinct).read, ".,")) if is_one_path else numbers(distinct)[0])[codes]
    if not np.isfinite(values).all():
        place = int(np.argmin(np.isfinite(values)))
        source, cell = source_R[place // side**2], pixels_RP.flat[place]
        raise UsageError(f"imagefolder: {source}: the pixel {cell!r} is not a number")
    images = torch.from_numpy(values).view(-1, 1, side, side)
    images = (images * (255 if images.max() <= 1 else 1)).round().clamp(0, 255).to(torch.uint8)
    part_R = read_usage(cells, part_R, source_R, options.rules)
    has_given_validation = "val" in part_R and options.rules.has_checked_parts
    has_given_test = "test" in part_R
    digest_R = digest_samples(images) if options.rules.has_draw_by_content else None
    if options.rules.has_annotations:
        labels_R, spelling_notes = match_held_out_classes(labels_R, part_R)
        notes += spelling_notes
    if is_one_path:
        targets_R, task, of_classes = encode_targets(labels_R, [Column(label, "classes")], part_R != "test")
        notes += of_labels + of_classes
        if not has_given_test:
            copy_group_R = None if digest_R is None else group_images([images], digest_R).group_k
            part_R, drawn = draw_test_rows(part_R, targets_R, None, digest_R, copy_group_R)
            notes.append(drawn)
    else:
        targets_R, task = legacy.read_targets(labels_R, label)
        if not isinstance(task, Classification):
            raise UsageError(f"imagefolder: the column {label!r} of {path} has too many values for classes")
        part_R, notes = legacy.choose_parts(part_R, targets_R)
    train, test = torch.from_numpy(part_R != "test"), torch.from_numpy(part_R == "test")
    return Arrays(
        images[train], targets_R[train], images[test], targets_R[test], task, skipped=skipped,
        notes=(f"images are read from the pixels in {displayable(path.name)}", *notes),
        sources=tuple(source_R[train.numpy()]), test_sources=tuple(source_R[test.numpy()]),
        digest_n=None if digest_R is None else torch.from_numpy(digest_R)[train],
        val_n=torch.from_numpy(part_R == "val")[train] if has_given_validation else None, has_given_test=has_given_test,
    )  # fmt: skip


def _read_rows(path: Path, options: ReadOptions) -> tuple[pd.DataFrame, np.ndarray, np.ndarray, list[str]]:
    """Return the cells of all tables, the place and the part of each row, and notes."""
    labels, rules = [options.label_column] if options.label_column else LABELS, options.rules
    sources, beside = read_sources(path, labels, rules)
    sources, of_labels = annotate_sources(sources, Roles(labels), replace(options, label_kind="classes"))
    sources, notes = match_sources(sources, labels)
    tables = [source.table for source in sources]
    source_R = np.array([row for source in sources for row in source.name_rows()], dtype=object)
    split_names = find_split(tables)
    if not split_names and Rules(rules).has_checked_parts:
        check_split(sources, tables[0].cells)
    part_R = read_parts(sources, [Column(name, "split") for name in split_names])
    return pd.concat([table.cells for table in tables], ignore_index=True), source_R, part_R, beside + notes + of_labels


def read_usage(cells: pd.DataFrame, part_R: np.ndarray, source_R: np.ndarray, rules: Rules) -> np.ndarray:
    """Return the part of each row: that of its file, or what the column Usage says."""
    usage = next((name for name in cells if plain_name(str(name)) == "usage"), None)
    if usage is None:
        return part_R
    known_parts = PARTS
    if rules.has_checked_parts:
        known_parts = PARTS | sample_list.PARTS
        check_part_cells(str(usage), cells[usage], source_R, known_parts)
    parts = cells[usage].str.lower().map(known_parts)
    return part_R if parts.isna().any() else parts.to_numpy(dtype=object)
