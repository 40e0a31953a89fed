"""Images as rows of a table: a cell with all pixels (emotion,pixels,Usage), or a column for each (label,pixel0,...).

Legend: R rows, H height, W width.
"""

from __future__ import annotations

import io
import math
from pathlib import Path

import numpy as np
import pandas as pd
import torch
from PIL import Image

from decentralized.data.core.arrays import Arrays, ReadOptions
from decentralized.data.core.digests import digest_samples
from decentralized.data.core.file_search import displayable, files_under, is_table, say_skipped, suffix_of
from decentralized.data.core.held_files import HeldFile
from decentralized.data.core.near_copies import group_images
from decentralized.data.core.sample_ties import Ties
from decentralized.data.labelling import sample_list
from decentralized.data.labelling.part_names import say_unknown_part
from decentralized.extras.file_tables.sample_details import list_used, select_details
from decentralized.extras.file_tables.sample_persons import tie_samples
from decentralized.extras.tables.columns.description import Column
from decentralized.extras.tables.columns.row_parts import draw_test_rows, read_owners, read_parts, say_unused_split
from decentralized.extras.tables.columns.row_sources import prepare_sources, read_sources
from decentralized.extras.tables.columns.targets import encode_targets, match_held_out_classes
from decentralized.extras.tables.files.headers import name_table
from decentralized.extras.tables.files.notation import parse_amounts
from decentralized.extras.tables.files.table_files import RARE_SUFFIXES, Table, read_table
from decentralized.extras.tables.files.unread_files import is_data_table
from decentralized.extras.tables.roles.column_roles import ColumnRoles, RoleRequest, check_column_flags, decide_roles
from decentralized.extras.tables.roles.label_columns import read_classes
from decentralized.utils.errors import UsageError
from decentralized.utils.wording import plain_name

PARTS = {"training": "train", "publictest": "test", "privatetest": "test", "train": "train", "test": "test"}


def has_pixels(table: Table, options: ReadOptions) -> bool:
    """Return whether the rows of a table are square images, in columns that are called so."""
    names = decide_roles([table], RoleRequest("pixels", options)).contents
    if not names or not len(table.cells) or not plain_name(names[0]).startswith("pixel"):
        return False
    count = len(names) if len(names) > 1 else len(table.cells[names[0]].iloc[0].split())
    return count > 1 and math.isqrt(count) ** 2 == count


def read_pixel_tables(path: Path, options: ReadOptions) -> Arrays | None:
    """Read the images in the tables of a folder; None where there are none. Raises UsageError where rows differ in
    their pixels."""
    files = map(Path, files_under(path)) if path.is_dir() else [path]
    if not any(is_table(file) or _is_rare_table(file) for file in files):
        return None
    request = RoleRequest("pixels", options)
    cells, roles, source_R, part_R, notes = _read_rows(path, request)
    check_column_flags(list(cells), options, "label_column")
    label = roles.label
    if not roles.contents:
        return None
    if label is None:
        raise UsageError(f"imagefolder: {path} has no column 'label': set the label column with --label_column")
    written = cells[label].tolist()
    labels, of_labels = read_classes(written)
    labels_R = np.array(labels, dtype=object)
    is_known_R = labels_R != ""
    skipped = say_skipped(source_R[~is_known_R].tolist(), "without a label", "rows without a label")
    if not is_known_R.any():
        raise UsageError(f"imagefolder: no row of {path} has a label in the column {label!r}")
    cells, source_R, part_R, labels_R = (one[is_known_R] for one in (cells, source_R, part_R, labels_R))
    images = read_pixels(cells, roles, source_R, path)
    part_R = read_usage(cells, part_R, source_R, notes)
    has_given_validation = "val" in part_R
    has_given_test = "test" in part_R
    digest_R = digest_samples(images)
    labels_R, spelling_notes = match_held_out_classes(labels_R, part_R)
    notes += spelling_notes
    targets_R, task, of_classes = encode_targets(labels_R, [Column(label, "classes")], part_R != "test")
    notes += of_labels + of_classes
    ties = Ties(digest_R, None if has_given_test else group_images([images], digest_R).group_k)
    details = select_details(cells, {*list_used(roles), roles.owner}, options)
    needed = [labels_R] if roles.owner is None else [labels_R, cells[roles.owner].to_numpy()]
    ties = tie_samples(ties, details, part_R, needed, options)
    if not has_given_test:
        group_R = ties.person_k if ties.has_groups else None
        part_R, drawn = draw_test_rows(part_R, targets_R, group_R, ties.digest_k, ties.copy_k)
        notes.append(drawn)
    train, test = torch.from_numpy(part_R != "test"), torch.from_numpy(part_R == "test")
    owners, test_owners = None, tuple[str, ...]()
    if options.owner_column:
        check_column_flags(list(cells), options, "owner_column")
        owner = Column(str(roles.owner), "owner")
        owners, test_owners, owner_notes = read_owners(owner, cells[owner.name], test.numpy())
        notes += owner_notes
    arrays = Arrays(
        images[train], targets_R[train], images[test], targets_R[test], task, skipped=skipped,
        notes=(f"images are read from the pixels in {displayable(path.name)}", *notes),
        sources=tuple(source_R[train.numpy()]), test_sources=tuple(source_R[test.numpy()]),
        owners=owners, test_owners=test_owners,
        val_n=torch.from_numpy(part_R == "val")[train] if has_given_validation else None, has_given_test=has_given_test,
    )  # fmt: skip
    return ties.add_to(arrays, np.argsort(part_R == "test", kind="stable"))


