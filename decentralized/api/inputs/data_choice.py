"""Choose the reader for the samples of a program, as recognition does for files."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

import pandas as pd
from PIL import Image

from decentralized.api.inputs.held_data import HeldData
from decentralized.api.inputs.sample_records import choose_fields, list_ignored
from decentralized.api.inputs.user_frames import collect_frames
from decentralized.api.inputs.user_media import Clips, Media, Pictures, find_media
from decentralized.api.inputs.user_series import TimeSeries, has_series
from decentralized.api.inputs.user_texts import Texts, are_texts, has_texts
from decentralized.arrays.given_parts import Gathered, get_shape, list_objects
from decentralized.data.core.held_files import HeldFile
from decentralized.extras.audio.audio import RATE
from decentralized.extras.tables.files.nested_cells import simplify
from decentralized.extras.tables.roles.column_roles import LABEL_NAMES
from decentralized.utils.errors import UsageError

READERS = ("table", "text", "imagefolder", "audiofolder", "timeseries")


def hold_data(gathered: Gathered, flags: Mapping[str, Any], given: list[str] | None = None) -> HeldData | None:
    """Hold the samples for the reader that ``dataset_name`` names, or else for the one that suits them. Return None
    for plain arrays. ``given``: the columns of the DataFrame that a model was trained on."""
    dataset_name = flags.get("dataset_name")
    reader = dataset_name if dataset_name in READERS else None
    if (media := _choose_media(gathered, reader)) is not None:
        return media(gathered, flags.get("sample_rate") or RATE)
    if reader == Texts.reader or (reader is None and has_texts(gathered, flags)):
        return Texts(gathered)
    if reader == TimeSeries.reader or (reader is None and has_series(gathered, flags)):
        return TimeSeries(gathered)
    return collect_frames(gathered, given)


def _choose_media(gathered: Gathered, reader: str | None) -> type[Media] | None:
    """Return the class for images or audio clips if ``reader`` asks for it, or if none is named and the inputs are
    such objects."""
    if reader == Pictures.reader:
        return Pictures
    if reader == Clips.reader:
        return Clips
    if reader is not None:
        return None
    all_items = []
    for part in gathered.parts:
        items = list_objects(part.inputs)
        if not items:
            return None
        all_items += items
    return find_media(all_items)


def unpack_column(gathered: Gathered, flags: Mapping[str, Any]) -> Gathered:
    """Split a DataFrame whose samples lie in one column (images, arrays or paths) into inputs, labels and owners.
    Return other data as they are."""
    first = gathered.parts[0]
    if not isinstance(first.inputs, pd.DataFrame) or first.file is not None or flags.get("text_column"):
        return gathered
    input_names = _find_input_columns(first.inputs, flags)
    if not input_names:
        return gathered
    if not all(input_names[0] in getattr(part.inputs, "columns", ()) for part in gathered.parts):
        return gathered

    parts = []
    notes = list(gathered.notes)
    for part in gathered.parts:
        fields: dict[str, Any] = {str(name): list(column) for name, column in part.inputs.items()}
        for name in map(str, input_names):
            if _is_file(fields[name][0]):
                fields[name] = [_hold_file(cell, f"{name} {k}") for k, cell in enumerate(fields[name])]
        if part.labels is not None:
            fields["label"] = part.labels
        chosen = choose_fields(fields, flags, notes, large=list(map(str, input_names)))
        owners = part.owners if chosen.owners is None else chosen.owners
        parts.append(replace(part, inputs=chosen.inputs, labels=chosen.labels, owners=owners, details=chosen.details))
    return Gathered(parts, list(dict.fromkeys(notes)))


def _find_input_columns(frame: pd.DataFrame, flags: Mapping[str, Any]) -> list[Any]:
    """Return the names of the columns of images. Arrays and paths of media count too, but only where their column is
    the only one beside labels and owners. Paths also count beside ignored columns and one further column that
    has no texts, or if their reader is named."""
    reserved_names = {str(flags.get(name)).lower() for name in ("label_column", "owner_column", "group_column")}
    reserved_names |= set(LABEL_NAMES)
    columns = {name: column for name, column in frame.items() if str(name).lower() not in reserved_names}
    image_names = [name for name, column in columns.items() if isinstance(column.iloc[0], Image.Image)]
    image_names += [name for name, column in columns.items() if _is_file(column.iloc[0])]
    if len(columns) == 1:
        [only_column] = columns.values()
        items = list_objects(only_column)
        if items and (get_shape(items[0]) or find_media(items)):
            return list(columns)
    if image_names:
        return image_names
    used_names = [name for name in columns if str(name) not in list_ignored(flags)]
    reader = flags.get("dataset_name")
    is_alone = len(used_names) == 1
    has_one_detail = len(used_names) == 2 and not are_texts(frame, flags)
    if reader in (Pictures.reader, Clips.reader) or (reader is None and (is_alone or has_one_detail)):
        return [name for name in used_names if has_media(columns[name])]
    return []


def has_media(column: pd.Series) -> bool:
    """Return whether a column has images or clips, or their paths."""
    items = list_objects(column)
    return bool(items and find_media(items))


def _is_file(cell: Any) -> bool:
    """Return whether a cell has the bytes of a file, as pandas reads an image from the Parquet of Hugging Face."""
    return isinstance(cell, bytes | Mapping) and isinstance(simplify(cell), HeldFile)


def _hold_file(cell: Any, name: str) -> HeldFile:
    file = simplify(cell)
    if not isinstance(file, HeldFile):
        raise UsageError(f"{name} is missing in the DataFrame: remove its row.")
    return file.rename(name)