def read_pixels(cells: pd.DataFrame, roles: ColumnRoles, source_R: np.ndarray, path: Path) -> torch.Tensor:
    """Return the images [R, 1, H, W] in these rows. Raises UsageError where a row is no square of numbers."""
    if roles.content is None:
        pixels_RP = cells[list(roles.contents)].to_numpy(dtype=object)
    else:
        lines = [cell.split() for cell in cells[roles.content]]
        if odd := next((i for i, line in enumerate(lines) if len(line) != len(lines[0])), None):
            raise UsageError(f"imagefolder: {source_R[odd]} has {len(lines[odd])} pixels, but others "
                             f"{len(lines[0])}")  # fmt: skip
        pixels_RP = np.array(lines, dtype=object)
    side = math.isqrt(pixels_RP.shape[1])
    if side**2 != pixels_RP.shape[1]:
        raise UsageError(f"imagefolder: {path} has {pixels_RP.shape[1]} pixels for each image, which is not a square")
    codes, texts_D = pd.factorize(pixels_RP.ravel())
    distinct = pd.Series(texts_D, dtype=object)
    values = np.minimum(*map(parse_amounts(distinct).read, ".,"))[codes]
    if not np.isfinite(values).all():
        place = int(np.argmin(np.isfinite(values)))
        source, cell = source_R[place // side**2], pixels_RP.flat[place]
        raise UsageError(f"imagefolder: {source}: the pixel {cell!r} is not a number")
    images = torch.from_numpy(values).view(-1, 1, side, side)
    return (images * (255 if images.max() <= 1 else 1)).round().clamp(0, 255).to(torch.uint8)


def list_pixel_rows(file: str) -> list[HeldFile]:
    """Return an image file for each row of a table of new samples; none if it has no pixels."""
    table = name_table(read_table(Path(file)), is_new=True)
    if not has_pixels(table, ReadOptions()):
        return []
    roles = decide_roles([table], RoleRequest("pixels", ReadOptions()))
    source_R = np.array([f"{file}, line {line}" for line in table.line_R.tolist()], dtype=object)
    files = []
    for source, image_1HW in zip(source_R, read_pixels(table.cells, roles, source_R, Path(file)), strict=True):
        content = io.BytesIO()
        Image.fromarray(image_1HW[0].numpy()).save(content, "PNG")
        files.append(HeldFile.hold(source, content.getvalue()))
    return files


def _is_rare_table(file: Path) -> bool:
    return is_data_table(file) or suffix_of(file) in RARE_SUFFIXES


def _read_rows(path: Path, request: RoleRequest) -> tuple[pd.DataFrame, ColumnRoles, np.ndarray, np.ndarray, list[str]]:
    """Return the cells of all tables, the roles of their columns, the place and the part of each row, and notes."""
    sources, file_notes = read_sources(path, request.label_names)
    sources, roles, notes = prepare_sources(sources, request)
    cells = pd.concat([source.table.cells for source in sources], ignore_index=True)
    source_R = np.array([row for source in sources for row in source.name_rows()], dtype=object)
    if roles.part is None:
        notes += say_unused_split(sources, cells)
    part_R = read_parts(sources, [Column(roles.part, "split")] if roles.part else [])
    return cells, roles, source_R, part_R, file_notes + notes


def read_usage(cells: pd.DataFrame, part_R: np.ndarray, source_R: np.ndarray, notes: list[str]) -> np.ndarray:
    """Return the part of each row: that of its file, or what the column Usage says. Add to the ``notes``."""
    usage = next((name for name in cells if plain_name(str(name)) == "usage"), None)
    if usage is None:
        return part_R
    known_parts = PARTS | sample_list.PARTS
    notes += say_unknown_part(str(usage), cells[usage], source_R, known_parts)
    parts = cells[usage].str.lower().map(known_parts)
    return part_R if parts.isna().any() else parts.to_numpy(dtype=object)
